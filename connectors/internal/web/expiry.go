package web

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"time"

	"writ/connectors"
)

// This file lets a connector's check warn of a client certificate that expires soon.

const notice = 14 * 24 * time.Hour

// CheckExpiry warns of the certificate in the setting "client_cert". One that cannot be read fails the connection instead.
func CheckExpiry(ctx context.Context, certificates connectors.Certificates, secrets connectors.Secrets) {
	if text, err := certificates.ClientCert.Read(secrets); err == nil {
		CheckExpiryOfPEM(ctx, []byte(text), certificates.ClientCert)
	}
}

// CheckExpiryOfPEM warns of the first certificate in a PEM text that the given secret holds or names.
func CheckExpiryOfPEM(ctx context.Context, text []byte, secret connectors.Secret) {
	block, rest := pem.Decode(text)
	for block != nil && block.Type != "CERTIFICATE" {
		block, rest = pem.Decode(rest)
	}
	warn := connectors.AdviceListener(ctx)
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
