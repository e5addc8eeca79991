package userjson

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf8"

	encoding "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Object returns the single JSON object in a file, as UTF-8 and without a byte order mark. Its errors name a
// line, but never quote the file, which may hold secrets.
func Object(file []byte) ([]byte, error) { return single(file, "object", '{', '}') }

// List is like [Object], for a file that holds a JSON list.
func List(file []byte) ([]byte, error) { return single(file, "list", '[', ']') }

func single(file []byte, noun string, opening, closing byte) ([]byte, error) {
	text, _, err := transform.Bytes(encoding.BOMOverride(transform.Nop), file)
	if err != nil || !utf8.Valid(text) {
		return nil, errors.New("it is no text in UTF-8: save it as UTF-8")
	}
	if len(bytes.TrimSpace(text)) == 0 {
		return nil, fmt.Errorf("it is empty: it must be a JSON %s, %c…%c", noun, opening, closing)
	}
	tokens := json.NewDecoder(bytes.NewReader(text))
	var whole json.RawMessage
	if err := tokens.Decode(&whole); err != nil {
		what, at := Explain(text, err)
		if at < 0 {
			return nil, errors.New(what)
		}
		return nil, fmt.Errorf("%s, line %d", what, 1+bytes.Count(text[:at], []byte("\n")))
	}
	if rest := bytes.TrimSpace(text[tokens.InputOffset():]); len(rest) > 0 {
		return nil, fmt.Errorf("something follows the JSON %s: one %[1]s is all that it may hold", noun)
	}
	if whole[0] != opening {
		return nil, fmt.Errorf("it must be a JSON %s: it begins with %c and ends with %c", noun, opening, closing)
	}
	return whole, nil
}

// Twice returns a name that occurs twice in one object of a JSON text, or "" if there is none. encoding/json
// would silently keep only the last value.
func Twice(text []byte) string {
	tokens := json.NewDecoder(bytes.NewReader(text))
	var twice string
	var visit func()
	visit = func() {
		start, err := tokens.Token()
		if err != nil || start != json.Delim('{') && start != json.Delim('[') {
			return
		}
		names := map[string]bool{}
		for tokens.More() {
			if start == json.Delim('{') {
				name, _ := tokens.Token()
				text, _ := name.(string)
				if names[text] {
					twice = text
				}
				names[text] = true
			}
			visit()
		}
		_, _ = tokens.Token() // the closing bracket
	}
	visit()
	return twice
}

// Explain turns an error of encoding/json into advice on what to fix in the text. The second result is the
// offset of the offending byte, or -1 if no single byte is at fault.
func Explain(text []byte, err error) (what string, at int) {
	const short = "it ends too early: a } or a quotation mark is missing, or a part of the line"
	syntax, ok := errors.AsType[*json.SyntaxError](err)
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return short, -1
	case !ok:
		return "it is nested too deeply", -1
	}
	_, size := utf8.DecodeLastRune(text[:min(int(syntax.Offset), len(text))])
	at = int(syntax.Offset) - size // where the offending character begins
	before, rest := bytes.TrimRight(text[:at], " \t\r\n"), text[at:]
	if len(rest) == 0 || strings.Contains(syntax.Error(), "unexpected end") {
		return short, -1
	}
	r, _ := utf8.DecodeRune(rest)
	last := byte(0)
	if len(before) > 0 {
		last = before[len(before)-1]
	}
	digit := last >= '0' && last <= '9'
	what = "this does not belong there"
	switch {
	case strings.Contains(syntax.Error(), "escape"):
		what = `a backslash in a text is written twice, \\`
	case bytes.HasPrefix(rest, []byte("```")):
		what = "remove the lines with ``` around the JSON"
	case r == '#' || bytes.HasPrefix(rest, []byte("//")) || bytes.HasPrefix(rest, []byte("/*")):
		what = "JSON has no comments: remove this one"
	case last != '{' && last != ',' && (bytes.HasPrefix(rest, []byte("NaN")) || bytes.HasPrefix(rest, []byte("Infinity"))):
		what = "NaN and Infinity are no numbers in JSON: write digits"
	case digit && (r >= '0' && r <= '9' || strings.ContainsRune("._'’", r)), last == ',' && r >= '0' && r <= '9':
		what = "write a number with digits alone, and no 0 in front"
	case strings.ContainsRune("“”„‟«»‘’‚‛′″", r):
		what = `write straight quotation marks, ", not ` + string(r)
	case r == '\'' || r == '`':
		what = `write double quotation marks, ", not ` + string(r)
	case r < ' ' && strings.HasSuffix(syntax.Error(), "in string"):
		what = `a quotation mark is missing, or there is a line break or a tab in a text: write \n or \t`
	case !unicode.IsPrint(r):
		what = fmt.Sprintf("remove the invisible character %U", r)
	case last == ',' && strings.ContainsRune("}],", r):
		what = "there is a comma too many"
	case strings.ContainsRune(`"{[`, r):
		what = "a comma or a colon is missing"
	case r == '+' || r == '.':
		what = "a number begins with a digit or with -"
	case unicode.IsLetter(r):
		what = "names and texts need double quotation marks; true, false and null are written so"
	}
	return what, at
}
