package cli

import (
	"time"

	"writ/internal/commandjson"
)

// issuedAt is when a command was first sent, as a person has written it. Zero: it was
// not said.
type issuedAt time.Time

// UnmarshalText implements encoding.TextUnmarshaler.
func (t *issuedAt) UnmarshalText(text []byte) error {
	at, err := commandjson.IssuedAt(string(text))
	*t = issuedAt(at)
	return err
}
