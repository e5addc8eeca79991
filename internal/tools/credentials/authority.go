package credentials

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"writ/internal/api/keys"
)

const (
	authorityYears = 10
	nodeYears      = 1
	// backdating lets machines whose clocks are behind accept a new certificate.
	backdating = time.Hour
)

// authority is a CA that can sign certificates.
type authority struct {
	cert *x509.Certificate
	key  crypto.PrivateKey
}

// keyPair is a certificate and its private key, in PEM.
type keyPair struct {
	cert, key []byte
	expires   time.Time
}

func newAuthority(now time.Time) (*authority, keyPair, error) {
	// The name is unique, because clients that trust an old and a new CA may look them up by their names.
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "Writ CA " + rand.Text()[:8]}, NotAfter: now.AddDate(authorityYears, 0, 0),
		IsCA: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	pair, err := sign(template, nil, now)
	if err != nil {
		return nil, pair, err
	}
	parsed, err := tls.X509KeyPair(pair.cert, pair.key)
	return &authority{parsed.Leaf, parsed.PrivateKey}, pair, err
}

// loadAuthority returns the CA whose key is in dir. During a rotation, the file of certificates holds others too.
func loadAuthority(dir string, now time.Time) (*authority, error) {
	keyFile, certFile := filepath.Join(dir, CAKey), filepath.Join(dir, CACert)
	key, noKey := os.ReadFile(keyFile)
	rest, noCert := os.ReadFile(certFile)
	switch {
	case errors.Is(noCert, fs.ErrNotExist):
		return nil, fmt.Errorf("%s is not empty, but has no %s: choose an empty --dir, or the one that has the cluster's credentials", dir, CACert)
	case errors.Is(noKey, fs.ErrNotExist):
		return nil, fmt.Errorf("%s is missing: put it back while you add or renew certificates", keyFile)
	case noKey != nil || noCert != nil:
		return nil, cmp.Or(noKey, noCert)
	}
	for block, rest := pem.Decode(rest); block != nil; block, rest = pem.Decode(rest) {
		pair, err := tls.X509KeyPair(pem.EncodeToMemory(block), key)
		if err != nil {
			continue
		}
		if !now.Before(pair.Leaf.NotAfter) {
			return nil, fmt.Errorf("the CA in %s has expired: create new credentials in another --dir", certFile)
		}
		return &authority{pair.Leaf, pair.PrivateKey}, nil
	}
	return nil, fmt.Errorf("%s is not the key of any certificate in %s: restore both files from the same copy", keyFile, certFile)
}

// issue makes a node's certificate. It is also valid for the node's name, and for programs on the node's machine.
func (a *authority) issue(node Node, now time.Time) (keyPair, error) {
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: node.Name}, NotAfter: now.AddDate(nodeYears, 0, 0),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	if a.cert.NotAfter.Before(template.NotAfter) {
		template.NotAfter = a.cert.NotAfter
	}
	names := append([]string{keys.DefaultNodeName, node.Name, "localhost", "127.0.0.1", "::1"}, node.Addresses...)
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if ip, err := netip.ParseAddr(name); err == nil {
			template.IPAddresses = append(template.IPAddresses, ip.AsSlice())
		} else if isHostName(name) {
			template.DNSNames = append(template.DNSNames, name)
		}
	}
	return sign(template, a, now)
}

// sign makes a key and its certificate. Without a CA, the certificate signs itself.
func sign(template *x509.Certificate, ca *authority, now time.Time) (keyPair, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return keyPair{}, err
	}
	if ca == nil {
		ca = &authority{template, key}
	}
	template.NotBefore = now.Add(-backdating)
	template.BasicConstraintsValid = true
	cert, err := x509.CreateCertificate(rand.Reader, template, ca.cert, key.Public(), ca.key)
	if err != nil {
		return keyPair{}, err
	}
	encoded, err := x509.MarshalPKCS8PrivateKey(key)
	return keyPair{
		cert:    pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		key:     pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: encoded}),
		expires: template.NotAfter.UTC().Truncate(time.Second),
	}, err
}

// addressesIn returns the host names and IP addresses of the certificate in a file.
func addressesIn(file string) ([]string, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode(text)
	if block == nil {
		return nil, fmt.Errorf("%s holds no certificate", file)
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	addresses := cert.DNSNames
	for _, ip := range cert.IPAddresses {
		addresses = append(addresses, ip.String())
	}
	return addresses, nil
}
