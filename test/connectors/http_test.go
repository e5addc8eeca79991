package connectors_test

import (
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"writ/base/credential"
	"writ/base/model"
	"writ/test/servers"
)

func TestHTTPStatuses(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		status        int
		header        string
		call, webhook string
		answer, park  bool // of the call
		wait          time.Duration
	}{
		{status: 201, call: "taken", webhook: "taken", answer: true},
		{status: 200, header: "Idempotent-Replayed: True", call: "replayed", webhook: "taken", answer: true},
		{status: 200, header: "Idempotent-Replayed: false", call: "taken", webhook: "taken", answer: true},
		{status: 200, header: "Content-Length: 99", call: "unknown", webhook: "taken"},
		{status: 303, header: "Location: /done", call: "unknown", webhook: "trouble"},
		{status: 307, header: "Location: /moved", call: "trouble", webhook: "trouble"},
		{status: 401, call: "trouble", webhook: "trouble"},
		{status: 402, call: "refused", webhook: "trouble", answer: true},
		{status: 400, header: "Stripe-Should-Retry: true", call: "trouble", webhook: "trouble"},
		{status: 404, call: "refused", webhook: "trouble", park: true},
		{status: 404, header: "Idempotent-Replayed: true", call: "refused", webhook: "trouble", park: true},
		{status: 405, call: "refused", webhook: "trouble", park: true},
		{status: 415, call: "refused", webhook: "trouble", park: true},
		{status: 422, call: "refused", webhook: "trouble", answer: true},
		{status: 423, header: "Retry-After: 7", call: "trouble", webhook: "trouble", wait: 7 * time.Second},
		{status: 409, call: "refused", webhook: "trouble", answer: true},
		{status: 409, header: "Retry-After: 7", call: "unknown", webhook: "trouble", wait: 7 * time.Second},
		{status: 409, header: "Stripe-Should-Retry: true", call: "unknown", webhook: "trouble"},
		{status: 200, header: "Idempotency-Replayed: true", call: "replayed", webhook: "taken", answer: true},
		{status: 409, header: "Idempotent-Replayed: true", call: "refused", webhook: "trouble", answer: true},
		{status: 410, call: "refused", webhook: "refused", park: true},
		{status: 429, header: "Retry-After: 7", call: "trouble", webhook: "trouble", wait: 7 * time.Second},
		{status: 429, header: "Retry-After: 99999999999999999999", call: "trouble", webhook: "trouble", wait: time.Hour},
		{status: 500, call: "unknown", webhook: "unknown"},
		{status: 500, header: "Idempotent-Replayed: true", call: "unknown", webhook: "unknown", park: true},
		{status: 503, header: "Retry-After: Tue, 01 Jan 1991 00:00:07 GMT", call: "unknown", webhook: "unknown", wait: 7 * time.Second},
		{status: 503, header: "Retry-After: Fri, 01 Jan 2100 00:00:00 GMT", call: "unknown", webhook: "unknown", wait: time.Hour},
	} {
		t.Run(fmt.Sprint(c.status, c.header), func(t *testing.T) {
			t.Parallel()
			var requests atomic.Int32
			addr := serve(t, func(w http.ResponseWriter, _ *http.Request) {
				requests.Add(1)
				if name, value, ok := strings.Cut(c.header, ": "); ok {
					w.Header().Set(name, value)
				}
				w.Header().Set("Date", "Tue, 01 Jan 1991 00:00:00 GMT")
				w.WriteHeader(c.status)
			})
			got := send(t, open(t, "http", `{"url": "http://`+addr+`", "key_window": "1d"}`, nil), c.call, lane("a", 1)...)
			equal(t, "answer, park, wait", []any{got.Answer != nil, got.Park, got.RetryAfter}, []any{c.answer, c.park, c.wait})
			got = send(t, open(t, "webhook", `{"url": "http://`+addr+`"}`, nil), c.webhook, lane("a", 1)...)
			if c.wait > 0 {
				equal(t, "only its own lane waits", got.LaneOnly, c.status != 429 && c.status != 503)
			}
			equal(t, "the webhook parks", got.Park, c.status == http.StatusGone)
			equal(t, "requests", requests.Load(), 2)
		})
	}
}

// net/http repeats a request with Idempotency-Key if a connection that it has reused breaks.
func TestHTTPMakesOneAttempt(t *testing.T) {
	t.Parallel()
	for _, body := range []string{"{}", ""} {
		var requests atomic.Int32
		addr := serve(t, func(http.ResponseWriter, *http.Request) {
			if requests.Add(1) == 2 {
				panic(http.ErrAbortHandler)
			}
		})
		events := lane("a", 3)
		events[1].Body = []byte(body)
		send(t, open(t, "http", `{"url": "http://`+addr+`", "key_window": "1h"}`, nil), "taken unknown", events...)
		equal(t, "requests", requests.Load(), 2)
	}
}

// mirror answers with the request's own headers and body.
func mirror(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	maps.Copy(w.Header(), r.Header)
	w.Header().Set("Request", r.Method+" "+r.RequestURI)
	_, _ = w.Write(body)
}

