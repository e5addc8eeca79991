// Package expiry lets a connector's check warn of a client certificate that expires soon.
package expiry

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"time"

	"writ/base/advice"
	"writ/connectors"
)

const notice = 14 * 24 * time.Hour

// Check warns of the certificate in the setting "client_cert". One that cannot be read fails the connection instead.
func Check(ctx context.Context, certificates connectors.Certificates, secrets connectors.Secrets) {
	if text, err := certificates.ClientCert.Read(secrets); err == nil {
		CheckPEM(ctx, []byte(text), certificates.ClientCert)
	}
}

// CheckPEM warns of the first certificate in a PEM text that the given secret holds or names.
func CheckPEM(ctx context.Context, text []byte, secret connectors.Secret) {
	block, rest := pem.Decode(text)
	for block != nil && block.Type != "CERTIFICATE" {
		block, rest = pem.Decode(rest)
	}
	warn := advice.Listener(ctx)
	if warn == nil || block == nil {
		return
	}
	leaf, err := x509.ParseCertificate(block.Bytes)
	if err != nil || time.Until(leaf.NotAfter) > notice {
		return
	}
	verb := "expires"
	if time.Now().After(leaf.NotAfter) {
		verb = "expired"
	}
	warn(fmt.Sprintf("the client certificate of the secret %s %s at %s: renew it", secret, verb, leaf.NotAfter.UTC().Format(time.RFC3339)))
}
