package membership

import (
	"bytes"
	"errors"
	"slices"
)

// UseKeys replaces the encryption keys ([Config.Keys]) while gossip runs. It cannot change whether unencrypted
// gossip is sent or accepted.
func (g *Gossip) UseKeys(keys [][]byte) error {
	keys = slices.DeleteFunc(slices.Clone(keys), isPlain)
	if len(keys) == 0 {
		return nil
	}
	errs := []error{g.keyring.AddKey(keys[0]), g.keyring.UseKey(keys[0])}
	unwanted := func(key []byte) bool {
		return !slices.ContainsFunc(keys, func(k []byte) bool { return bytes.Equal(k, key) })
	}
	// Remove keys only from the end of the keyring. Removing any other key would make memberlist shift a
	// slice that other goroutines are reading.
	for held := g.keyring.GetKeys(); slices.ContainsFunc(held, unwanted); held = held[:len(held)-1] {
		errs = append(errs, g.keyring.RemoveKey(held[len(held)-1]))
	}
	for _, key := range keys {
		errs = append(errs, g.keyring.AddKey(key))
	}
	return errors.Join(errs...)
}

func isPlain(key []byte) bool { return len(key) == 0 }
