package web

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/net/http/httpguts"

	"writ/connectors"
)

// Endpoint holds the settings that say where requests go, and with which credentials.
type Endpoint struct {
	URL     connectors.Text            `json:"url" need:"the receiver's address, such as https://example.com/events"`
	Bearer  connectors.Secret          `json:"bearer"`
	Headers map[string]connectors.Text `json:"headers"`
	Timeout connectors.Duration        `json:"timeout"`
	OAuth   *OAuthClient               `json:"oauth"`
	connectors.Certificates
	connectors.Plaintext

	own []string // the headers that the connector sets
}

// ParseURL parses a receiver's URL. Its errors do not quote the URL, which may be a secret.
func ParseURL(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	switch {
	case strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) || strings.ContainsRune(" {}#", r) }):
		return nil, errors.New(`"url" must contain no space, invisible character, placeholder or "#"`)
	case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "":
		return nil, errors.New(`"url" must begin with https:// or http:// and a host`)
	case u.User != nil:
		return nil, errors.New(`"url" must contain no user or password: use "bearer", "oauth" or "headers"`)
	}
	if _, err := strconv.ParseUint(cmp.Or(u.Port(), "80"), 10, 16); err != nil {
		return nil, errors.New(`"url": a port is at most 65535`)
	}
	return u, nil
}

// Init validates the settings. Its arguments name the headers that the connector sets itself, which neither
// the setting "headers" nor an event may override.
func (p *Endpoint) Init(own ...string) error {
	p.own = slices.Concat(own, []string{"Host", "Content-Length", "Transfer-Encoding", "Connection", "Upgrade", "Accept-Encoding"})
	if p.Bearer != "" && p.OAuth != nil {
		return errors.New(`"bearer" and "oauth" both set the header Authorization: leave one out`)
	}
	if p.Bearer != "" || p.OAuth != nil {
		p.own = append(p.own, "Authorization")
	}
	for _, name := range slices.Sorted(maps.Keys(p.Headers)) {
		value := p.Headers[name]
		if err := p.checkHeader(name, value.Plain); err != nil {
			return fmt.Errorf(`"headers": %w`, err)
		}
		if value == (connectors.Text{}) {
			return fmt.Errorf(`"headers": %s has no value`, name)
		}
		if value.Secret == "" && strings.EqualFold(name, "Authorization") {
			return errors.New(`"headers": write Authorization as "secret:NAME", or use "bearer": definitions are not secret`)
		}
		p.own = append(p.own, name)
	}
	if p.URL.Secret != "" {
		return p.ValidateTLS(true, "")
	}
	u, err := ParseURL(p.URL.Plain)
	if err != nil {
		return err
	}
	return p.ValidateTLS(u.Scheme == "https" || p.OAuth != nil, `begin "url" with https://`)
}

func (p *Endpoint) checkHeader(name, value string) error {
	switch {
	case !httpguts.ValidHeaderFieldName(name):
		return errors.New(`the name of a header has letters, digits and "-", and no colon or space`)
	case !httpguts.ValidHeaderFieldValue(value):
		return fmt.Errorf("the header %s holds a line break or another control character", name)
	case slices.ContainsFunc(p.own, func(own string) bool { return strings.EqualFold(own, name) }):
		return fmt.Errorf("the sink sets the header %s already", name)
	}
	return nil
}

// Promise returns a connectors.Promise with the fields that the endpoint determines: Target, Timeout, Secrets
// and Format. The secrets in the argument are listed in addition to the endpoint's own.
func (p *Endpoint) Promise(secrets ...connectors.Secret) connectors.Promise {
	for _, value := range p.Headers {
		secrets = append(secrets, value.Secret)
	}
	target, _, _ := strings.Cut(p.URL.Plain, "?")
	return connectors.Promise{
		Target:  cmp.Or(target, "secret:"+string(p.URL.Secret)),
		Timeout: p.Timeout.Or(connectors.DefaultTimeout),
		Secrets: p.SecretNames(slices.Concat(secrets, p.OAuth.Secrets(), []connectors.Secret{p.URL.Secret, p.Bearer})...),
	}
}

// ExposureWith is [connectors.CredentialSender.Exposure] for a connector that has the given secrets.
func (p *Endpoint) ExposureWith(secrets connectors.Secrets) error {
	address, _ := p.URL.Read(secrets) // a call reports a missing secret
	return p.exposure(address)
}

// exposure counts a secret URL as a credential, because it often contains a token.
func (p *Endpoint) exposure(address string) error {
	secretHeader := slices.ContainsFunc(slices.Collect(maps.Values(p.Headers)), func(value connectors.Text) bool { return value.Secret != "" })
	if !secretHeader && p.Bearer == "" && p.OAuth == nil && p.URL.Secret == "" {
		return nil
	}
	return cmp.Or(p.CheckURL("url", address), p.OAuth.Exposure(&p.Plaintext))
}

