package httpapi

import (
	"bytes"
	"encoding/base64"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"slices"
	"strings"

	"writ/base/model"
	"writ/base/textutil"
)

// line is what a line of a batch says: the path, the key, the parameters and the body of a single command's request.
// Its format is that of a file for "writ submit". It implements [envelope].
type line struct {
	kind, id, command string
	idempotencyKey    string
	given             options
	body              []byte
}

func (l *line) options(route) (options, error) { return l.given, nil }

func (l *line) key(optional bool) (string, error) {
	if l.idempotencyKey == "" && !optional {
		return "", model.Errorf(model.Invalid, `"key" is missing or empty: choose a key, and send the same one in every retry`)
	}
	return l.idempotencyKey, nil
}

// parse reads a line. It leaves the command's fields as they are written, to be decoded like a request's body.
func (l *line) parse(text []byte) error {
	var seen []string
	var command jsontext.Value
	err := eachMember(text, func(name string, _, value jsontext.Value) (err error) {
		if slices.Contains(seen, name) {
			return fmt.Errorf("%q is given twice", name)
		}
		seen = append(seen, name)
		switch name {
		case "kind":
			l.kind, err = textOf(value)
		case "id":
			l.id, err = textOf(value)
		case "key":
			l.idempotencyKey, err = textOf(value)
		case "command":
			command = value
		case "issued_at", encodingParameter:
			var text string
			if text, err = textOf(value); err == nil {
				err = l.given.set(name, text)
			}
		case "if_version", "no_wait":
			err = l.given.set(name, strings.Trim(string(value), `"`))
		default:
			err = errors.New("it is not a known field; a line has kind, id, key, command, issued_at, if_version, no_wait and encoding")
		}
		if err != nil {
			return fmt.Errorf("%.64q: %w", name, err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, name := range []string{"kind", "id", "command"} {
		if !slices.Contains(seen, name) {
			return fmt.Errorf("%q is missing", name)
		}
	}
	if err := l.parseCommand(command); err != nil {
		return fmt.Errorf(`"command": %w`, err)
	}
	return nil
}

// parseCommand separates a command's "@type" from its fields, or from its "value" in the encoding protobuf.
func (l *line) parseCommand(command jsontext.Value) error {
	var fields []byte
	err := eachMember(command, func(name string, quotedName, value jsontext.Value) (err error) {
		switch {
		case name == "@type" && l.command == "":
			l.command, err = textOf(value)
			l.command = l.command[strings.LastIndexByte(l.command, '/')+1:]
		case l.given.encoding != protobufEncoding:
			fields = append(append(append(append(fields, ','), quotedName...), ':'), value...)
		case name == "value" && l.body == nil:
			var text string
			if text, err = textOf(value); err == nil {
				l.body, err = base64.StdEncoding.DecodeString(text)
			}
		default:
			err = errors.New(`in the encoding protobuf, give only one "@type" and one "value", in base64`)
		}
		if err != nil {
			return fmt.Errorf("%.64q: %w", name, err)
		}
		return nil
	})
	switch {
	case err != nil:
		return err
	case l.command == "":
		return errors.New(`"@type" is missing: give the command's name beside its fields`)
	case l.given.encoding != protobufEncoding:
		l.body = slices.Concat([]byte("{"), bytes.TrimPrefix(fields, []byte(",")), []byte("}"))
	case l.body == nil: // it would be executed as an empty command
		return errors.New(`"value" is missing: give the binary message in base64`)
	}
	return nil
}

// eachMember calls visit for the members of a JSON object. It builds no tree and remembers no names, so its memory
// does not depend on the text. The values are parts of the text.
func eachMember(text []byte, visit func(name string, quotedName, value jsontext.Value) error) error {
	d := jsontext.NewDecoder(bytes.NewBuffer(text), jsontext.AllowDuplicateNames(true))
	if d.PeekKind() != '{' {
		return errors.New("it is not a JSON object: it must begin with { and end with }")
	}
	next := func() (jsontext.Value, error) {
		value, err := d.ReadValue()
		return text[int(d.InputOffset())-len(value) : d.InputOffset()], err
	}
	_, err := d.ReadToken()
	for err == nil && d.PeekKind() != '}' {
		var quotedName, value jsontext.Value
		if quotedName, err = next(); err == nil {
			value, err = next()
		}
		if err == nil {
			name, _ := textOf(quotedName) // the decoder has checked it
			if err := visit(name, quotedName, value); err != nil {
				return err
			}
		}
	}
	if err == nil {
		_, err = d.ReadToken()
	}
	if err != nil {
		fault, at := textutil.JSONFault(err)
		return fmt.Errorf("%s, at byte %d: write each command as one line of JSON", fault, at)
	}
	if len(bytes.TrimSpace(text[d.InputOffset():])) > 0 {
		return errors.New("something follows the object: give each command a line of its own; with curl, use --data-binary, because -d removes line breaks")
	}
	return nil
}

func textOf(value jsontext.Value) (string, error) {
	if value.Kind() != '"' {
		return "", errors.New("it must be text, in double quotation marks")
	}
	text, err := jsontext.AppendUnquote(nil, value)
	return string(text), err
}
