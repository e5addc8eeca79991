package webhook

import (
	"crypto/ed25519"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"net/http"
	"strconv"
	"time"

	"writ/base/credential"
)

// Sign returns the headers that [Verifier.Verify] accepts for a body, to imitate the sender in tests. The
// parameter "id" is ignored if the signature scheme has no header for it.
func (v *Verifier) Sign(id string, body []byte, now time.Time) (http.Header, error) {
	keys, err := v.keys()
	if err != nil {
		return nil, err
	}
	k, h, timestamp := keys[0], http.Header{}, strconv.FormatInt(now.Unix(), 10)
	switch {
	case v.Signature == "stripe":
		h.Set("Stripe-Signature", "t="+timestamp)
		h.Set("Stripe-Signature", "t="+timestamp+","+stripeProof(h, body).sign(k.shared))
		return h, nil
	case v.Header != "":
		h.Set(v.Header, hex.EncodeToString([]byte(v.plainProof(h, body).sign(k.shared))))
		if v.IDHeader != "" {
			h.Set(v.IDHeader, id)
		}
		return h, nil
	case k.public == nil:
		h.Set("webhook-signature", credential.WebhookSignature(k.shared, id, timestamp, body))
	case k.private != nil:
		h.Set("webhook-signature", v1a+base64.StdEncoding.EncodeToString(ed25519.Sign(k.private, signedContent(id, timestamp, body))))
	default:
		return nil, errors.New(`the secret is a public key, which cannot sign: use the private one, "whsk_…"`)
	}
	h.Set("webhook-id", id)
	h.Set("webhook-timestamp", timestamp)
	return h, nil
}
