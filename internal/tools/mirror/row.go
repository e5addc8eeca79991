package mirror

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgtype"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/apps/stored"
	"writ/base/fieldtype"
	schemav1 "writ/proto/writ/schema/v1"
	writv1 "writ/proto/writ/v1"
)

// key identifies an entity of a table.
type key struct{ tenant, id string }

// storable reports whether PostgreSQL's text can hold the key.
func (k key) storable() bool { return isText(k.tenant) && isText(k.id) }

func isText(s string) bool { return utf8.ValidString(s) && !strings.Contains(s, "\x00") }

// printable returns a text unchanged if PostgreSQL can hold it, and otherwise quoted with escapes.
func printable(s string) string {
	if isText(s) {
		return s
	}
	return strconv.Quote(s)
}

// row is the latest state of an entity, as PostgreSQL reads it from text.
type row struct {
	key
	version uint64
	// values has one value for each column of the layout, or is nil if all are NULL.
	values []pgtype.Text
	// absent is set if the table must have no row for the entity.
	absent bool
	// problems says what is missing from the row.
	problems []string
}

// maxProblem is the most characters that _problems has about one entity.
const maxProblem = 1000

func (r *row) problem() string {
	return printable(fmt.Sprintf("%.*s", maxProblem, strings.Join(r.problems, "; ")))
}

// converter turns states into rows. It is not safe for concurrent use.
type converter struct {
	state   protoreflect.MessageType
	types   stored.Types
	columns []column
}

// rows returns one row for each entity, with the last of its states.
func (c converter) rows(entities []*writv1.Entity) []*row {
	rows := make([]*row, 0, len(entities))
	seen := make(map[key]bool, len(entities))
	for _, e := range slices.Backward(entities) {
		r := &row{key: key{e.GetTenant(), e.GetId()}, version: e.GetVersion(), absent: e.GetDeleted()}
		if seen[r.key] {
			continue
		}
		seen[r.key] = true
		switch {
		case r.absent:
		case !r.storable():
			r.absent, r.problems = true, []string{"the entity is left out, because its id has the character NUL"}
		default:
			c.fill(r, e.GetState())
		}
		rows = append(rows, r)
	}
	return rows
}

func (c converter) fill(r *row, state *anypb.Any) {
	fields, err := c.fields(state)
	if err != nil {
		r.problems = []string{"all fields are NULL: " + err.Error()}
		return
	}
	r.values = make([]pgtype.Text, len(c.columns))
	for i, column := range c.columns {
		if column.Removed {
			continue
		}
		r.values[i], err = valueOf(fields[column.Field], column.Type)
		if err != nil && !column.Former {
			r.problems = append(r.problems, fmt.Sprintf("%s is NULL: its value %v", column.Name, err))
		}
	}
}

// fields returns the top-level fields of a state, as "writ export" writes them.
func (c converter) fields(packed *anypb.Any) (fields map[string]json.RawMessage, err error) {
	described := c.state.Descriptor()
	if packed.MessageName() != described.FullName() {
		return nil, fmt.Errorf("the state is a %s, and was not converted to %s", packed.MessageName(), described.FullName())
	}
	state := c.state.New().Interface()
	if err := (proto.UnmarshalOptions{AllowPartial: true}).Unmarshal(packed.GetValue(), state); err != nil {
		return nil, err
	}
	text, err := c.types.Text(state, protojson.MarshalOptions{UseProtoNames: true, EmitUnpopulated: true})
	if err != nil || isWellKnown(described) {
		return map[string]json.RawMessage{wholeField: text}, err
	}
	err = json.Unmarshal(text, &fields)
	return fields, err
}

var errNUL = errors.New("has the character NUL, which PostgreSQL cannot store")

// valueOf converts a JSON value to the text from which PostgreSQL reads a type. With an error, the result is NULL.
func valueOf(value json.RawMessage, to sqlType) (_ pgtype.Text, err error) {
	text := string(value)
	switch {
	case text == "" || text == "null":
		return pgtype.Text{}, nil
	case to == typeJSON:
		if strings.Contains(text, `\u0000`) && strings.Contains(strings.ReplaceAll(text, `\\`, ""), `\u0000`) {
			return pgtype.Text{}, errNUL
		}
		if err := checkNumbers(text); err != nil {
			return pgtype.Text{}, err
		}
		return pgtype.Text{String: text, Valid: true}, nil
	case text[0] == '"' && !bytes.ContainsRune(value, '\\'):
		text = text[1 : len(text)-1]
	case text[0] == '"':
		if err := json.Unmarshal(value, &text); err != nil {
			return pgtype.Text{}, err
		}
	}
	switch {
	case strings.Contains(text, "\x00"):
		err = errNUL
	case to == typeText:
	case to == typeBytea:
		var raw []byte
		raw, err = base64.StdEncoding.DecodeString(text)
		text = `\x` + hex.EncodeToString(raw)
	case text == "": // a declared string without a default
		return pgtype.Text{}, nil
	case to == typeNumeric:
		text, err = readDecimal(text)
	case to == typeDate:
		text, err = read(schemav1.Type_DATE, text)
	case to == typeUUID:
		text, err = read(schemav1.Type_UUID, text)
	case to == typeBigint:
		_, err = strconv.ParseInt(text, 10, 64)
	}
	if err != nil {
		return pgtype.Text{}, err
	}
	return pgtype.Text{String: text, Valid: true}, nil
}

// read checks a value as a handler's library does. PostgreSQL would also accept "NaN" and "today".
func read(declared schemav1.Type, text string) (string, error) {
	return fieldtype.Type{Field: &schemav1.Field{Type: declared}}.Read(text)
}

// These are the numbers of digits that the type numeric holds before and after the decimal point.
const maxWholeDigits, maxFractionDigits = 131072, 16383

// checkNumbers returns an error if valid JSON has a number that the type jsonb cannot hold.
func checkNumbers(text string) error {
	quoted := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case !quoted && '0' <= c && c <= '9':
			number := text[i : len(text)-len(strings.TrimLeft(text[i:], "0123456789.eE+-"))]
			i += len(number) - 1
			if len(number) <= maxFractionDigits && !strings.ContainsAny(number, "eE") {
				continue
			}
			if _, err := readDecimal(number); err != nil {
				return errDigits
			}
		}
	}
	return nil
}

var errDigits = errors.New("has more digits than PostgreSQL's numeric")

func readDecimal(text string) (string, error) {
	text, err := read(schemav1.Type_DECIMAL, text)
	if err != nil {
		return "", err
	}
	digits, exponent, _ := strings.Cut(strings.ToLower(text), "e")
	whole, fraction, _ := strings.Cut(strings.TrimPrefix(digits, "-"), ".")
	shift, _ := strconv.ParseInt(exponent, 10, 64) // it is empty, or has at most 17 significant digits
	if int64(len(whole))+shift > maxWholeDigits || int64(len(fraction))-shift > maxFractionDigits {
		return "", errDigits
	}
	return text, nil
}
