// Package issuer is a small OpenID Connect issuer for tests. It publishes a discovery document and keys on loopback,
// signs tokens, and can rotate and withdraw keys and be down. It works in virtual time too.
package issuer

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"log"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"writ/base/socket"
	"writ/test/helpers/certs"
)

const (
	// Name is the issuer's name in [Issuer.File].
	Name = "corp"
	// Audience is the audience there.
	Audience = "writ"

	// DiscoveryPath is where the issuer serves its discovery document.
	DiscoveryPath = "/.well-known/openid-configuration"
	// KeysPath is where it serves its keys.
	KeysPath = "/keys"
)

// Claims are the claims of a token.
type Claims map[string]any

// Options adapt the issuer to a test.
type Options struct {
	// Algorithm is that of its keys. The default is ES256, whose keys are the fastest to make.
	Algorithm jose.SignatureAlgorithm
	// Private makes it use HTTPS with a CA of its own, and ask for a token, as Kubernetes does.
	Private bool
}

// Issuer is a running issuer. It is safe for concurrent use.
type Issuer struct {
	URL string
	// CAFile and TokenFile are set for a private issuer. It accepts whatever TokenFile holds at the time.
	CAFile, TokenFile string

	tb        testing.TB
	algorithm jose.SignatureAlgorithm

	mu        sync.Mutex
	signing   Key
	published []Key
	replaced  map[string]http.HandlerFunc
	down      bool
	fetches   int
}

// Start starts an issuer with one key. It stops when the test ends.
func Start(tb testing.TB, options Options) *Issuer {
	tb.Helper()
	i := &Issuer{tb: tb, algorithm: cmp.Or(options.Algorithm, jose.ES256), replaced: map[string]http.HandlerFunc{}}
	i.Rotate()
	listener := must(socket.Listen("127.0.0.1:0"))
	i.URL = "http://" + listener.Addr().String()
	if options.Private {
		const life = 365 * 24 * time.Hour
		authority := certs.NewAuthorityFor(life)
		i.URL = "https://" + listener.Addr().String()
		i.CAFile, i.TokenFile = i.write("ca.crt", authority.Cert), i.write("token", rand.Text())
		listener = tls.NewListener(listener, &tls.Config{Certificates: []tls.Certificate{authority.Issue("issuer", life).TLS}})
	}
	server := &http.Server{Handler: http.HandlerFunc(i.serve), ErrorLog: log.New(tb.Output(), "issuer: ", 0)}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) }) // it always ends with an error
	tb.Cleanup(func() {
		_ = server.Close()
		serving.Wait()
	})
	return i
}

func (i *Issuer) write(name, content string) string {
	path := filepath.Join(i.tb.TempDir(), name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		i.tb.Fatal(err)
	}
	return path
}

func (i *Issuer) serve(w http.ResponseWriter, r *http.Request) {
	i.mu.Lock()
	if r.URL.Path == DiscoveryPath {
		i.fetches++
	}
	down, replacement, keys := i.down, i.replaced[r.URL.Path], slices.Clone(i.published)
	i.mu.Unlock()
	switch {
	case down:
		w.WriteHeader(http.StatusServiceUnavailable)
	case !i.admits(r):
		w.WriteHeader(http.StatusUnauthorized)
	case replacement != nil:
		replacement(w, r)
	case r.URL.Path == DiscoveryPath:
		_ = json.NewEncoder(w).Encode(map[string]string{"issuer": i.URL, "jwks_uri": i.URL + KeysPath})
	case r.URL.Path == KeysPath:
		set := jose.JSONWebKeySet{Keys: []jose.JSONWebKey{}}
		for _, key := range keys {
			set.Keys = append(set.Keys, key.Public())
		}
		_ = json.NewEncoder(w).Encode(set)
	default:
		http.NotFound(w, r)
	}
}

func (i *Issuer) admits(r *http.Request) bool {
	token, _ := os.ReadFile(i.TokenFile) // without it, no request matches
	return i.TokenFile == "" || r.Header.Get("Authorization") == "Bearer "+string(token)
}

