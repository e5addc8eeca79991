package textutil

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
)

// This file reads hand-edited JSON files, and reports errors in them so that they are easy to fix.

// JSONObject returns the single JSON object in a file, as UTF-8 and without a byte order mark. It refuses a name that occurs
// twice in an object. Its errors name a line, but never quote a name or a value, which may be a secret.
func JSONObject(file []byte) ([]byte, error) { return single(file, "object", '{', '}') }

// JSONList is like [JSONObject], for a file that holds a JSON list.
func JSONList(file []byte) ([]byte, error) { return single(file, "list", '[', ']') }

func single(file []byte, noun string, opening, closing byte) ([]byte, error) {
	text, err := UTF8(file)
	if err != nil {
		return nil, err
	}
	decoder := jsontext.NewDecoder(bytes.NewBuffer(text))
	switch whole, err := decoder.ReadValue(); {
	case errors.Is(err, io.EOF):
		return nil, fmt.Errorf("it is empty: it must be a JSON %s, %c…%c", noun, opening, closing)
	case err != nil:
		fault, at := JSONFault(err)
		return nil, fmt.Errorf("%s, line %d", fault, 1+bytes.Count(text[:at], []byte("\n")))
	case len(bytes.TrimSpace(text[decoder.InputOffset():])) > 0:
		return nil, fmt.Errorf("something follows the JSON %s: one %[1]s is all that it may hold", noun)
	case whole[0] != opening:
		return nil, fmt.Errorf("it must be a JSON %s: it begins with %c and ends with %c", noun, opening, closing)
	default:
		return whole, nil
	}
}

// JSONFault describes an error of jsontext, and returns its offset in the text. It leaves out the error's path, which
// consists of names.
func JSONFault(err error) (fault string, at int) {
	if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		err, at = syntax.Err, int(syntax.ByteOffset)
	}
	if errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) {
		return "it ends too early: a } or a quotation mark is missing", at
	}
	if err.Error() == "exceeded max depth" { // jsontext does not export this error
		return "it is nested too deeply: at most 10000 levels are read", at
	}
	return "it is not valid JSON: " + err.Error(), at
}
