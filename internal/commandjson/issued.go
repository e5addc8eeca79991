package commandjson

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// IssuedAt reads the time of a first attempt. One that says nothing, as programs
// write it for "none", would switch off what protects a late retry.
func IssuedAt(text string) (time.Time, error) {
	const otherwise = "give the time of the first attempt, or leave it out"
	withT := strings.Replace(text, " ", "T", 1) // as databases and Python print it
	at, err := time.Parse(time.RFC3339Nano, withT)
	if err != nil {
		at, err = time.Parse("2006-01-02T15:04:05Z0700", withT)
	}
	switch {
	case text == "":
		return time.Time{}, errors.New("it is empty: " + otherwise)
	case err != nil:
		return time.Time{}, fmt.Errorf("%q is no time with its zone: write it as 2026-01-05T10:00:00Z or 2026-01-05T11:00:00+01:00", text)
	case at.Unix() <= 0:
		return time.Time{}, fmt.Errorf("%s is no time at which a command was sent: %s", text, otherwise)
	}
	return at, nil
}