// Request returns a POST request to the endpoint. It fails if a secret or an OAuth token is unavailable.
func (p *Endpoint) Request(ctx context.Context, secrets connectors.Secrets, body []byte) (r Request, err error) {
	address, err := p.URL.Read(secrets)
	if err != nil {
		return r, err
	}
	if p.URL.Secret != "" {
		u, err := ParseURL(address)
		if err != nil {
			return r, fmt.Errorf("the secret %s: %w", p.URL.Secret, err)
		}
		if err := p.exposure(address); err != nil && p.RefusesExposure() {
			return r, err
		}
		r.Secrets = append(r.Secrets, address)
		parts := []string{u.EscapedPath(), u.RawQuery}
		for _, values := range u.Query() {
			parts = append(parts, values...)
		}
		for _, part := range parts {
			if len(part) >= minToken {
				r.Secrets = append(r.Secrets, part)
			}
		}
	}
	if r.Request, err = http.NewRequestWithContext(ctx, http.MethodPost, address, bytes.NewReader(body)); err != nil {
		return r, err
	}
	r.Header.Set("User-Agent", "writ")
	r.Header.Set("Content-Type", "application/json")
	for name, value := range p.Headers {
		err = cmp.Or(err, r.set(secrets, name, "", value))
	}
	if p.Bearer != "" {
		err = cmp.Or(err, r.set(secrets, "Authorization", "Bearer ", connectors.Text{Secret: p.Bearer}))
	}
	if p.OAuth != nil && err == nil {
		var token string
		token, err = p.OAuth.Token(ctx, secrets, p.Certificates)
		r.Header.Set("Authorization", "Bearer "+token)
		r.Secrets, r.oauth = append(r.Secrets, token), p.OAuth
	}
	return r, err
}

// minToken is the minimum length at which a part of a secret, such as the path of a secret URL, is also
// redacted where it appears without the rest. Redacting a short path such as "/v1" would corrupt the
// receiver's answers and protect nothing.
const minToken = 12

func (r *Request) set(secrets connectors.Secrets, name, prefix string, text connectors.Text) error {
	value, err := text.Read(secrets)
	if err != nil {
		return err
	}
	if text.Secret != "" {
		if !httpguts.ValidHeaderFieldValue(value) {
			return fmt.Errorf("the secret %s must be one line of text", text.Secret)
		}
		r.Secrets = append(r.Secrets, value)
		if _, token, _ := strings.Cut(value, " "); len(token) >= minToken { // "Basic …"
			r.Secrets = append(r.Secrets, token)
		}
	}
	r.Header.Set(name, prefix+value)
	return nil
}

// Apply adds the event's method, path and headers to a request. An emitter may build these from user input,
// so Apply refuses a path that leads outside the endpoint's URL, and anything that would override the
// endpoint's headers or query parameters.
func (p *Endpoint) Apply(r Request, e *connectors.Event) error {
	r.Method = strings.ToUpper(cmp.Or(e.Method, r.Method))
	if err := connectors.OneOf("method", r.Method, "POST", "PUT", "PATCH", "DELETE", "GET"); err != nil {
		return err
	}
	if e.TraceParent != "" {
		r.Header.Set("Traceparent", e.TraceParent)
	}
	for _, name := range slices.Sorted(maps.Keys(e.Headers)) {
		if err := p.checkHeader(name, e.Headers[name]); err != nil {
			return err
		}
		r.Header.Set(name, e.Headers[name])
	}
	if e.Path == "" {
		return nil
	}
	return extend(r.URL, e.Path)
}

func extend(u *url.URL, reference string) error {
	path, query, _ := strings.Cut(reference, "?")
	plain, err := url.PathUnescape(path)
	// Split the path at backslashes and semicolons too, to find every ".." segment. Some servers treat a
	// backslash as "/", and ignore the rest of a segment after ";".
	segments := strings.FieldsFunc(plain, func(r rune) bool { return strings.ContainsRune(`/\;`, r) })
	if err != nil || strings.Contains(path, "//") || slices.Contains(segments, "..") || slices.Contains(segments, ".") {
		return fmt.Errorf(`the path %q must stay below the sink's "url": no host, "//", "." or "..", and "%%" written as %%25`, reference)
	}
	const legal = "%.~!$&'()*+,;=:@/?"
	if path != "" {
		u.RawPath = strings.TrimSuffix(u.EscapedPath(), "/") + "/" + connectors.Escape(strings.TrimPrefix(path, "/"), legal)
		u.Path, _ = url.PathUnescape(u.RawPath) // cannot fail: both parts were unescaped successfully before
	}
	fixed := u.Query()
	added, _ := url.ParseQuery(strings.ReplaceAll(query, ";", "&"))
	for name := range added {
		if fixed.Has(name) {
			return fmt.Errorf(`the sink's "url" sets the parameter %q already`, name)
		}
	}
	u.RawQuery = strings.Trim(u.RawQuery+"&"+connectors.Escape(query, legal), "&")
	return nil
}

// Check reads the secrets, gets an OAuth token if one is configured, and sends "OPTIONS *" to the host. Any
// response counts as success. The request omits the URL's path, because some receivers act on every request
// to that path.
func (p *Endpoint) Check(ctx context.Context, secrets connectors.Secrets, client *Client) error {
	CheckExpiry(ctx, p.Certificates, secrets)
	r, err := p.Request(ctx, secrets, nil)
	if err != nil {
		return err
	}
	r.Method, r.Header, r.oauth = http.MethodOptions, http.Header{}, nil
	r.URL = &url.URL{Scheme: r.URL.Scheme, Host: r.URL.Host, Opaque: "*"}
	if reply, failure := client.Do(r); reply == nil {
		return errors.New(failure.Reason)
	}
	return nil
}
