package textutil

import "strings"

// Truncate returns at most the first n bytes of text as valid UTF-8. Invalid bytes become "?", and a
// character that does not fit whole is dropped.
func Truncate(text string, n int) string {
	text = strings.ToValidUTF8(text, "?")
	if len(text) <= n {
		return text
	}
	return strings.ToValidUTF8(text[:n], "")
}
