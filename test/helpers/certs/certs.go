// Package certs issues certificates for tests.
package certs

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"time"
)

// Pair is a certificate and its key, in PEM and ready for use.
type Pair struct {
	Cert, Key string
	TLS       tls.Certificate
}

// NewAuthority makes one that vouches for itself.
func NewAuthority() Pair { return NewAuthorityFor(24 * time.Hour) }

// NewAuthorityFor makes an authority that is valid for the given time.
func NewAuthorityFor(life time.Duration) Pair {
	return Pair{}.sign(&x509.Certificate{IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}, life)
}

// Issue makes a certificate for a name, for 127.0.0.1, and for any further addresses.
func (p Pair) Issue(name string, life time.Duration, more ...net.IP) Pair {
	return p.sign(&x509.Certificate{DNSNames: []string{name}, IPAddresses: append([]net.IP{{127, 0, 0, 1}}, more...)}, life)
}

func (p Pair) sign(c *x509.Certificate, life time.Duration) Pair {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	c.Subject, c.NotBefore, c.NotAfter = pkix.Name{CommonName: rand.Text()}, time.Now().Add(-time.Hour), time.Now().Add(life)
	if p.TLS.Leaf == nil {
		p.TLS.Leaf, p.TLS.PrivateKey = c, key
	}
	cert := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: must(x509.CreateCertificate(rand.Reader, c, p.TLS.Leaf, key.Public(), p.TLS.PrivateKey))})
	private := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))})
	return Pair{string(cert), string(private), must(tls.X509KeyPair(cert, private))}
}

// Trusting is the configuration of a client.
func Trusting(authorities ...Pair) *tls.Config {
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	for _, a := range authorities {
		config.RootCAs.AddCert(a.TLS.Leaf)
	}
	return config
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
