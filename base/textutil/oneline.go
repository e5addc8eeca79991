package textutil

import (
	"strconv"
	"strings"
	"unicode/utf8"
)

// OneLine escapes unprintable characters as Go does. Use it for user-supplied text, which could otherwise
// break a table's layout or control the terminal.
func OneLine(text string) string {
	if strings.IndexFunc(text, unprinted) < 0 && utf8.ValidString(text) {
		return text
	}
	var b strings.Builder
	for _, r := range text {
		if unprinted(r) {
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}

// unprinted reports whether OneLine escapes r. The no-break space is not escaped, because it is used to
// control line wrapping.
func unprinted(r rune) bool { return !strconv.IsPrint(r) && r != '\u00a0' }
