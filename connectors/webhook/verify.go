package webhook

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"writ/base/credential"
	"writ/connectors"
)

// Tolerance is how far the signed time of a webhook may be from the present.
const Tolerance = 5 * time.Minute

// ErrUnsigned is wrapped by every verification error that the webhook's sender has caused. Such errors are
// safe to return to the sender.
var ErrUnsigned = errors.New("the signature is not accepted")

// Verifier checks incoming webhooks. Its fields are a source's settings.
type Verifier struct {
	Secret       connectors.Secret   `json:"secret" need:"the sender's signing secret, as \"secret:NAME\""`
	Signature    string              `json:"signature"`
	RetryHorizon connectors.Duration `json:"retry_horizon" need:"for how long the sender retries, such as \"3d\""`
	// Header is the name of the HTTP header that carries an HMAC of just the body, computed with the hash
	// function in Algorithm. IDHeader is the name of the header that carries the webhook's id. OpenVerifier
	// sets Header and IDHeader itself if Signature is "github" or "shopify".
	Header    string `json:"header"`
	Algorithm string `json:"algorithm"`
	IDHeader  string `json:"id_header"`

	typeHeader string
	secrets    connectors.Secrets
}

var headerName = regexp.MustCompile(`^[A-Za-z0-9_-]*$`)

// OpenVerifier validates the settings of a webhook source, and returns a Verifier for them. It does no I/O.
func OpenVerifier(settings []byte, secrets connectors.Secrets) (*Verifier, error) {
	v := &Verifier{Signature: "standard", secrets: secrets}
	if err := connectors.Decode(settings, v); err != nil {
		return nil, err
	}
	if err := connectors.OneOf("signature", v.Signature, "standard", "stripe", "github", "shopify", "hmac"); err != nil {
		return v, err
	}
	switch {
	case v.Signature != "hmac" && v.Header+v.Algorithm+v.IDHeader != "":
		return v, errors.New(`"header", "algorithm" and "id_header" need "signature": "hmac"`)
	case v.Signature == "hmac" && v.Header == "":
		return v, errors.New(`"header" is missing: the header that holds the HMAC, such as "X-Signature"`)
	case !headerName.MatchString(v.Header + v.IDHeader):
		return v, errors.New(`"header" and "id_header" take the name of a header, without a colon or spaces`)
	case v.Signature == "github":
		v.Header, v.IDHeader, v.typeHeader = "X-Hub-Signature-256", "X-GitHub-Delivery", "X-GitHub-Event"
	case v.Signature == "shopify":
		v.Header, v.IDHeader, v.typeHeader = "X-Shopify-Hmac-Sha256", "X-Shopify-Webhook-Id", "X-Shopify-Topic"
	}
	return v, connectors.OneOf("algorithm", cmp.Or(v.Algorithm, "sha256"), "sha256", "sha512")
}

// TypeHeader returns the name of the HTTP header that carries the webhook's event type, or "" if the signature
// scheme has no such header.
func (v *Verifier) TypeHeader() string { return v.typeHeader }

// HasID reports whether the sender gives each webhook an id. If it does not, [Verifier.Verify] uses a hash of
// the body as the id, so two separate events with the same body get the same id.
func (v *Verifier) HasID() bool { return v.Header == "" || v.IDHeader != "" }

// Check returns an error if a secret is missing or invalid.
func (v *Verifier) Check() error {
	_, err := v.keys()
	return err
}

// keys returns the key from the configured secret. During a key rotation, it also returns the previous key,
// from the secret that has the same name with the suffix ".old".
func (v *Verifier) keys() (keys []key, err error) {
	for _, name := range []connectors.Secret{v.Secret, v.Secret + ".old"} {
		secret, err := name.Read(v.secrets)
		if name != v.Secret && errors.Is(err, fs.ErrNotExist) {
			break
		}
		k := key{shared: []byte(strings.TrimSpace(secret))}
		if err == nil && (v.Signature == "standard" || len(k.shared) == 0) {
			k, err = standardKey(secret)
		}
		if err != nil {
			return nil, err
		}
		keys = append(keys, k)
	}
	return keys, nil
}

