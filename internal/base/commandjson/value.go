package commandjson

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/structpb"

	"writ/internal/base/util/userjson"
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
	if !utf8.Valid(text) {
		return nil, errors.New("it is not UTF-8, so characters would be lost: save the file as UTF-8")
	}
	if !json.Valid(text) {
		return nil, explainJSON(text, json.Unmarshal(text, new(json.RawMessage)))
	}
	if bytes.Contains(text, []byte(`\u`)) && surrogate.Match(text) && protojson.Unmarshal(text, new(structpb.Value)) != nil {
		return nil, errors.New(`it has half a character, \ud800 to \udfff: write the character itself`)
	}
	rest := scanner(text)
	v, err := rest.value(0)
	return &v, err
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
	text, marked := bytes.CutPrefix(body, []byte("\ufeff"))
	if !marked && !utf8.Valid(body) {
		// The decoder replaces invalid characters with U+FFFD. If the result contains one, keep the original
		// bytes, so that Parse refuses them.
		if decoded, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), body); err == nil && !bytes.ContainsRune(decoded, utf8.RuneError) {
			text = decoded
		}
	}
	if len(bytes.TrimSpace(text)) == 0 {
		return nil, errors.New("it is empty: it must be a JSON object, {…}")
	}
	return Parse(text)
}

// Cost estimates the memory, in bytes, that parsing a JSON text needs. A text with many small values needs
// many times its own size.
func Cost(text []byte) int {
	const value = 128
	return 3*len(text) + value*Values(text)
}

// Values returns an upper bound on the number of values within a JSON text, without parsing it.
func Values(text []byte) int {
	return bytes.Count(text, []byte(",")) + bytes.Count(text, []byte("[")) + bytes.Count(text, []byte("{"))
}

// maxDepth limits the nesting of values. It bounds the work for nested Any messages, which are parsed again
// at every level.
const maxDepth = 100

var surrogate = regexp.MustCompile(`\\u[dD][89a-fA-F]`)

// scanner is the rest of a text that is known to be JSON. It costs a fraction of json.Decoder's tokens.
type scanner []byte

// peek skips white space and separators, and returns the first byte of the next token.
func (s *scanner) peek() byte {
	for c := (*s)[0]; c <= ' ' || c == ',' || c == ':'; c = (*s)[0] {
		*s = (*s)[1:]
	}
	return (*s)[0]
}

func (s *scanner) take(n int) (token []byte) {
	token, *s = (*s)[:n], (*s)[n:]
	return token
}

// value reads the next value.
func (s *scanner) value(depth int) (v Value, err error) {
	if depth > maxDepth {
		return v, fmt.Errorf("it is nested too deeply: at most %d levels are read", maxDepth)
	}
	first := s.peek()
	from := *s
	switch first {
	case '{':
		v, err = s.members(Object, depth)
	case '[':
		v, err = s.members(List, depth)
	case '"':
		v.Sort = Text
		v.Text, err = s.text()
	case 't', 'f':
		v.Sort = Bool
		s.literal()
	case 'n':
		s.literal()
	default:
		v.Sort, v.Text = Number, string(s.literal())
	}
	v.Raw = from[:len(from)-len(*s)]
	return v, err
}

func (s *scanner) literal() []byte {
	if end := bytes.IndexAny(*s, ",]} \t\r\n"); end >= 0 {
		return s.take(end)
	}
	return s.take(len(*s))
}

func (s *scanner) text() (string, error) {
	end, escaped := 1, false
	for ; (*s)[end] != '"'; end++ {
		if (*s)[end] == '\\' {
			end, escaped = end+1, true
		}
	}
	quoted := s.take(end + 1)
	if !escaped {
		return string(quoted[1:end]), nil
	}
	var text string
	err := json.Unmarshal(quoted, &text)
	return text, err
}

// members reads an object or a list.
func (s *scanner) members(sort Sort, depth int) (Value, error) {
	v, seen := Value{Sort: sort}, map[string]bool{}
	s.take(1)
	for s.peek() != '}' && s.peek() != ']' {
		if sort == Object {
			name, err := s.value(depth + 1)
			if err != nil {
				return v, err
			}
			if seen[name.Text] {
				return v, fmt.Errorf("%q appears twice", name.Text)
			}
			seen[name.Text] = true
			v.Names = append(v.Names, name.Text)
		}
		member, err := s.value(depth + 1)
		if err != nil {
			return v, err
		}
		v.Members = append(v.Members, member)
	}
	s.take(1)
	return v, nil
}

// explainJSON returns an error that says what to fix in a text that is not valid JSON.
func explainJSON(text []byte, err error) error {
	what, at := userjson.Explain(text, err)
	if at < 0 {
		return errors.New(what)
	}
	return fmt.Errorf("%s, near %s", what, snippet(text, at))
}

// snippet returns the text around an offset.
func snippet(text []byte, at int) string {
	const around = 24
	return userjson.OneLine(strings.ToValidUTF8(string(text[max(0, at-around):min(len(text), at+around)]), ""))
}
