package userjson

import (
	"strconv"
	"strings"
	"unicode/utf8"
)

// OneLine escapes, as Go does, what is not printed: names and reasons are anybody's
// text, which could end its cell or its line, or give orders to a terminal.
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

// The no-break space is of use in texts that are wrapped.
func unprinted(r rune) bool { return !strconv.IsPrint(r) && r != '\u00a0' }