func TestHTTPRequests(t *testing.T) {
	t.Parallel()
	c := open(t, "http", `{"url": "http://`+serve(t, mirror)+`/v1/?shop=1", "bearer": "secret:password", "headers": {"Version": "7"},
		"key_header": "Request-Key", "key_quoted": true, "unknown": "park"}`, secrets())
	equal(t, "mark and window", fmt.Sprint(c.Promise().OpenMark, c.Promise().KeyWindow), "true 0s")
	for path, want := range map[string]string{
		"": "/v1/?shop=1", "/refunds": "/v1/refunds?shop=1", "a%2Fb/ü #\r\n?q=a b": "/v1/a%2Fb/%C3%BC%20%23%0D%0A?shop=1&q=a%20b",
		"../admin": "", "%2e%2E/admin": "", `..\admin`: "", "..;/admin": "", "//other/x": "", "100%": "", "?shop=2": "",
	} {
		e := lane("a", 1)[0]
		e.Method, e.Path = "put", path
		if want == "" {
			says(t, send(t, c, "refused", e).Reason, "not sent")
			continue
		}
		h := send(t, c, "taken", e).Answer.Headers
		equal(t, path, []string{h["request"], h["request-key"], h["version"], h["authorization"]}, []string{"PUT " + want, `"` + e.ID + `"`, "7", "Bearer [secret]"})
	}
	e := lane("a", 1)[0]
	for name, value := range map[string]string{"authorization": "x", "request-key": "x", "Host": "x", "version": "8", "Note": "a\r\nb", "a b": "x"} {
		e.Headers = map[string]string{name: value}
		says(t, send(t, c, "refused", e).Reason, "header")
	}
	e.Headers, e.Body = map[string]string{"content-type": "text/plain"}, []byte(strings.Repeat("x", model.MaxMessage-8)+servers.Password)
	answer := send(t, c, "taken", e).Answer
	equal(t, "a long answer", []any{answer.Cut, string(answer.Body[model.MaxMessage-8:]), answer.Headers["content-type"]}, []any{true, "[secret]", "text/plain"})
}

func TestHTTPS(t *testing.T) {
	t.Parallel()
	_, config := trusted(t)
	addr := proxy(tls.NewListener(servers.Listen(t), config), serve(t, mirror), "", always)
	c := open(t, "webhook", `{"url": "secret:url"}`, secrets("url", "https://"+addr+"/a-token-in-the-path"))
	equal(t, "the secret address", send(t, c, "taken", lane("a", 1)...).Answer.Headers["request"], "POST [secret]")

	untrusted := httptest.NewTLSServer(http.HandlerFunc(mirror))
	defer untrusted.Close()
	says(t, send(t, open(t, "webhook", `{"url": "`+untrusted.URL+`"}`, nil), "trouble", lane("a", 1)...).Reason, "certificate")
}

func TestQuotedSecretsAreHidden(t *testing.T) {
	t.Parallel()
	addr := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `a/b+c=,a\/b+c=,a/b\u002Bc=,a/b+c\u003d,a%2Fb%2Bc%3D,token-in-the-query`, http.StatusUnauthorized)
	})
	c := open(t, "webhook", `{"url": "secret:url", "bearer": "secret:key"}`, secrets("url", "http://"+addr+"?v=1&t=token-in-the-query", "key", "a/b+c= "))
	equal(t, "reason", send(t, c, "trouble", lane("a", 1)...).Reason, "401 Unauthorized: [secret]"+strings.Repeat(",[secret]", 5))
}

func TestWebhook(t *testing.T) {
	t.Parallel()
	const old = "the key before this one"
	addr, e := serve(t, mirror), lane(`"ö"`, 1)[0]
	keys := secrets("key", signingSecret, "key.old", base64.StdEncoding.EncodeToString([]byte(old)))
	got := send(t, open(t, "webhook", `{"url": "http://`+addr+`", "secret": "secret:key"}`, keys), "taken", e).Answer
	equal(t, "body", string(got.Body), `{"type":"writ.account.v1.Posted","timestamp":"2026-01-02T03:04:05Z",`+
		`"source":"default/account/%22%C3%B6%22","key":"\"ö\"","epoch":1,"sequence":1,"data":`+string(e.Body)+`}`)
	h := http.Header{}
	for name, value := range got.Headers {
		h.Set(name, value)
	}
	equal(t, "signed with both keys", signedBy(servers.Password, h, string(got.Body)) && signedBy(old, h, string(got.Body)), true)

	got = send(t, open(t, "webhook", `{"url": "http://`+addr+`", "cloudevents": true}`, nil), "taken", e).Answer
	equal(t, "the data of a CloudEvent", got.Body, e.Body)
	for name, want := range map[string]string{"ce-specversion": "1.0", "ce-id": e.ID, "webhook-id": e.ID, "ce-type": e.Type, "ce-subject": "%22%C3%B6%22"} {
		equal(t, name, got.Headers[name], want)
	}
}

// The values are the example that the libraries of Standard Webhooks share.
func TestWebhookSignature(t *testing.T) {
	t.Parallel()
	key, err := credential.WebhookKey("MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw")
	must(t, err)
	equal(t, "signature", credential.WebhookSignature(key, "msg_p5jXN8AQM9LWM0D4loKWxJek", "1614265330", []byte(`{"test": 2432232314}`)), "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=")
}

func TestS3KeepsAnotherObject(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts MinIO")
	}
	r := minio(t, always)
	c := open(t, "s3", r.at(`{"url": "http://ADDR/events", "access_key": "writ", "secret_key": "secret:password", "object": "{date}/{position}"}`), secrets())
	send(t, c, "taken", lane("a", 1)...)
	says(t, send(t, c, "refused", lane("b", 1)...).Reason, "2026-01-02/0000000001-00000000000000000001 exists and is not this event's")
	r.verify(t, 1, 1)
}
