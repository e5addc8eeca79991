// Package web provides the HTTP client and the settings that the HTTP-based connectors share.
package web

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"writ/base/credential"
	"writ/base/model"
	"writ/base/socket"
	"writ/connectors"
)

// A request that crosses the server's close is in doubt, so these times are shorter than those of any usual server. A TLS
// connection is kept longer, because it costs more to replace.
const idleTimeout, idleTimeoutTLS = 500 * time.Millisecond, 1500 * time.Millisecond

// Client has no retries of its own, but net/http repeats an idempotent request if a reused connection ends without a
// reply. It follows no redirects, because they would send the body and the credentials to a URL that no operator has
// configured.
type Client struct {
	reuse        bool
	certificates connectors.Certificates
	secrets      connectors.Secrets

	mu         sync.Mutex
	pem        [3]string                // the certificates that the transports were made with
	transports map[bool]*http.Transport // by whether they are for TLS
}

// NewClient returns a client. If its first argument is false, the client opens a new connection for every
// request.
func NewClient(reuse bool, certificates connectors.Certificates, secrets connectors.Secrets) *Client {
	return &Client{reuse: reuse, certificates: certificates, secrets: secrets}
}

// current returns the transport, which is replaced when a certificate changes.
func (c *Client) current(secure bool) (*http.Transport, error) {
	var pem [3]string
	for i, secret := range []connectors.Secret{c.certificates.CA, c.certificates.ClientCert, c.certificates.ClientKey} {
		pem[i], _ = secret.Read(c.secrets) // TLSConfig reports the error
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.transports != nil && c.pem == pem {
		return c.transports[secure], nil
	}
	config, err := c.certificates.TLSConfig(c.secrets)
	if err != nil {
		return nil, err
	}
	c.closeIdle()
	c.pem, c.transports = pem, map[bool]*http.Transport{false: c.newTransport(config, idleTimeout), true: c.newTransport(config, idleTimeoutTLS)}
	return c.transports[secure], nil
}

func (c *Client) newTransport(config *tls.Config, idle time.Duration) *http.Transport {
	return &http.Transport{
		Proxy: credential.Proxy,
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			return socket.Dialer{Timeout: socket.ConnectTimeout}.Dial(ctx, address)
		},
		DialTLSContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			return socket.DialTLS(ctx, address, config)
		},
		TLSClientConfig:        config, // for a server behind a proxy
		TLSHandshakeTimeout:    socket.ConnectTimeout,
		DisableKeepAlives:      !c.reuse,
		MaxIdleConnsPerHost:    256,
		IdleConnTimeout:        idle,
		MaxResponseHeaderBytes: 64 << 10,
	}
}

func (c *Client) closeIdle() {
	for _, transport := range c.transports {
		transport.CloseIdleConnections()
	}
}

// Close ends the connections.
func (c *Client) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closeIdle()
}

// Request is an HTTP request, with the secret values that it contains.
type Request struct {
	*http.Request
	Secrets []string
	oauth   *OAuthClient // the source of its token, or nil
}

// Reply is a response from which the request's secrets have been removed.
type Reply struct {
	connectors.Answer
	Broken   bool // the body broke off
	Repeated bool // an earlier copy of the request may have arrived too
}

// Do sends a request and returns the reply. If there is none, the Result tells why: its outcome is
// connectors.Unknown if the request may have reached the receiver, and connectors.Trouble if it certainly has
// not.
func (c *Client) Do(r Request) (*Reply, connectors.Result) {
	transport, err := c.current(r.URL.Scheme == "https")
	if err != nil {
		return nil, connectors.Trouble.Because("%v", err)
	}
	var connections atomic.Int32
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connections.Add(1) }}
	response, err := transport.RoundTrip(r.WithContext(httptrace.WithClientTrace(r.Context(), trace)))
	if err != nil {
		if connections.Load() > 0 && r.Context().Err() == nil {
			transport.CloseIdleConnections() // they may have met the same fate
		}
		why := connectors.Redact(err.Error(), r.Secrets...)
		if errors.Is(err, context.DeadlineExceeded) {
			why = "timed out"
		}
		if used := connections.Load(); used == 0 || used == 1 && certificateRejected(err) {
			return nil, connectors.Trouble.Because("no connection to %s: %s", r.URL.Host, why)
		}
		return nil, connectors.Unknown.Because("no answer from %s: %s", r.URL.Host, why)
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusUnauthorized {
		r.oauth.Rejected(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "))
	}

	// Read beyond the size limit, so that a secret that spans the limit is still removed.
	raw, err := io.ReadAll(io.LimitReader(response.Body, model.MaxMessage+16<<10))
	if mistake := tlsMistake(response.StatusCode, raw); mistake != "" {
		outcome := connectors.Trouble
		if connections.Load() > 1 { // an earlier copy may have arrived
			outcome = connectors.Unknown
		}
		return nil, outcome.Because(`no connection to %s: its TLS server says %q: check "url" and "client_cert"`, r.URL.Host, mistake)
	}
	body := connectors.Redact(string(raw), r.Secrets...)
	reply := &Reply{
		Broken: err != nil, Repeated: connections.Load() > 1,
		Status:  response.StatusCode,
		Headers: make(map[string]string, len(response.Header)),
		Body:    []byte(body[:min(len(body), model.MaxMessage)]),
		Cut:     err != nil || max(len(raw), len(body)) > model.MaxMessage,
		Size:    int(max(0, response.ContentLength)),
	}
	// Drop cookies, because a session cookie is a credential and the response may be stored.
	response.Header.Del("Set-Cookie")
	for name, values := range response.Header {
		value := connectors.Redact(strings.Join(values, ", "), r.Secrets...)
		reply.Headers[strings.ToLower(name)] = strings.ToValidUTF8(value, "?")
	}
	return reply, connectors.Result{}
}

// certificateRejected reports whether the server refused the client's certificate. In TLS 1.3, the client
// learns this only after it has written the request, but the server has not read that request.
func certificateRejected(err error) bool {
	alert, ok := errors.AsType[*net.OpError](err)
	// These are the TLS alert codes that concern certificates (RFC 8446, section 6.2). crypto/tls does not
	// export the type of a received alert, so compare the error's text with the text of each code.
	aboutCertificate := []tls.AlertError{42, 43, 44, 45, 46, 48, 116}
	return ok && alert.Op == "remote error" &&
		slices.ContainsFunc(aboutCertificate, func(code tls.AlertError) bool { return alert.Err.Error() == code.Error() })
}

// OK reports whether the status is one of success.
func (r *Reply) OK() bool { return r.Status/100 == 2 }

// Failure returns the result for an unsuccessful reply.
func (r *Reply) Failure(outcome connectors.Outcome) connectors.Result {
	detail := strings.Join(strings.Fields(string(r.Body[:min(len(r.Body), 300)])), " ")
	if r.Status/100 == 3 {
		detail = `redirects are not followed: set "url" to the final address`
	}
	result := outcome.Because("%d %s: %s", r.Status, http.StatusText(r.Status), cmp.Or(detail, "no body"))
	result.RetryAfter = parseRetryAfter(r.Headers["retry-after"], r.Headers["date"])
	result.Throttled = r.Status == http.StatusTooManyRequests
	result.LaneOnly = !result.Throttled && r.Status != http.StatusServiceUnavailable
	return result
}
