package cli

import (
	"crypto/tls"
	"errors"
	"io"
	"log/slog"

	"writ/base/credential"
)

// certFlags configure a node's TLS.
type certFlags struct {
	Cert     string `name:"tls-cert" env:"WRIT_TLS_CERT" type:"path" placeholder:"FILE" help:"PEM certificate of this node, for gRPC, HTTP and Raft. The certificate, key and CA files are reloaded when they change."`
	Key      string `name:"tls-key" env:"WRIT_TLS_KEY" type:"path" placeholder:"FILE" help:"PEM private key for --tls-cert."`
	CA       string `name:"tls-ca" env:"WRIT_TLS_CA" type:"path" placeholder:"FILE" help:"PEM certificates of the CAs that sign node certificates."`
	NodeName string `name:"tls-node-name" env:"WRIT_TLS_NODE_NAME" type:"word" placeholder:"NAME" help:"DNS name that identifies a node certificate. Every node's certificate must have it, and no other certificate may. Default: writ-node."`
	Optional bool   `name:"tls-optional" env:"WRIT_TLS_OPTIONAL" help:"Also accept and make plaintext connections, while migrating a running cluster to TLS. Needs --insecure."`
}

// tlsFlags configure TLS for connections to nodes or to a proxy.
type tlsFlags struct {
	TLS     bool   `name:"tls" env:"WRIT_TLS" help:"Connect with TLS."`
	CA      string `name:"ca" env:"WRIT_CA" type:"path" placeholder:"FILE" help:"PEM certificates of the CAs that verify the server. Default: the system's CAs. Implies --tls."`
	Cert    string `name:"cert" env:"WRIT_CERT" type:"path" placeholder:"FILE" help:"PEM client certificate, if the server requires one. Implies --tls."`
	CertKey string `name:"cert-key" env:"WRIT_CERT_KEY" type:"path" placeholder:"FILE" help:"PEM private key for --cert, unless it is in the same file."`
}

// followTLS returns the source of each connection's TLS configuration, or nil if no TLS flag is given.
func (f tlsFlags) followTLS(warnings io.Writer) (func() *tls.Config, error) {
	if f == (tlsFlags{}) {
		return nil, nil
	}
	if f.CertKey != "" && f.Cert == "" {
		return nil, usage("--cert-key needs --cert, the certificate that it belongs to")
	}
	get, err := credential.FollowTLS(f.CA, f.Cert, f.CertKey, slog.New(slog.NewTextHandler(warnings, nil)))
	if errors.Is(err, credential.ErrNoCertificate) {
		return nil, usage("--ca: %w", err)
	}
	return get, err
}
