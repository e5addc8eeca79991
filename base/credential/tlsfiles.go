package credential

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"

	"writ/base/textutil"
)

// This file makes a client's TLS configuration from files that can change while it runs.

// ErrNoCertificate means that a CA file has no certificate.
var ErrNoCertificate = errors.New("it holds no certificate in PEM (-----BEGIN CERTIFICATE-----)")

// FollowTLS reads a CA file, a client certificate and its key, each of which may be "". It returns a function that gives the
// configuration for a new connection. If a file becomes invalid, that function logs it, and keeps the last good content.
func FollowTLS(ca, cert, key string, log *slog.Logger) (func() *tls.Config, error) {
	roots := &followed[*x509.CertPool]{parse: parseRoots}
	own := &followed[[]tls.Certificate]{parse: parsePair}
	if ca != "" {
		roots.paths = []string{ca}
	}
	if cert != "" {
		own.paths = []string{cert, cmp.Or(key, cert)}
	} else if key != "" {
		return nil, fmt.Errorf("the key %s needs the certificate that it belongs to", key)
	}
	if err := roots.load(); err != nil {
		return nil, fmt.Errorf("the CA file: %w", err)
	}
	if err := own.load(); err != nil {
		return nil, fmt.Errorf("the client certificate: %w", err)
	}
	return func() *tls.Config {
		return &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: roots.current(log), Certificates: own.current(log)}
	}, nil
}

// followed is a value that is parsed from files.
type followed[T any] struct {
	paths []string
	parse func(contents [][]byte) (T, error)

	mu       sync.Mutex
	contents [][]byte // as last read, even if they are invalid
	value    T
	warned   string
}

// current returns the value of the last good contents.
func (f *followed[T]) current(log *slog.Logger) T {
	f.mu.Lock()
	defer f.mu.Unlock()
	if slices.ContainsFunc(f.paths, isPipe) {
		return f.value
	}
	if err := f.load(); err == nil {
		f.warned = ""
	} else if err.Error() != f.warned {
		f.warned = err.Error()
		log.Warn("a certificate file is invalid, so its last good content stays in use", slog.Any("error", err))
	}
	return f.value
}

// load reads the files, and parses them if they have changed. It compares contents, because a copy can keep a file's time.
func (f *followed[T]) load() error {
	var contents [][]byte
	for _, path := range f.paths {
		content, err := textutil.ReadFile(path)
		if err != nil {
			return err
		}
		contents = append(contents, bytes.ReplaceAll(content, []byte("\ufeff"), nil)) // each joined file may have a byte order mark
	}
	if slices.EqualFunc(contents, f.contents, bytes.Equal) {
		return nil
	}
	reloading := f.contents != nil
	f.contents = contents
	value, err := f.parse(contents)
	if reloading && slices.ContainsFunc(contents, isTruncated) {
		err = errors.New("its last PEM block is incomplete")
	}
	if err != nil {
		return fmt.Errorf("%s: %w", strings.Join(f.paths, " and "), err)
	}
	f.value = value
	return nil
}

// isPipe reports whether a file can be read only once.
func isPipe(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.Mode().IsRegular() && !info.IsDir()
}

func isTruncated(content []byte) bool {
	for block, rest := pem.Decode(content); block != nil; block, rest = pem.Decode(rest) {
		content = rest
	}
	return bytes.Contains(content, []byte("-----BEGIN"))
}

func parseRoots(contents [][]byte) (*x509.CertPool, error) {
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(contents[0]) {
		return nil, ErrNoCertificate
	}
	return pool, nil
}

func parsePair(contents [][]byte) ([]tls.Certificate, error) {
	pair, err := tls.X509KeyPair(contents[0], contents[1])
	return []tls.Certificate{pair}, err
}
