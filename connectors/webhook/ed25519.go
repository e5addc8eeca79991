package webhook

import (
	"crypto/ed25519"
	"encoding/base64"
	"errors"
	"strings"

	"writ/base/credential"
)

// These prefixes mark the keys and signatures of the asymmetric scheme of Standard Webhooks.
const (
	publicPrefix  = "whpk_"
	privatePrefix = "whsk_"
	v1a           = "v1a,"
)

// maxV1a is the maximum number of ed25519 ("v1a") signatures that are verified for one request. Anyone can
// send any number of them, and verifying each one hashes the whole body.
const maxV1a = 4

// key is either an HMAC key or an ed25519 key. A public key is never used as an HMAC key, because anyone
// could then forge signatures.
type key struct {
	shared  []byte
	public  ed25519.PublicKey
	private ed25519.PrivateKey // set only if the secret is a private key, which can also sign
}

// standardKey reads a secret of Standard Webhooks.
func standardKey(secret string) (k key, err error) {
	secret = strings.TrimSpace(secret)
	public := strings.HasPrefix(secret, publicPrefix)
	if !public && !strings.HasPrefix(secret, privatePrefix) {
		k.shared, err = credential.WebhookKey(secret)
		return k, err
	}
	raw, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(secret[len(publicPrefix):], "="))
	switch {
	case err == nil && public && len(raw) == ed25519.PublicKeySize:
		return key{public: raw}, nil
	case err == nil && !public && (len(raw) == ed25519.SeedSize || len(raw) == ed25519.PrivateKeySize):
		private := ed25519.NewKeyFromSeed(raw[:ed25519.SeedSize])
		return key{public: private.Public().(ed25519.PublicKey), private: private}, nil
	}
	return k, errors.New(`an ed25519 key is "whpk_" and 32 bytes in base64, or "whsk_" and 32 or 64 bytes`)
}

func signedContent(id, timestamp string, body []byte) []byte {
	return append([]byte(id+"."+timestamp+"."), body...)
}

func (k key) verifyV1a(c proof, body []byte) bool {
	content, tried := signedContent(c.id, c.timestamp, body), 0
	for _, text := range c.signatures {
		text, ok := strings.CutPrefix(text, v1a)
		if !ok {
			continue
		}
		if signature, err := base64.StdEncoding.DecodeString(text); err == nil && ed25519.Verify(k.public, content, signature) {
			return true
		}
		tried++
		if tried == maxV1a {
			break
		}
	}
	return false
}
