package client

import (
	"crypto/tls"
	"log/slog"

	"writ/base/credential"
)

// TLSFromFiles returns a function for the field GetTLS of a client's or a worker's Config, which follows changes to PEM
// files. If ca is "", the system's CAs are trusted. cert is an optional client certificate, and key is its private key,
// unless that is in the same file. If a file becomes invalid, its last good content stays in use, and slog logs a warning.
func TLSFromFiles(ca, cert, key string) (func() *tls.Config, error) {
	return credential.FollowTLS(ca, cert, key, slog.Default())
}
