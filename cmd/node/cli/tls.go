package cli

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
)

// certFlags give a node TLS.
type certFlags struct {
	Cert     string `name:"tls-cert" env:"WRIT_TLS_CERT" type:"path" placeholder:"FILE" help:"Certificate of this node, PEM, for gRPC, HTTP and Raft. All three files are read again when they change."`
	Key      string `name:"tls-key" env:"WRIT_TLS_KEY" type:"path" placeholder:"FILE" help:"Private key of --tls-cert, PEM."`
	CA       string `name:"tls-ca" env:"WRIT_TLS_CA" type:"path" placeholder:"FILE" help:"Authorities, PEM, that vouch for nodes."`
	NodeName string `name:"tls-node-name" env:"WRIT_TLS_NODE_NAME" type:"word" placeholder:"NAME" help:"DNS name that the certificates of all nodes have, and no others. Default: writ-node."`
	Optional bool   `name:"tls-optional" env:"WRIT_TLS_OPTIONAL" help:"Also take and make plain connections, while a running cluster changes over to TLS."`
}

// tlsFlags say how to reach nodes, or a proxy, by TLS.
type tlsFlags struct {
	TLS     bool   `name:"tls" env:"WRIT_TLS" help:"Connect with TLS."`
	CA      string `name:"ca" env:"WRIT_CA" type:"path" placeholder:"FILE" help:"Certificates, PEM, that vouch for the other end; without it those of this machine. Implies --tls."`
	Cert    string `name:"cert" env:"WRIT_CERT" type:"path" placeholder:"FILE" help:"Certificate of this client, PEM, where the other end asks for one. Implies --tls."`
	CertKey string `name:"cert-key" env:"WRIT_CERT_KEY" type:"path" placeholder:"FILE" help:"Private key of --cert, PEM, unless it is in the same file."`
}

// config is nil where TLS is not asked for.
func (f tlsFlags) config() (*tls.Config, error) {
	if !f.TLS && f.CA == "" && f.Cert == "" && f.CertKey == "" {
		return nil, nil
	}
	c := &tls.Config{MinVersion: tls.VersionTLS12}
	if f.CA != "" {
		text, err := os.ReadFile(f.CA)
		if err != nil {
			return nil, fmt.Errorf("--ca: %w", err)
		}
		c.RootCAs = x509.NewCertPool()
		if !c.RootCAs.AppendCertsFromPEM(text) {
			return nil, usage("--ca: %s holds no certificate in PEM (-----BEGIN CERTIFICATE-----)", f.CA)
		}
	}
	if f.CertKey != "" && f.Cert == "" {
		return nil, usage("--cert-key needs --cert, the certificate that it belongs to")
	}
	if f.Cert != "" {
		certificate, err := tls.LoadX509KeyPair(f.Cert, cmp.Or(f.CertKey, f.Cert))
		if err != nil {
			return nil, fmt.Errorf("--cert: %w", err)
		}
		c.Certificates = []tls.Certificate{certificate}
	}
	return c, nil
}
