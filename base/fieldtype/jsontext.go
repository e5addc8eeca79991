package fieldtype

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// These are the limits of one JSON value. The libraries have the same.
const (
	maxJSONBytes = 4 << 20
	maxJSONDepth = 64
)

var (
	errNotJSON       = errors.New("must be JSON")
	errLargeJSON     = fmt.Errorf("must have at most %d bytes of JSON", maxJSONBytes)
	errDeepJSON      = fmt.Errorf("must be nested at most %d deep", maxJSONDepth)
	errHalfCharacter = errors.New(`must not have half a character, \ud800 to \udfff`)
	errRepeatedKey   = errors.New("must not have a key twice in one object")
)

// CanonicalJSON returns the same text for all JSON texts that differ only in white space, escapes and the order of keys.
// Numbers keep their digits. Fingerprints are computed from the result, so it must never change.
//
// It returns an error that begins with "must" for a text that a JSON field cannot hold.
func CanonicalJSON(text string) ([]byte, error) {
	if len(text) > maxJSONBytes {
		return nil, errLargeJSON
	}
	var compact bytes.Buffer
	if !utf8.ValidString(text) || json.Compact(&compact, []byte(text)) != nil {
		return nil, errNotJSON
	}
	c := canonicalizer{rest: compact.Bytes(), out: make([]byte, 0, compact.Len())}
	err := c.value(0)
	return c.out, err
}

// canonicalizer copies valid, compact JSON. It builds no tree, which would need many times the size of the text.
type canonicalizer struct{ rest, out, scratch []byte }

// member locates a key and its value in the output.
type member struct{ start, colon, end int }

func (c *canonicalizer) copy(n int) {
	c.out, c.rest = append(c.out, c.rest[:n]...), c.rest[n:]
}

func (c *canonicalizer) value(depth int) error {
	switch c.rest[0] {
	case '"':
		return c.text()
	case '[', '{':
		return c.container(depth + 1)
	}
	end := bytes.IndexAny(c.rest, ",]}")
	if end < 0 {
		end = len(c.rest)
	}
	c.copy(end)
	return nil
}

func (c *canonicalizer) container(depth int) error {
	if depth > maxJSONDepth {
		return errDeepJSON
	}
	var members []member
	c.copy(1)
	for c.rest[0] != ']' && c.rest[0] != '}' {
		start := len(c.out)
		if err := c.value(depth); err != nil {
			return err
		}
		if colon := len(c.out); c.rest[0] == ':' {
			c.copy(1)
			if err := c.value(depth); err != nil {
				return err
			}
			members = append(members, member{start, colon, len(c.out)})
		}
		if c.rest[0] == ',' {
			c.copy(1)
		}
	}
	c.copy(1)
	return c.sort(members)
}

// sort orders the members of an object within the output.
func (c *canonicalizer) sort(members []member) error {
	if len(members) < 2 {
		return nil
	}
	start := members[0].start
	compare := func(a, b member) int { return bytes.Compare(c.out[a.start:a.colon], c.out[b.start:b.colon]) }
	slices.SortFunc(members, compare)
	c.scratch = c.scratch[:0]
	for i, m := range members {
		if i > 0 && compare(members[i-1], m) == 0 {
			return errRepeatedKey
		}
		c.scratch = append(append(c.scratch, ','), c.out[m.start:m.end]...)
	}
	copy(c.out[start:], c.scratch[1:])
	return nil
}

// text copies a string, and escapes only the characters that JSON does not allow in it.
func (c *canonicalizer) text() error {
	const named, letters = "\"\\\b\f\n\r\t", `"\bfnrt`
	c.copy(1)
	for c.rest[0] != '"' {
		if c.rest[0] != '\\' {
			c.copy(bytes.IndexAny(c.rest, `"\`))
			continue
		}
		if c.rest[1] == '/' {
			c.rest = c.rest[1:]
			continue
		}
		if c.rest[1] != 'u' {
			c.copy(2)
			continue
		}
		r := c.codeUnit()
		if utf16.IsSurrogate(r) {
			r = utf16.DecodeRune(r, c.codeUnit())
			if r == utf8.RuneError {
				return errHalfCharacter
			}
		}
		switch at := strings.IndexRune(named, r); {
		case at >= 0:
			c.out = append(c.out, '\\', letters[at])
		case r < ' ':
			c.out = fmt.Appendf(c.out, `\u%04x`, r)
		default:
			c.out = utf8.AppendRune(c.out, r)
		}
	}
	c.copy(1)
	return nil
}

// codeUnit reads an escape such as \u00e9. It returns 0 if none follows.
func (c *canonicalizer) codeUnit() rune {
	digits, found := bytes.CutPrefix(c.rest, []byte(`\u`))
	if !found {
		return 0
	}
	unit, _ := strconv.ParseUint(string(digits[:4]), 16, 16) // the text is valid
	c.rest = digits[4:]
	return rune(unit)
}
