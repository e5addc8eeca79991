package oidc

import (
	"crypto/rsa"
	"errors"
	"fmt"
	"slices"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/json"
)

const (
	minRSABits = 2048
	// maxTrials limits the keys that are tried for one token, which may name none.
	maxTrials = 8
)

var (
	// ErrUnknownKey means that the issuer does not publish the key that a token names.
	ErrUnknownKey = errors.New("the issuer does not publish its key")
	// ErrKeyPending means that a token names a key that the node lacks, but that the issuer may have added since the
	// last successful fetch.
	ErrKeyPending = errors.New("this node has not yet fetched the key that signed the token")

	errSignature = errors.New("its signature does not match the issuer's key")
)

// publicKeys are the keys of one issuer that can check signatures.
type publicKeys []jose.JSONWebKey

// parseKeys reads a JSON Web Key Set. As RFC 7517 asks, it skips the keys that it cannot use.
func parseKeys(document []byte) (keys publicKeys, err error) {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if json.Unmarshal(document, &set) != nil || set.Keys == nil {
		return nil, errors.New(`the document at "jwks_uri" is not a JSON Web Key Set`)
	}
	for _, text := range set.Keys {
		if key, usable := parseKey(text); usable {
			keys = append(keys, key)
		}
	}
	return keys, nil
}

func parseKey(text []byte) (key jose.JSONWebKey, usable bool) {
	var purpose struct {
		Operations []string `json:"key_ops"`
	}
	if key.UnmarshalJSON(text) != nil || json.Unmarshal(text, &purpose) != nil || !key.Valid() || !key.IsPublic() {
		return key, false
	}
	if public, ok := key.Key.(*rsa.PublicKey); ok && public.N.BitLen() < minRSABits {
		return key, false
	}
	return key, (key.Use == "" || key.Use == "sig") && (purpose.Operations == nil || slices.Contains(purpose.Operations, "verify"))
}

// verify checks a token's signature. It ignores any key or address in the token's header.
func (keys publicKeys) verify(t *Token) error {
	header, trials := t.signed.Signatures[0].Header, 0
	for _, key := range keys {
		if header.KeyID != "" && header.KeyID != key.KeyID {
			continue
		}
		trials++
		if trials > maxTrials {
			return errors.New(`its header must name one of the issuer's keys as "kid"`)
		}
		if key.Algorithm != "" && key.Algorithm != header.Algorithm {
			continue
		}
		if _, err := t.signed.Verify(key.Key); err == nil {
			return nil
		}
	}
	if trials == 0 {
		return fmt.Errorf("%w %.64q, or that key is too weak or not for signatures", ErrUnknownKey, header.KeyID)
	}
	return errSignature
}

func (keys publicKeys) ids() (ids []string) {
	for _, key := range keys {
		ids = append(ids, fmt.Sprintf("%.64s", key.KeyID))
	}
	slices.Sort(ids)
	return ids
}
