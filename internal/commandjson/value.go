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

	"writ/internal/util/userjson"
)

// Value is a JSON value as it was written: numbers keep their digits, and objects
// the order of their names.
type Value struct {
	// Of an object or a list: names and members, and members alone.
	Names   []string
	Members []Value
	// Raw is the JSON of the value.
	Raw []byte
	// Text is what a text says, or how a number is written.
	Text string
	Sort Sort
}

// Sort is the type of a value.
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

// Get is the member of an object, nil if there is none.
func (v *Value) Get(name string) *Value {
	for i, n := range v.Names {
		if n == name {
			return &v.Members[i]
		}
	}
	return nil
}

// Parse reads one object. encoding/json alone would take the last of two equal
// names and repair text that is not UTF-8: then two keys could become one.
func Parse(text []byte) (*Value, error) {
	v, err := ParseAny(text)
	if err == nil && v.Sort != Object {
		err = errors.New("it is no JSON object: it must begin with { and end with }")
	}
	return v, err
}

// ParseAny is Parse for a value of any type.
func ParseAny(text []byte) (*Value, error) {
	if !utf8.Valid(text) {
		return nil, errors.New("it is not UTF-8, so that letters would get lost: save the file as UTF-8")
	}
	var whole json.RawMessage
	if err := json.Unmarshal(text, &whole); err != nil {
		return nil, explainJSON(text, err)
	}
	if surrogate.Match(text) && protojson.Unmarshal(text, new(structpb.Value)) != nil {
		return nil, errors.New(`it has half a character, \ud800 to \udfff: write the character itself`)
	}
	tokens := json.NewDecoder(bytes.NewReader(text))
	tokens.UseNumber()
	v, err := readJSON(text, tokens, 0)
	return &v, err
}

// Embedded is the object whose JSON a text holds, as some serializers write a payload. Any
// other value is returned as it is.
func (v *Value) Embedded() *Value {
	if v.Sort == Text {
		if inner, err := Parse([]byte(v.Text)); err == nil {
			return inner
		}
	}
	return v
}

// Body is Parse for all of a request or a record, which may come from a file: with a byte
// order mark, as UTF-8 or UTF-16.
func Body(body []byte) (*Value, error) {
	text, marked := bytes.CutPrefix(body, []byte("\ufeff"))
	if !marked && !utf8.Valid(body) {
		// The decoder fixes what is broken; Parse refuses that as it came.
		if decoded, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), body); err == nil && !bytes.ContainsRune(decoded, utf8.RuneError) {
			text = decoded
		}
	}
	if len(bytes.TrimSpace(text)) == 0 {
		return nil, errors.New("it is empty: it must be a JSON object, {…}")
	}
	return Parse(text)
}

// Cost is about how much memory it takes to parse a text, bytes. For many small values
// that is a multiple of its size.
func Cost(text []byte) int {
	const value = 128
	return 3*len(text) + value*(bytes.Count(text, []byte(","))+bytes.Count(text, []byte("["))+bytes.Count(text, []byte("{")))
}

// depthMax bounds the work for messages within messages: each Any is read again by
// all that hold it.
const depthMax = 100

var surrogate = regexp.MustCompile(`\\u[dD][89a-fA-F]`)

// readJSON reads the next value of a text that is known to be JSON.
func readJSON(text []byte, tokens *json.Decoder, depth int) (v Value, err error) {
	if depth > depthMax {
		return v, fmt.Errorf("it is nested too deeply: at most %d levels are read", depthMax)
	}
	from := tokens.InputOffset()
	defer func() { v.Raw = bytes.TrimLeft(text[from:tokens.InputOffset()], ",: \t\r\n") }()
	token, err := tokens.Token()
	if err != nil {
		return v, err
	}
	switch token := token.(type) {
	case bool:
		return Value{Sort: Bool}, nil
	case json.Number:
		return Value{Sort: Number, Text: token.String()}, nil
	case string:
		return Value{Sort: Text, Text: token}, nil
	case json.Delim:
		v.Sort = List
		if token == '{' {
			v.Sort = Object
		}
	default:
		return v, nil
	}
	seen := map[string]bool{}
	for tokens.More() {
		if v.Sort == Object {
			name, err := readJSON(text, tokens, depth+1)
			if err != nil {
				return v, err
			}
			if seen[name.Text] {
				return v, fmt.Errorf("%q stands there twice", name.Text)
			}
			seen[name.Text] = true
			v.Names = append(v.Names, name.Text)
		}
		member, err := readJSON(text, tokens, depth+1)
		if err != nil {
			return v, err
		}
		v.Members = append(v.Members, member)
	}
	_, err = tokens.Token() // the end of the object or list
	return v, err
}

// explainJSON says what to fix in a text that is not JSON.
func explainJSON(text []byte, err error) error {
	what, at := userjson.Explain(text, err)
	if at < 0 {
		return errors.New(what)
	}
	return fmt.Errorf("%s, near %s", what, snippet(text, at))
}

// snippet is what stands around a place.
func snippet(text []byte, at int) string {
	const around = 24
	return userjson.OneLine(strings.ToValidUTF8(string(text[max(0, at-around):min(len(text), at+around)]), ""))
}
