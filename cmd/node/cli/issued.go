package cli

import (
	"time"

	"writ/base/commandjson"
)

// issuedAt is the value of --issued-at: the time at which a command was first sent. It is zero if the flag is
// not given.
type issuedAt time.Time

// UnmarshalText implements encoding.TextUnmarshaler.
func (t *issuedAt) UnmarshalText(text []byte) error {
	at, err := commandjson.IssuedAt(string(text))
	*t = issuedAt(at)
	return err
}