// Verify checks the signature of the unmodified body, and returns the webhook's id.
func (v *Verifier) Verify(h http.Header, body []byte, now time.Time) (id string, err error) {
	keys, err := v.keys()
	if err != nil {
		return "", err
	}
	read := standardProof
	if v.Signature == "stripe" {
		read = stripeProof
	} else if v.Header != "" {
		read = v.plainProof
	}
	c := read(h, body)
	seconds, err := strconv.ParseInt(c.timestamp, 10, 64)
	switch timed := v.Header == ""; {
	case timed && err != nil || c.id == "" || len(c.signatures) == 0:
		return "", fmt.Errorf("%w: it needs %s", ErrUnsigned, c.needs)
	case timed && now.Sub(time.Unix(seconds, 0)).Abs() > Tolerance:
		return "", fmt.Errorf("%w: its time, in seconds since 1970, is more than %v from the node's", ErrUnsigned, Tolerance)
	}
	if slices.ContainsFunc(keys, func(k key) bool { return k.accepts(c, body) }) {
		return c.id, nil
	}
	return "", fmt.Errorf("%w: the secrets differ, or the body was changed on its way", ErrUnsigned)
}

func (k key) accepts(c proof, body []byte) bool {
	if k.public != nil {
		return k.verifyV1a(c, body)
	}
	want := []byte(c.sign(k.shared))
	return slices.ContainsFunc(c.signatures, func(s string) bool { return hmac.Equal([]byte(s), want) })
}

// proof holds the id, timestamp and signatures that a webhook request presents, before they are verified.
type proof struct {
	id, timestamp, needs string
	signatures           []string
	sign                 func(key []byte) string
}

func standardProof(h http.Header, body []byte) proof {
	get := func(name string) string { return cmp.Or(h.Get("webhook-"+name), h.Get("svix-"+name)) } // Svix senders use the prefix "svix-"
	id, timestamp := get("id"), get("timestamp")
	return proof{
		id, timestamp, "the headers webhook-id, webhook-timestamp and webhook-signature", strings.Fields(get("signature")),
		func(key []byte) string { return credential.WebhookSignature(key, id, timestamp, body) },
	}
}

func stripeProof(h http.Header, body []byte) proof {
	var event struct{ ID string }
	_ = json.Unmarshal(body, &event) // invalid JSON leaves the id empty
	c := proof{id: event.ID, needs: `the header Stripe-Signature, and an "id" in the body`, signatures: strings.Split(h.Get("Stripe-Signature"), ",")}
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

// plainProof extracts the id and signature of a request whose sender signs only the body. The signature is an
// HMAC in hex or base64, and may have the algorithm as a prefix, such as "sha256=".
func (v *Verifier) plainProof(h http.Header, body []byte) proof {
	c := proof{id: h.Get(v.IDHeader), needs: "the headers " + v.Header + " and " + v.IDHeader}
	if v.IDHeader == "" {
		c.id, c.needs = fmt.Sprintf("%.16x", sha256.Sum256(body)), "the header "+v.Header
	}
	text := strings.TrimPrefix(h.Get(v.Header), cmp.Or(v.Algorithm, "sha256")+"=")
	for _, decode := range []func(string) ([]byte, error){hex.DecodeString, base64.StdEncoding.DecodeString} {
		if signature, err := decode(text); err == nil && text != "" {
			c.signatures = append(c.signatures, string(signature))
		}
	}
	c.sign = func(key []byte) string {
		mac := hmac.New(sha256.New, key)
		if v.Algorithm == "sha512" {
			mac = hmac.New(sha512.New, key)
		}
		mac.Write(body)
		return string(mac.Sum(nil))
	}
	return c
}
