package catalogjson

import (
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/anypb"

	writv1 "writ/proto/writ/v1"
)

// Entry is an entry of a table.
type Entry struct {
	// Key is written as by [KeyText].
	Key   string  `json:"key"`
	Value Message `json:"value"`
}

// Message is the JSON of a message other than the kind's state.
type Message any

// EntriesOf takes the values from its caller, who knows the types.
func EntriesOf(res *writv1.ShowResponse, value func(*anypb.Any) any) []Entry {
	return each(res.GetEntries(), func(e *writv1.ShowResponse_Entry) Entry { return Entry{KeyText(e.GetKey()), value(e.GetValue())} })
}

// KeyText is a table's key as it is, or in quotation marks with Go's escapes if it is not plain text.
func KeyText(key []byte) string {
	text := string(key)
	if text == "" || !utf8.Valid(key) || text[0] == '"' || text != strings.TrimSpace(text) || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return strconv.Quote(text)
	}
	return text
}

// ParseKey reverses KeyText.
func ParseKey(text string) []byte {
	if key, err := strconv.Unquote(text); err == nil && text[0] == '"' {
		return []byte(key)
	}
	return []byte(text)
}
