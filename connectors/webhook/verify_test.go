package webhook_test

import (
	"errors"
	"io/fs"
	"net/http"
	"strings"
	"testing"
	"time"

	"writ/connectors/webhook"
)

// The signatures were made by openssl, with the secrets that are the old ones here.
func TestVerify(t *testing.T) {
	t.Parallel()
	body, at := []byte(`{"id":"evt_1"}`), time.Unix(1700000000, 0)
	for scheme, tc := range map[string]struct {
		secret string
		header http.Header
	}{
		"stripe": {"whsec_test", http.Header{"Stripe-Signature": {"t=1700000000,v1=00,v1=c89214b5b5da833daed6f0b8c5bb6bd58cea9022bd80ccc78230f3942d632925"}}},
		"standard": {"whsec_MDEyMzQ1Njc4OWFiY2RlZg==", http.Header{
			"Webhook-Id": {"evt_1"}, "Webhook-Timestamp": {"1700000000"}, "Webhook-Signature": {"v1,AAAA v1,Daj6iq1jSnOvGzy1HDzSZjb583K4RlLxg+ss+80HDkY="},
		}},
	} {
		secrets := map[string]string{"s": "AAAAAAAAAAAAAAAAAAAAAAAA", "s.old": tc.secret}
		v, err := webhook.OpenVerifier([]byte(`{"secret": "secret:s", "retry_horizon": "1h", "signature": "`+scheme+`"}`), func(name string) (string, error) {
			if secrets[name] == "" {
				return "", fs.ErrNotExist
			}
			return secrets[name], nil
		})
		if err != nil {
			t.Fatal(err)
		}
		if id, err := v.Verify(tc.header, body, at); id != "evt_1" || err != nil {
			t.Errorf("%s: %q, %v", scheme, id, err)
		}
		refused := func(what string, h http.Header, body []byte, at time.Time) {
			if _, err := v.Verify(h, body, at); !errors.Is(err, webhook.ErrUnsigned) {
				t.Errorf("%s, %s: %v", scheme, what, err)
			}
		}
		refused("no headers", nil, body, at)
		refused("another body", tc.header, []byte(`{"id": "evt_1"}`), at)
		refused("late", tc.header, body, at.Add(6*time.Minute))
		refused("early", tc.header, body, at.Add(-6*time.Minute))
		delete(secrets, "s.old")
		refused("another secret", tc.header, body, at)
	}
}

// The signatures were made by Python's hmac.
func TestVerifyPlainHMAC(t *testing.T) {
	t.Parallel()
	const (
		inHex    = "757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17"
		inBase64 = "dXEH6g6yUJ/CESIczphLijdXC211hsIsRvQ3nIsEPhc="
		bySHA512 = "Ee01WmF+mBNOhCASp5RMz1nBAlbLGCNXvX46QgE/8Hw3b4wUz1zBkj2iC1HWQlay+4678QCqZ6YTJvYf6oERvA=="
	)
	for settings, header := range map[string]http.Header{
		`"github"`:  {"X-Hub-Signature-256": {"sha256=" + inHex}, "X-Github-Delivery": {"d1"}},
		`"shopify"`: {"X-Shopify-Hmac-Sha256": {inBase64}, "X-Shopify-Webhook-Id": {"d1"}},
		`"hmac", "header": "x-sig", "id_header": "x-id"`:                        {"X-Sig": {strings.ToUpper(inHex)}, "X-Id": {"d1"}},
		`"hmac", "header": "x-sig", "id_header": "x-id", "algorithm": "sha512"`: {"X-Sig": {bySHA512}, "X-Id": {"d1"}},
	} {
		v, err := webhook.OpenVerifier([]byte(`{"secret": "secret:s", "retry_horizon": "1h", "signature": `+settings+`}`), func(name string) (string, error) {
			if name != "s" {
				return "", fs.ErrNotExist
			}
			return "It's a Secret to Everybody", nil
		})
		if err != nil {
			t.Fatal(err)
		}
		if id, err := v.Verify(header, []byte("Hello, World!"), time.Now()); id != "d1" || err != nil {
			t.Errorf("%s: %q, %v", settings, id, err)
		}
		if _, err := v.Verify(header, []byte("Hello, World?"), time.Now()); !errors.Is(err, webhook.ErrUnsigned) {
			t.Errorf("%s, another body: %v", settings, err)
		}
		for name := range header {
			without := header.Clone()
			without.Del(name)
			if _, err := v.Verify(without, []byte("Hello, World!"), time.Now()); !errors.Is(err, webhook.ErrUnsigned) {
				t.Errorf("%s, without %s: %v", settings, name, err)
			}
		}
	}
}
