package credential

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"strings"
)

// WebhookKey returns the signing key in a Standard Webhooks secret, which is base64, usually with the prefix
// "whsec_".
func WebhookKey(secret string) ([]byte, error) {
	text := strings.TrimPrefix(strings.TrimSpace(secret), "whsec_")
	key, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(text, "="))
	if err != nil || len(key) < 16 {
		return nil, errors.New(`a signing secret is at least 16 bytes in base64, with or without "whsec_" in front: make one with "openssl rand -base64 32"`)
	}
	return key, nil
}

// WebhookSignature returns one signature for the header webhook-signature, in the form "v1,…". Pass the values of the
// headers webhook-id and webhook-timestamp as id and timestamp.
func WebhookSignature(key []byte, id, timestamp string, body []byte) string {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(id + "." + timestamp + "."))
	mac.Write(body)
	return "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
}
