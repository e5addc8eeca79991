// Package hashed writes token tables for tests.
package hashed

import (
	"crypto/sha256"
	"encoding/json/jsontext"
	"fmt"
	"strings"
)

// prefix is spelled out, as in the manual, so that the test modules need none of the node's libraries.
const prefix = "sha256:"

// Tokens returns a token table with the hashes in place of the tokens, and in the same order. A test can then use short
// tokens that name their roles. It panics unless the table is a JSON object.
func Tokens(table string) []byte {
	dec := jsontext.NewDecoder(strings.NewReader(table))
	var entries []string
	_, err := dec.ReadToken()
	for err == nil && dec.PeekKind() == '"' {
		token, _ := dec.ReadToken() // ReadValue then fails too
		name := token.String()
		if !strings.HasPrefix(name, prefix) {
			name = fmt.Sprintf("%s%x", prefix, sha256.Sum256([]byte(name)))
		}
		var value jsontext.Value
		value, err = dec.ReadValue()
		entries = append(entries, fmt.Sprintf("%q: %s", name, value))
	}
	if err != nil {
		panic(err)
	}
	return []byte("{" + strings.Join(entries, ", ") + "}")
}