// File returns the text of an issuers file with this issuer. Each rule is a JSON object.
func (i *Issuer) File(rules ...string) string {
	entry := struct {
		Name      string            `json:"name"`
		Issuer    string            `json:"issuer"`
		Audience  string            `json:"audience"`
		CAFile    string            `json:"ca_file,omitempty"`
		TokenFile string            `json:"token_file,omitempty"`
		Rules     []json.RawMessage `json:"rules"`
	}{Name: Name, Issuer: i.URL, Audience: Audience, CAFile: i.CAFile, TokenFile: i.TokenFile}
	for _, rule := range rules {
		entry.Rules = append(entry.Rules, json.RawMessage(rule))
	}
	return fmt.Sprintf("[%s]", must(json.Marshal(entry)))
}

// Claims returns the claims of a unique token that expires after the given time. The further claims replace the
// standard ones, and a nil value removes one. Nodes accept a token for 30 seconds beyond its expiry, so give -28
// seconds for one that they refuse after two.
func (i *Issuer) Claims(subject string, life time.Duration, further Claims) Claims {
	now := time.Now()
	claims := Claims{"iss": i.URL, "aud": Audience, "sub": subject, "iat": now.Unix(), "exp": now.Add(life).Unix(), "jti": rand.Text()}
	maps.Copy(claims, further)
	maps.DeleteFunc(claims, func(_ string, value any) bool { return value == nil })
	return claims
}

// Token returns a token with [Issuer.Claims], signed with the current key.
func (i *Issuer) Token(subject string, life time.Duration, further Claims) string {
	return i.Key().Sign(i.Claims(subject, life, further))
}

// Key returns the key with which the issuer signs.
func (i *Issuer) Key() Key {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.signing
}

// Rotate publishes a new key, and signs with it from now on. It returns the previous key, which stays published.
func (i *Issuer) Rotate() (previous Key) {
	key := NewKey(i.algorithm)
	i.mu.Lock()
	defer i.mu.Unlock()
	previous, i.signing, i.published = i.signing, key, append(i.published, key)
	return previous
}

// Publish adds a key to the published ones, without signing with it.
func (i *Issuer) Publish(key Key) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.published = append(i.published, key)
}

// Withdraw stops publishing a key.
func (i *Issuer) Withdraw(key Key) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.published = slices.DeleteFunc(i.published, func(k Key) bool { return k.ID == key.ID })
}

// SetDown begins or ends an outage, during which every request gets the status 503. Tokens can still be signed.
func (i *Issuer) SetDown(down bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.down = down
}

// Replace has a path answered by a handler. A nil handler restores the issuer's own answer.
func (i *Issuer) Replace(path string, handler http.HandlerFunc) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.replaced[path] = handler
}

// Fetches returns how often the discovery document has been requested, which begins each fetch of the keys.
func (i *Issuer) Fetches() int {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.fetches
}

// Key is a signing key.
type Key struct {
	ID        string
	Algorithm jose.SignatureAlgorithm
	Private   crypto.Signer
}

// NewKey returns a key with a random id, which no issuer publishes yet.
func NewKey(algorithm jose.SignatureAlgorithm) Key {
	key := Key{ID: rand.Text(), Algorithm: algorithm}
	curves := map[jose.SignatureAlgorithm]elliptic.Curve{jose.ES256: elliptic.P256(), jose.ES384: elliptic.P384(), jose.ES512: elliptic.P521()}
	switch {
	case curves[algorithm] != nil:
		key.Private = must(ecdsa.GenerateKey(curves[algorithm], rand.Reader))
	case algorithm == jose.EdDSA:
		_, key.Private, _ = ed25519.GenerateKey(rand.Reader) // it never fails
	default:
		key.Private = must(rsa.GenerateKey(rand.Reader, 2048))
	}
	return key
}

// Public returns the key as an issuer publishes it. Like some real ones, it has no "alg".
func (k Key) Public() jose.JSONWebKey {
	return jose.JSONWebKey{Key: k.Private.Public(), KeyID: k.ID, Use: "sig"}
}

// Sign returns a token with the given claims.
func (k Key) Sign(claims Claims) string { return k.SignBytes(must(json.Marshal(claims)), nil) }

// SignBytes returns a token with any payload, and with further fields in its header.
func (k Key) SignBytes(payload []byte, header map[jose.HeaderKey]any) string {
	key := jose.SigningKey{Algorithm: k.Algorithm, Key: jose.JSONWebKey{Key: k.Private, KeyID: k.ID}}
	signer := must(jose.NewSigner(key, &jose.SignerOptions{ExtraHeaders: header}))
	return must(must(signer.Sign(payload)).CompactSerialize())
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
