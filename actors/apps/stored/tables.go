package stored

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
	// Key is the entry's key, formatted by [KeyText].
	Key   string  `json:"key"`
	Value Message `json:"value"`
}

// Message holds the value of a table entry: a protobuf message that the caller has converted to a form that
// encoding/json can encode.
type Message any

// EntriesOf converts the table entries of a ShowResponse to their JSON form. The function "value" converts
// each entry's value, because only the caller knows the message types.
func EntriesOf(res *writv1.ShowResponse, value func(*anypb.Any) any) []Entry {
	return each(res.GetEntries(), func(e *writv1.ShowResponse_Entry) Entry { return Entry{KeyText(e.GetKey()), value(e.GetValue())} })
}

// KeyText formats a table's key. Plain text is unchanged; any other key is quoted with Go's escapes.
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
