package secured

import (
	"crypto/sha256"
	"encoding/json/jsontext"
	"fmt"
	"strings"

	"writ/internal/api/auth"
)

// Hashed returns a token table with the hashes in place of the tokens, and in the same order. A test can then use short
// tokens that name their roles. It panics unless the table is a JSON object.
func Hashed(table string) []byte {
	dec := jsontext.NewDecoder(strings.NewReader(table))
	var entries []string
	_, err := dec.ReadToken()
	for err == nil && dec.PeekKind() == '"' {
		token, _ := dec.ReadToken() // ReadValue then fails too
		name := token.String()
		if !strings.HasPrefix(name, auth.HashPrefix) {
			name = fmt.Sprintf("%s%x", auth.HashPrefix, sha256.Sum256([]byte(name)))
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
