package webhook_test

import (
	"encoding/base64"
	"errors"
	"io/fs"
	"net/http"
	"strings"
	"testing"
	"time"

	"writ/base/credential"
	"writ/connectors/webhook"
)

// The key and the signature were made by openssl.
const (
	publicKey = "4UiKbnynWmulhEms3UFtBu1Blb0Gxyt76KNff5+mOco="
	signature = "v1a,Nd9YjCVTMh/Pf7HjcUd1jBFoe0cwALGvA+Jw3UVA/WbTuTBrxftfN3cITS8qhVtfilnq6BAnEpALuoWOM5uFDw=="
)

func verifier(t *testing.T, settings string, secrets map[string]string) *webhook.Verifier {
	t.Helper()
	v, err := webhook.OpenVerifier([]byte(`{"secret": "secret:s", "retry_horizon": "1h"`+settings+`}`), func(name string) (string, error) {
		if secrets[name] == "" {
			return "", fs.ErrNotExist
		}
		return secrets[name], nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func TestAsymmetricSignatures(t *testing.T) {
	t.Parallel()
	const body, shared = `{"id":"evt_1"}`, "MDEyMzQ1Njc4OWFiY2RlZg=="
	raw, _ := base64.StdEncoding.DecodeString(publicKey)
	public, at := map[string]string{"s": "whpk_" + publicKey}, time.Unix(1700000000, 0)
	for name, tc := range map[string]struct {
		secrets          map[string]string
		signatures, body string
		late             time.Duration
		accepted         bool
	}{
		"alone":                      {public, signature, body, 0, true},
		"among others":               {public, "v1,AAAA v1a,AAAA " + signature, body, 0, true},
		"by the old secret":          {map[string]string{"s": shared, "s.old": public["s"]}, signature, body, 0, true},
		"another body":               {public, signature, body + " ", 0, false},
		"too late":                   {public, signature, body, time.Hour, false},
		"after too many others":      {public, strings.Repeat("v1a,AAAA ", 4) + signature, body, 0, false},
		"with a shared secret":       {map[string]string{"s": shared}, signature, body, 0, false},
		"an HMAC by the public key":  {public, credential.WebhookSignature(raw, "evt_1", "1700000000", []byte(body)), body, 0, false},
		"an HMAC with no key at all": {public, credential.WebhookSignature(nil, "evt_1", "1700000000", []byte(body)), body, 0, false},
	} {
		header := http.Header{"Webhook-Id": {"evt_1"}, "Webhook-Timestamp": {"1700000000"}, "Webhook-Signature": {tc.signatures}}
		id, err := verifier(t, "", tc.secrets).Verify(header, []byte(tc.body), at.Add(tc.late))
		if tc.accepted && (id != "evt_1" || err != nil) || !tc.accepted && !errors.Is(err, webhook.ErrUnsigned) {
			t.Errorf("%s: %q, %v", name, id, err)
		}
	}
	if err := verifier(t, "", map[string]string{"s": "whpk_" + shared}).Check(); err == nil || !strings.Contains(err.Error(), "32 bytes") {
		t.Errorf("a short key: %v", err)
	}
	if _, err := verifier(t, "", public).Sign("evt_1", nil, at); err == nil {
		t.Error("a public key has signed")
	}
}

func TestSignsWhatItVerifies(t *testing.T) {
	t.Parallel()
	body, at := []byte(`{"id":"evt_1"}`), time.Unix(1700000000, 0)
	for _, tc := range [][2]string{
		{"", publicKey},
		{"", "whsk_" + publicKey},
		{`, "signature": "stripe"`, "x"},
		{`, "signature": "github"`, "x"},
		{`, "signature": "shopify"`, "x"},
		{`, "signature": "hmac", "header": "X-Sig", "id_header": "X-Id", "algorithm": "sha512"`, "x"},
	} {
		v := verifier(t, tc[0], map[string]string{"s": tc[1]})
		header, err := v.Sign("evt_1", body, at)
		if err != nil {
			t.Fatal(tc, err)
		}
		if id, err := v.Verify(header, body, at); id != "evt_1" || err != nil {
			t.Errorf("%v: %q, %v", tc, id, err)
		}
	}
}
