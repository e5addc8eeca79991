package commandjson

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// IssuedAt parses the time at which a command was first sent. It refuses an empty string and a zero time,
// which programs often write to mean "not set". Accepting those would disable the check that refuses a retry
// whose idempotency key may already have been forgotten.
func IssuedAt(text string) (time.Time, error) {
	const otherwise = "give the time of the first attempt, or leave it out"
	// Also accept a space between the date and the time, as databases and Python print it.
	withT := strings.Replace(text, " ", "T", 1)
	at, err := time.Parse(time.RFC3339Nano, withT)
	if err != nil {
		at, err = time.Parse("2006-01-02T15:04:05Z0700", withT)
	}
	switch {
	case text == "":
		return time.Time{}, errors.New("it is empty: " + otherwise)
	case err != nil:
		return time.Time{}, fmt.Errorf("%q is not a time with its zone: write it as 2026-01-05T10:00:00Z or 2026-01-05T11:00:00+01:00", text)
	case at.Unix() <= 0:
		return time.Time{}, fmt.Errorf("%s cannot be the time at which a command was sent: %s", text, otherwise)
	}
	return at, nil
}
