package web

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"writ/base/credential"
	"writ/base/socket"
	"writ/base/syncutil"
	"writ/connectors"
)

// This file gets access tokens with the OAuth 2.0 client credentials grant.

// OAuthClient obtains and caches OAuth access tokens. Its exported fields are decoded from a connector's "oauth"
// setting. A nil Client means that the setting was left out.
type OAuthClient struct {
	TokenURL     string            `json:"token_url" need:"the address of the token endpoint"`
	ClientID     connectors.Text   `json:"client_id" need:"the id of the client"`
	ClientSecret connectors.Secret `json:"client_secret" need:"secret:NAME, for the client's secret"`
	Scopes       []string          `json:"scopes"`
	Params       map[string]string `json:"params"`

	// cache is a channel that holds the current token, and also acts as its lock. It is empty while a token
	// is being requested, so other callers wait for that request instead of making their own.
	cache chan grant
}

// grant is a token and the credentials that obtained it.
type grant struct {
	id, secret string
	token      *oauth2.Token
	// certificates holds the values of the TLS secrets. A change ends an outage, but does not replace the token.
	certificates [3]string
	// style is the way of sending the secret that has worked last.
	style  oauth2.AuthStyle
	outage outage
	// issued is when the token was obtained. rejected is when a receiver first rejected the token.
	issued, rejected time.Time
	// futile is the number of consecutive earlier tokens that a receiver rejected while they were younger
	// than freshFor. It determines the backoff before the next token is requested.
	futile int
}

// These constants slow down token requests, which identity providers limit or charge for. If a receiver
// rejects several tokens, each within freshFor of being issued, another token is unlikely to help. The time
// between token requests then starts at firstBackoff and doubles up to maxBackoff. The rejected token stays
// in use meanwhile, so calls succeed as soon as the receiver accepts it.
const (
	freshFor     = time.Minute
	firstBackoff = 30 * time.Second
	maxBackoff   = time.Hour
)

func (g *grant) rejectedFresh() bool {
	return !g.rejected.IsZero() && g.rejected.Sub(g.issued) < freshFor
}

// usable reports whether the cached token should be used again instead of being replaced. An expired token is
// always replaced. A token that a receiver has rejected is replaced once the backoff is over.
func (g *grant) usable() bool {
	if !g.token.Valid() {
		return false
	}
	if g.rejected.IsZero() {
		return true
	}
	return g.rejectedFresh() && time.Since(g.issued) < syncutil.Backoff(g.futile, firstBackoff, maxBackoff)
}

// UnmarshalJSON implements [encoding/json.Unmarshaler].
func (c *OAuthClient) UnmarshalJSON(object []byte) error {
	if err := connectors.Decode(object, c); err != nil {
		return err
	}
	if u, err := url.Parse(c.TokenURL); err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Hostname() == "" || u.User != nil {
		return errors.New(`"token_url" must begin with https:// or http:// and a host, without a user or password`)
	}
	for name, value := range c.Params {
		if strings.Contains(strings.ToLower(value), "secret:") || name == "client_secret" {
			return errors.New(`"params" are stored and sent as they are written, so they cannot hold secrets`)
		}
	}
	c.cache = make(chan grant, 1)
	c.cache <- grant{}
	return nil
}

// Exposure returns an error if the client's secret would travel without TLS.
func (c *OAuthClient) Exposure(p *connectors.Plaintext) error {
	if c == nil {
		return nil
	}
	return p.CheckURL("token_url", c.TokenURL)
}

// Secrets returns the secrets that the client needs.
func (c *OAuthClient) Secrets() []connectors.Secret {
	if c == nil {
		return nil
	}
	return []connectors.Secret{c.ClientID.Secret, c.ClientSecret}
}

// Token returns a valid access token. It requests a new one if the cached token has expired or was obtained
// with other credentials. It also replaces a token that a receiver has rejected, but backs off if several new
// tokens in a row were rejected.
func (c *OAuthClient) Token(ctx context.Context, secrets connectors.Secrets, certificates connectors.Certificates) (string, error) {
	id, noID := c.ClientID.Read(secrets)
	secret, noSecret := c.ClientSecret.Read(secrets)
	if err := cmp.Or(noID, noSecret); err != nil {
		return "", err
	}
	var g grant
	select {
	case g = <-c.cache:
		defer func() { c.cache <- g }()
	case <-ctx.Done():
		return "", fmt.Errorf("no OAuth token from %s: %w", c.TokenURL, ctx.Err())
	}
	if g.id != id || g.secret != secret {
		g = grant{id: id, secret: secret, style: g.style}
	}
	if !g.usable() {
		if err := c.renew(ctx, &g, secrets, certificates); err != nil {
			return "", err
		}
	}
	return g.token.AccessToken, nil
}

