package webhook

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"writ/connectors"
)

// Tolerance is how far the signed time of a webhook may be from the present.
const Tolerance = 5 * time.Minute

// ErrUnsigned is wrapped by the errors that are the sender's, and may be told to it.
var ErrUnsigned = errors.New("the signature is not accepted")

// Verifier checks webhooks that come in. Its fields are a source's settings.
type Verifier struct {
	Secret       connectors.Secret   `json:"secret" need:"the sender's signing secret, as \"secret:NAME\""`
	Signature    string              `json:"signature"`
	RetryHorizon connectors.Duration `json:"retry_horizon" need:"for how long the sender retries, such as \"3d\""`
	secrets      connectors.Secrets
}

// OpenVerifier checks the settings of a source. It does no I/O.
func OpenVerifier(settings []byte, secrets connectors.Secrets) (*Verifier, error) {
	v := &Verifier{Signature: "standard", secrets: secrets}
	if err := connectors.Decode(settings, v); err != nil {
		return nil, err
	}
	return v, connectors.OneOf("signature", v.Signature, "standard", "stripe")
}

// Check reports what is wrong with the secrets.
func (v *Verifier) Check() error {
	_, err := v.keys()
	return err
}

// keys are that of the secret and, while it is being replaced, that of NAME.old.
func (v *Verifier) keys() (keys [][]byte, err error) {
	for _, name := range []connectors.Secret{v.Secret, v.Secret + ".old"} {
		secret, err := name.Read(v.secrets)
		if name != v.Secret && errors.Is(err, fs.ErrNotExist) {
			break
		}
		key := []byte(strings.TrimSpace(secret))
		if err == nil && (v.Signature != "stripe" || len(key) == 0) {
			key, err = Key(secret)
		}
		if err != nil {
			return nil, err
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// Verify checks the signature over the body as it came, and returns the webhook's id.
func (v *Verifier) Verify(h http.Header, body []byte, now time.Time) (id string, err error) {
	keys, err := v.keys()
	if err != nil {
		return "", err
	}
	read := standardClaim
	if v.Signature == "stripe" {
		read = stripeClaim
	}
	c := read(h, body)
	seconds, err := strconv.ParseInt(c.timestamp, 10, 64)
	switch {
	case err != nil || c.id == "" || len(c.signatures) == 0:
		return "", fmt.Errorf("%w: it needs %s", ErrUnsigned, c.needs)
	case now.Sub(time.Unix(seconds, 0)).Abs() > Tolerance:
		return "", fmt.Errorf("%w: its time, in seconds since 1970, is more than %v from the node's", ErrUnsigned, Tolerance)
	}
	for _, key := range keys {
		want := []byte(c.sign(key))
		if slices.ContainsFunc(c.signatures, func(s string) bool { return hmac.Equal([]byte(s), want) }) {
			return c.id, nil
		}
	}
	return "", fmt.Errorf("%w: the secrets differ, or the body was changed on its way", ErrUnsigned)
}

// claim is what a request says of itself.
type claim struct {
	id, timestamp, needs string
	signatures           []string
	sign                 func(key []byte) string
}

func standardClaim(h http.Header, body []byte) claim {
	get := func(name string) string { return cmp.Or(h.Get("webhook-"+name), h.Get("svix-"+name)) } // the scheme's older name
	id, timestamp := get("id"), get("timestamp")
	return claim{
		id, timestamp, "the headers webhook-id, webhook-timestamp and webhook-signature", strings.Fields(get("signature")),
		func(key []byte) string { return Sign(key, id, timestamp, body) },
	}
}

func stripeClaim(h http.Header, body []byte) claim {
	var event struct{ ID string }
	_ = json.Unmarshal(body, &event) // else the id is missing
	c := claim{id: event.ID, needs: `the header Stripe-Signature, and an "id" in the body`, signatures: strings.Split(h.Get("Stripe-Signature"), ",")}
	for _, part := range c.signatures {
		if t, ok := strings.CutPrefix(part, "t="); ok {
			c.timestamp = t
		}
	}
	c.sign = func(key []byte) string {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(c.timestamp + "."))
		mac.Write(body)
		return "v1=" + hex.EncodeToString(mac.Sum(nil))
	}
	return c
}
