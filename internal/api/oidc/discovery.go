package oidc

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4/json"

	"writ/base/credential"
	"writ/base/socket"
	"writ/base/textutil"
)

const (
	discoveryPath    = "/.well-known/openid-configuration"
	fetchTimeout     = 10 * time.Second
	maxDocumentBytes = 1 << 20
)

// Source says where an issuer's keys come from.
type Source struct {
	// Issuer is the issuer's URL, exactly as its tokens state it.
	Issuer string
	// CAFile optionally names the certificates to trust instead of the system's. TokenFile optionally names a bearer
	// token for the requests. Both are read for each fetch.
	CAFile, TokenFile string
}

// CheckURL returns an error if the URL is not that of an issuer.
func (s Source) CheckURL() error {
	u, err := url.Parse(s.Issuer)
	switch {
	case err != nil, !isSecure(u, true):
		return errors.New(`"issuer" must be a URL without a password that begins with https://, or with http:// for a loopback address`)
	case strings.ContainsAny(s.Issuer, "?# "), strings.HasSuffix(s.Issuer, discoveryPath):
		return fmt.Errorf(`"issuer" must equal the claim "iss" of the tokens, without a query, a fragment, a space or %s`, discoveryPath)
	}
	return nil
}

// CheckFiles returns an error if a file cannot be used. Every fetch then fails.
func (s Source) CheckFiles() error {
	_, err := s.newClient()
	return err
}

// isSecure reports whether a URL uses HTTPS, or names a loopback address where that is allowed.
func isSecure(u *url.URL, allowLoopback bool) bool {
	// Only in lower case does the name bypass HTTP_PROXY.
	loopback := u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()
	return u.Hostname() != "" && u.User == nil && (u.Scheme == "https" || u.Scheme == "http" && loopback && allowLoopback)
}

// fetch returns the JSON Web Key Set that the issuer's discovery document names.
func (s Source) fetch(ctx context.Context) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	c, err := s.newClient()
	if err != nil {
		return nil, err
	}
	address := strings.TrimSuffix(s.Issuer, "/") + discoveryPath
	body, err := c.get(ctx, address)
	if err != nil {
		return nil, err
	}
	var document struct {
		Issuer string `json:"issuer"`
		Keys   string `json:"jwks_uri"`
	}
	if json.Unmarshal(body, &document) != nil {
		return nil, fmt.Errorf("%s is not a discovery document", address)
	}
	if document.Issuer != s.Issuer {
		return nil, fmt.Errorf(`the discovery document is that of the issuer %.200q, but "issuer" is %q: they must be equal`, document.Issuer, s.Issuer)
	}
	// An issuer that uses HTTPS must not send the node to a port without it.
	if u, err := url.Parse(document.Keys); err != nil || !isSecure(u, strings.HasPrefix(s.Issuer, "http:")) {
		return nil, errors.New(`the discovery document's "jwks_uri" must be a URL without a password that begins with https://`)
	}
	return c.get(ctx, document.Keys)
}

// client makes the requests of one fetch.
type client struct {
	transport *http.Transport
	token     string
}

func (s Source) newClient() (client, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	c := client{transport: &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: socket.DialHTTP, TLSClientConfig: config,
		DisableKeepAlives: true, MaxResponseHeaderBytes: maxDocumentBytes,
	}}
	if s.CAFile != "" {
		certificates, err := textutil.ReadFile(s.CAFile)
		if err != nil {
			return c, fmt.Errorf(`"ca_file": %w`, err)
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(certificates) {
			return c, fmt.Errorf(`"ca_file": %s holds no certificate in PEM format`, s.CAFile)
		}
	}
	if s.TokenFile != "" {
		token, err := textutil.ReadFile(s.TokenFile)
		if err != nil {
			return c, fmt.Errorf(`"token_file": %w`, err)
		}
		if c.token, err = credential.CleanToken(s.TokenFile, string(token)); err != nil {
			return c, fmt.Errorf(`"token_file": %w`, err)
		}
	}
	return c, nil
}

// get returns a document. It follows no redirect, which could lead the request and its token elsewhere. Its errors
// quote no response, which could echo the token.
func (c client) get(ctx context.Context, address string) (body []byte, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("get %.200s: %w", address, err)
		}
	}()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept", "application/json, application/jwk-set+json")
	req.Header.Set("Cache-Control", "no-cache")
	if c.token != "" {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	res, err := c.transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	switch code := res.StatusCode; {
	case code == http.StatusUnauthorized, code == http.StatusForbidden:
		return nil, fmt.Errorf(`status %d: set "token_file" to a token that may read it`, code)
	case code/100 == 3:
		return nil, fmt.Errorf("status %d, but redirects are not followed", code)
	case code != http.StatusOK:
		return nil, fmt.Errorf("status %d", code)
	}
	body, err = io.ReadAll(io.LimitReader(res.Body, maxDocumentBytes+1))
	if len(body) > maxDocumentBytes {
		return nil, fmt.Errorf("it has more than %d bytes", maxDocumentBytes)
	}
	return body, err
}
