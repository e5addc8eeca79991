package webhook_test

import (
	"errors"
	"io/fs"
	"net/http"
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