// renew replaces the token of g. After a failure, it returns the same error until the next request is due.
func (c *OAuthClient) renew(ctx context.Context, g *grant, secrets connectors.Secrets, certificates connectors.Certificates) error {
	var current [3]string
	for i, name := range []connectors.Secret{certificates.CA, certificates.ClientCert, certificates.ClientKey} {
		current[i], _ = name.Read(secrets) // the request reports a missing one
	}
	if g.certificates != current {
		g.certificates, g.outage = current, outage{}
	}
	if time.Now().Before(g.outage.due) {
		return g.outage.err
	}
	token, err := c.request(ctx, g, secrets, certificates)
	if err != nil {
		text := fmt.Sprintf("no OAuth token from %s: %s", c.TokenURL, g.describe(err))
		if errors.Is(ctx.Err(), context.Canceled) { // that says nothing about the provider
			return errors.New(text)
		}
		g.outage.extend(text, requestedPause(err))
		return g.outage.err
	}
	futile := 0
	if g.rejectedFresh() {
		futile = g.futile + 1
	}
	*g = grant{id: g.id, secret: g.secret, certificates: current, style: g.style, token: token, issued: time.Now(), futile: futile}
	return nil
}

// describe returns the text of a failed request, shortened and without the secret.
func (g *grant) describe(err error) string {
	// A provider gives its real reason only for the login style that it accepts.
	if both, ok := errors.AsType[*stylesError](err); ok && both.inHeader.Error() != both.inBody.Error() {
		return fmt.Sprintf("with the secret in the header: %s; in the body: %s", g.describe(both.inHeader), g.describe(both.inBody))
	}
	basic := base64.StdEncoding.EncodeToString([]byte(url.QueryEscape(g.id) + ":" + url.QueryEscape(g.secret)))
	return fmt.Sprintf("%.300s", connectors.Redact(err.Error(), g.secret, basic))
}

// request asks the provider for a token, and updates the login style of g.
func (c *OAuthClient) request(ctx context.Context, g *grant, secrets connectors.Secrets, certificates connectors.Certificates) (*oauth2.Token, error) {
	config, err := certificates.TLSConfig(secrets)
	if err != nil {
		return nil, err
	}
	// Trust the system's root certificates as well as the configured CA. A receiver with a private CA often
	// uses a public identity provider.
	if system, err := x509.SystemCertPool(); err == nil && config.RootCAs != nil {
		ca, _ := certificates.CA.Read(secrets) // TLSConfig has already read it without an error
		system.AppendCertsFromPEM([]byte(ca))
		config.RootCAs = system
	}
	client := &http.Client{
		Transport:     &http.Transport{Proxy: credential.Proxy, DialContext: socket.DialHTTP, TLSClientConfig: config, DisableKeepAlives: true},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	flow := clientcredentials.Config{ClientID: g.id, ClientSecret: g.secret, AuthStyle: g.style, TokenURL: c.TokenURL, Scopes: c.Scopes, EndpointParams: url.Values{}}
	for name, value := range c.Params {
		flow.EndpointParams.Set(name, value)
	}
	token, style, err := fetch(context.WithValue(ctx, oauth2.HTTPClient, client), flow)
	g.style = style
	return token, err
}

// Rejected records that a receiver has rejected a token. It ignores a token that was already replaced.
func (c *OAuthClient) Rejected(token string) {
	if c == nil {
		return
	}
	select {
	case g := <-c.cache:
		if g.token != nil && g.token.AccessToken == token && g.rejected.IsZero() {
			g.rejected = time.Now()
		}
		c.cache <- g
	default:
		// Another goroutine is using the cache, so do not record this rejection. If the token stays in use,
		// the receiver will reject it again, and that rejection can be recorded instead.
	}
}
