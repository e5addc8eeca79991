package commandjson

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"slices"
	"strings"

	"writ/base/textutil"
)

// Value is a JSON value as it was written. Numbers keep their digits, and objects keep the order of their
// names.
type Value struct {
	// For an object, Names holds the members' names and Members their values. For a list, Members holds the
	// elements.
	Names   []string
	Members []Value
	// Raw is the JSON of the value.
	Raw []byte
	// Text is the content of a string, or the digits of a number.
	Text string
	Sort Sort
	// closed is set if the value may have members that have not been parsed.
	closed bool
}

// Sort is the JSON type of a value.
type Sort byte

// The types of JSON.
const (
	Null Sort = iota
	Bool
	Number
	Text
	List
	Object
)

// Get returns the named member of an object, or nil.
func (v *Value) Get(name string) *Value {
	for i, n := range v.Names {
		if n == name {
			return &v.Members[i]
		}
	}
	return nil
}

// Parse parses one object. Unlike encoding/json, it refuses duplicate names and invalid UTF-8, because
// repairing them could turn two different keys into one.
func Parse(text []byte) (*Value, error) {
	v, err := ParseAny(text)
	if err == nil && v.Sort != Object {
		err = errors.New("it is not a JSON object: it must begin with { and end with }")
	}
	return v, err
}

// ParseAny is Parse for a value of any type.
func ParseAny(text []byte) (*Value, error) {
	return parse(text, false)
}

// Embedded parses v if it is a string that contains a JSON object, and returns that object. Some serializers
// write a payload in this way. Embedded returns any other value unchanged.
func (v *Value) Embedded() *Value {
	if v.Sort == Text {
		if inner, err := Parse([]byte(v.Text)); err == nil {
			return inner
		}
	}
	return v
}

// Body is like Parse for the body of a request or a record. It also accepts a byte order mark and UTF-16,
// because the body may come from a file.
func Body(body []byte) (*Value, error) {
	text, err := textutil.UTF8(body)
	if err != nil {
		return nil, err
	}
	if len(bytes.TrimSpace(text)) == 0 {
		return nil, errors.New("it is empty: it must be a JSON object, {…}")
	}
	return Parse(text)
}

// Cost estimates the memory, in bytes, that parsing a JSON text needs. A text with many small values needs
// many times its own size.
func Cost(text []byte) int { return cost(text, Values(text)) }

// EmbeddedCost is like [Cost], and also covers the strings that [Value.Embedded] may parse.
func EmbeddedCost(text []byte) int { return cost(text, values(text, true)) }

func cost(text []byte, values int) int {
	const value = 128
	return 3*len(text) + value*values
}

// Costs returns the [Cost] of a text, and the estimated memory of the message that it is decoded into.
func Costs(text []byte) (parsed int, decoded int64) {
	const value = 256
	n := Values(text)
	return cost(text, n), value * int64(n)
}

// Values returns an upper bound on the number of values within a JSON text, without parsing it. Commas and
// brackets in a string do not count.
func Values(text []byte) int { return values(text, false) }

func values(text []byte, embedded bool) (n int) {
	if bytes.HasPrefix(text, []byte("\xff\xfe")) || bytes.HasPrefix(text, []byte("\xfe\xff")) {
		text, _ = textutil.UTF8(text) // what cannot be converted is not parsed either
	}
	for i, quoted, counts := 0, false, true; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			quoted = !quoted
			counts = !quoted || embedded && mayBeObject(text[i+1:])
		case quoted && c == '\\':
			i++
			if counts && i < len(text) && text[i] == 'u' { // it may stand for a comma
				n++
			}
		case counts && (c == ',' || c == '[' || c == '{'):
			n++
		}
	}
	return n
}

// mayBeObject reports whether the content of a string, with its escapes, may begin a JSON object.
func mayBeObject(content []byte) bool {
	for i := 0; i < len(content); i++ {
		switch rest := content[i:]; {
		case rest[0] == ' ':
		case len(rest) > 1 && rest[0] == '\\' && strings.IndexByte("nrt", rest[1]) >= 0:
			i++
		default:
			return rest[0] == '{' || bytes.HasPrefix(rest, []byte(`\u00`))
		}
	}
	return false
}

// maxDepth limits the nesting of values. It bounds the work for nested Any messages, which are parsed again
// at every level.
const maxDepth = 100

// open parses the members of a closed value, and leaves those closed. The returned function drops
// them again. A walk through a long text thus holds only the members along its path.
func (v *Value) open() (done func()) {
	if !v.closed {
		return func() {}
	}
	if opened, err := parse(v.Raw, true); err == nil {
		*v = *opened
	}
	return func() { v.Names, v.Members, v.closed = nil, nil, true }
}

// parse reads a text. If shallow is set, the lists and objects within it stay closed.
func parse(text []byte, shallow bool) (*Value, error) {
	r := reader{jsontext.NewDecoder(bytes.NewBuffer(text)), text, shallow}
	v, err := r.value(0)
	if err == nil && len(bytes.Trim(text[r.InputOffset():], " \t\r\n")) > 0 {
		err = &jsontext.SyntacticError{Err: errors.New("something follows its end"), ByteOffset: r.InputOffset()}
	}
	if err != nil && !errors.Is(err, errTooDeep) {
		fault, at := textutil.JSONFault(err)
		err = fmt.Errorf("%s, near %s", fault, snippet(text, at))
	}
	return &v, err
}

var errTooDeep = fmt.Errorf("it is nested too deeply: at most %d levels are read", maxDepth)

type reader struct {
	*jsontext.Decoder
	text    []byte
	shallow bool
}

// value reads the next value, which is expected to have a number of members.
func (r reader) value(expected int) (v Value, err error) {
	if r.StackDepth() > maxDepth {
		return v, errTooDeep
	}
	if kind := r.PeekKind(); (kind == '{' || kind == '[') && (!r.shallow || r.StackDepth() == 0) {
		return r.members(kind, expected)
	}
	raw, err := r.ReadValue()
	if err != nil {
		return v, err
	}
	v.Raw = r.text[int(r.InputOffset())-len(raw) : r.InputOffset()]
	switch kind := raw.Kind(); {
	case kind == '"':
		var buffer [64]byte
		text, err := jsontext.AppendUnquote(buffer[:0], raw)
		v.Sort, v.Text = Text, string(text)
		return v, err
	case kind == '0':
		v.Sort, v.Text = Number, string(raw)
	case kind == '{' || kind == '[':
		v.closed = true
	case kind != 'n':
		v.Sort = Bool
	}
	return v, nil
}

// members reads an object or a list.
func (r reader) members(opening jsontext.Kind, expected int) (Value, error) {
	v := Value{Sort: List}
	if opening == '{' {
		v.Sort = Object
	}
	_, err := r.ReadToken()
	start := r.InputOffset() - 1
	for alike := 0; err == nil && r.PeekKind() != '}' && r.PeekKind() != ']'; {
		var member Value
		if member, err = r.value(alike); err == nil && v.Sort == Object {
			v.Names = append(slices.Grow(v.Names, expected), member.Text)
			member, err = r.value(alike)
		}
		v.Members = append(slices.Grow(v.Members, expected), member)
		expected, alike = 0, min(len(member.Names), 8) // the objects in a list tend to have the same fields
	}
	if err == nil {
		_, err = r.ReadToken()
		v.Raw = r.text[start:r.InputOffset()]
	}
	return v, err
}

// snippet returns the text around an offset.
func snippet(text []byte, at int) string {
	const around = 24
	return textutil.OneLine(strings.ToValidUTF8(string(text[max(0, at-around):min(len(text), at+around)]), ""))
}
