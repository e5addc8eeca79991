package source

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"writ/base/commandjson"
	"writ/connectors"
)

// location says where a value is in a record. The zero value is the whole body.
type location struct {
	text    string
	part    recordPart
	header  string
	pointer commandjson.Pointer
}

type recordPart int

const (
	inBody recordPart = iota
	inHeader
	wholeKey
	inKey
)

// UnmarshalText implements [encoding.TextUnmarshaler].
func (l *location) UnmarshalText(text []byte) error {
	*l = location{text: string(text)}
	pointer, structured := strings.CutPrefix(l.text, "key:")
	switch name, isHeader := strings.CutPrefix(l.text, "header:"); {
	case isHeader && name != "" && strings.TrimSpace(name) == name:
		l.part, l.header = inHeader, name
	case l.text == "key":
		l.part = wholeKey
	case l.text == "key:json":
		l.part = inKey
	case l.pointer.UnmarshalText([]byte(pointer)) != nil, structured && pointer == "":
		return errors.New(`write a JSON pointer into the body, such as "/data/amount", or "header:NAME", "key", "key:/POINTER" or "key:json"`)
	case structured:
		l.part = inKey
	}
	return nil
}

func (l location) String() string { return l.text }

// oneOrMany is a setting that takes a value or a list of them.
type oneOrMany[T any] []T

func (o *oneOrMany[T]) UnmarshalJSON(text []byte) error {
	if !bytes.HasPrefix(text, []byte("[")) {
		*o = make([]T, 1)
		return json.Unmarshal(text, &(*o)[0])
	}
	if err := json.Unmarshal(text, (*[]T)(o)); err != nil || len(*o) > 0 {
		return err
	}
	return errors.New("the list is empty")
}

// message is a source's record together with its parsed body, so that values can be looked up in it.
type message struct {
	connectors.Record
	body    *commandjson.Value
	badBody error
	// webhook is set if the record is a webhook. Its header names are then in lower case.
	// embedded is set if a JSON string that contains a JSON object should be read as that object.
	webhook, embedded bool
	kafka             bool
}

var (
	errTombstone = errors.New(`it is a tombstone, a record with an empty value: ignore its type ("": "ignore" if it has none), or add a route with "tombstone": true`)
	errFramed    = errors.New("it has the prefix of Confluent's Schema Registry, but no JSON follows: Avro and Protobuf are not supported")
)

func (m *message) tombstone() bool { return m.kafka && len(m.Body) == 0 }

// unframe removes the prefix that Confluent's serializers give a Kafka key or value: a zero byte, and a
// schema's id of four bytes. It returns other data unchanged.
func (m *message) unframe(data []byte) ([]byte, error) {
	const prefix = 5
	if !m.kafka || len(data) <= prefix || data[0] != 0 {
		return data, nil
	}
	// Accept no bare number, because the bytes of an Avro number can be the digits of a different one.
	text := bytes.TrimLeft(data[prefix:], " \t\r\n")
	if bytes.IndexAny(text, `{["`) != 0 || !json.Valid(text) {
		return nil, errFramed
	}
	return text, nil
}

func (m *message) parseBody(maxSize int) {
	if len(m.Body) > maxSize {
		m.badBody = fmt.Errorf("it has %d bytes, and the limit is %d", len(m.Body), maxSize)
		return
	}
	if m.tombstone() {
		m.badBody = errTombstone
		return
	}
	text, err := m.unframe(m.Body)
	if err != nil {
		m.badBody = err
		return
	}
	m.body, m.badBody = commandjson.Body(text)
	if m.badBody != nil && m.embedded {
		if v, err := commandjson.ParseAny(text); err == nil && v.Embedded().Sort == commandjson.Object {
			m.body, m.badBody = v.Embedded(), nil
		}
	}
	if given := m.Headers["content-type"]; m.badBody != nil && m.webhook && given != "" && !strings.Contains(given, "json") {
		m.badBody = fmt.Errorf("its content type is %.64q, but the sender must use application/json: %w", given, m.badBody)
	}
}

// find returns the value at a location, or nil if the record has none there.
func (m *message) find(l location) (*commandjson.Value, error) {
	switch l.part {
	case inHeader:
		if m.webhook {
			l.header = strings.ToLower(l.header)
		}
		return textValue(m.Headers[l.header], l)
	case wholeKey:
		return textValue(m.Key, l)
	case inKey:
		return m.findInKey(l)
	case inBody:
	}
	if m.badBody != nil {
		return nil, m.badBody
	}
	return m.body.At(l.pointer, m.embedded), nil
}

// connectStruct matches a Kafka key with one field, such as Struct{id=7}, as Kafka Connect's StringConverter
// writes it. It does not match keys with several fields, which are ambiguous because values are not quoted.
var connectStruct = regexp.MustCompile(`^Struct\{(\w+)=([^,{}]*)\}$`)

func (m *message) findInKey(l location) (*commandjson.Value, error) {
	if field := connectStruct.FindStringSubmatch(m.Key); field != nil {
		if string(l.pointer) != "/"+field[1] {
			return nil, nil
		}
		return textValue(field[2], l)
	}
	text, err := m.unframe([]byte(m.Key))
	if err != nil {
		return nil, fmt.Errorf("its key %.64q is not JSON: %w", m.Key, err)
	}
	key, err := commandjson.ParseAny(text)
	if err != nil {
		return nil, fmt.Errorf("its key %.64q is not JSON, so it has nothing at %s", m.Key, l)
	}
	return key.At(l.pointer, m.embedded), nil
}

func textValue(text string, l location) (*commandjson.Value, error) {
	if text == "" {
		return nil, nil
	}
	if !utf8.ValidString(text) {
		return nil, fmt.Errorf("the value at %s, %.64q, is not UTF-8", l, text)
	}
	raw, err := json.Marshal(text)
	return &commandjson.Value{Sort: commandjson.Text, Text: text, Raw: raw}, err
}

func errNothingAt(l location) error { return fmt.Errorf("it has nothing at %s", l) }

// name returns the text at location l, for use as an entity's id or as part of an idempotency key. The
// parameter "what" names that use in error messages.
func (m *message) name(l location, what string) (string, error) {
	v, err := m.find(l)
	switch {
	case err != nil:
		return "", err
	case v == nil || v.Sort == commandjson.Null:
		return "", fmt.Errorf("its %s is missing: %w", what, errNothingAt(l))
	case v.Text == "" || v.Sort == commandjson.Number && strings.ContainsAny(v.Text, ".eE"):
		// Refuse an empty value. Also refuse a number with a fraction or an exponent, because the equal
		// numbers 7.0 and 7 would name different entities.
		return "", fmt.Errorf("the %s at %s must be a text or a whole number", what, l)
	}
	return v.Text, nil
}

// serialized reports whether a key or a header looks like the output of a serializer: JSON, a
// struct of Kafka Connect, or binary data.
func serialized(text string) bool {
	start := strings.TrimLeft(text, " \ufeff")
	return strings.IndexAny(start, `"{[`) == 0 || strings.HasPrefix(start, "Struct{") ||
		strings.ContainsFunc(text, unicode.IsControl) || !utf8.ValidString(text)
}
