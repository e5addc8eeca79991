package connectors

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
)

// Certificates are the TLS settings that connectors share. Each names a secret in PEM form.
type Certificates struct {
	// CA replaces the system's root certificates.
	CA         Secret `json:"ca"`
	ClientCert Secret `json:"client_cert"`
	ClientKey  Secret `json:"client_key"`
}

// ValidateTLS checks that the settings are consistent. If certificates are set without TLS, the error ends
// with howToEnable, which should tell the user how to turn TLS on.
func (c Certificates) ValidateTLS(usesTLS bool, howToEnable string) error {
	switch {
	case (c.ClientCert == "") != (c.ClientKey == ""):
		return errors.New(`"client_cert" and "client_key" go together; they may name the same secret`)
	case !usesTLS && c != Certificates{}:
		return errors.New(`"ca" and "client_cert" need TLS: ` + howToEnable)
	}
	return nil
}

// SecretNames returns the names of the given secrets and of those in the TLS settings. It skips secrets that
// are not set.
func (c Certificates) SecretNames(more ...Secret) []string {
	return Names(append(more, c.CA, c.ClientCert, c.ClientKey)...)
}

// TLSConfig builds a TLS configuration from the current values of the secrets. Call it for each connection,
// so that a renewed certificate needs no restart.
func (c Certificates) TLSConfig(secrets Secrets) (*tls.Config, error) {
	ca, noCA := c.CA.Read(secrets)
	cert, noCert := c.ClientCert.Read(secrets)
	key, noKey := c.ClientKey.Read(secrets)
	if err := cmp.Or(noCA, noCert, noKey); err != nil {
		return nil, err
	}
	config := &tls.Config{}
	if ca != "" {
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM([]byte(ca)) {
			return nil, fmt.Errorf(`"ca": the secret %s holds no PEM certificate`, c.CA)
		}
	}
	if cert != "" {
		pair, err := tls.X509KeyPair([]byte(cert), []byte(key))
		if err != nil {
			return nil, fmt.Errorf("the secrets %s and %s must be a PEM certificate and its unencrypted key: %w", c.ClientCert, c.ClientKey, err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}
