package bulk

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
	schemav1 "writ/proto/writ/schema/v1"
)

var (
	// These patterns match what a spreadsheet saves in place of a long number, a failed formula, or a value
	// that is too wide for its column.
	roundedNumber    = regexp.MustCompile(`^-?[0-9]([.,][0-9]+)?[Ee]\+[0-9]+$`)
	spreadsheetError = regexp.MustCompile(`^#(N/A|REF!|VALUE!|DIV/0!|NAME\?|NUM!|NULL!|#{3,})$`)
	// textFormula matches a cell such as ="007". Programs that export CSV write this form so that a
	// spreadsheet keeps the leading zeros.
	textFormula = regexp.MustCompile(`^="([^"]*)"$`)

	// ambiguousNumber matches numbers such as 1,234 and 1.234, in which the separator could be a decimal
	// point or a thousands separator.
	ambiguousNumber = regexp.MustCompile(`^[-+−]?[1-9][0-9]{0,2}[.,][0-9]{3}$`)
)

// cellText returns the text of a CSV cell. It fails if the text is not UTF-8, or was evidently corrupted by a
// spreadsheet program, such as a long number that was rounded.
func cellText(cell string) (string, error) {
	switch {
	case !utf8.ValidString(cell):
		return "", errors.New(`it is not UTF-8: save the file as "CSV UTF-8"`)
	case roundedNumber.MatchString(cell):
		return "", fmt.Errorf("%q is a number that a spreadsheet has rounded: format the column as text, and enter the values again", cell)
	case spreadsheetError.MatchString(cell):
		return "", fmt.Errorf("%q is an error of the spreadsheet: correct the cell", cell)
	}
	return textFormula.ReplaceAllString(cell, "$1"), nil
}

// cellJSON converts a cell to the JSON value of a field. It converts local spellings, and leaves the validation
// to parseLine.
func (r *csvReader) cellJSON(cell string, f csvField) (json.RawMessage, error) {
	field := unwrapped(f.path[len(f.path)-1])
	repeated := field.Cardinality() == protoreflect.Repeated
	if kind := field.Kind(); !repeated && (kind == protoreflect.FloatKind || kind == protoreflect.DoubleKind) {
		number, err := r.number(cell)
		return json.RawMessage(number), err
	}
	text, err := cellText(cell)
	switch {
	case err != nil:
		return nil, err
	case f.decimals > 0:
		return r.minorUnits(text, f.decimals)
	case !repeated && isInteger(field):
		return r.integer(text)
	case !repeated && fieldtype.Of(field).IsJSON():
		if !json.Valid([]byte(text)) {
			return nil, errors.New(`it must be JSON, such as {"a": 1}, or "text" with its quotation marks`)
		}
		return json.RawMessage(text), nil
	case !repeated && fieldtype.Of(field).IsText():
		text, err = r.typedText(text, fieldtype.Of(field))
	case (repeated || field.Message() != nil) && strings.IndexAny(text, "{[") == 0:
		if !json.Valid([]byte(text)) {
			return nil, errors.New("it begins like JSON, but is not valid JSON")
		}
		return json.RawMessage(text), nil
	case field.Kind() == protoreflect.BoolKind:
		switch strings.ToLower(text) {
		case "true", "t", "yes", "1":
			return json.RawMessage("true"), nil
		case "false", "f", "no", "0":
			return json.RawMessage("false"), nil
		}
		return nil, fmt.Errorf("write true or false, not %.40q", text)
	case field.Enum() != nil:
		if upper := strings.ToUpper(text); field.Enum().Values().ByName(protoreflect.Name(text)) == nil && field.Enum().Values().ByName(protoreflect.Name(upper)) != nil {
			text = upper
		}
	case field.Message() != nil && field.Message().FullName() == "google.protobuf.Timestamp":
		local, offset := cutOffset(text)
		date, clock, err := r.date(local)
		if err != nil {
			return nil, err
		}
		if offset != "" {
			return jsonText(date + "T" + reformat(clock, time.TimeOnly, "15:04", time.TimeOnly) + offset), nil
		}
		return timeJSON(strings.TrimSuffix(date+"T"+clock, "T"), r.Zone)
	}
	return jsonText(text), err
}

// unwrapped returns the value field of a wrapper such as google.protobuf.Int64Value, and any other field as it is.
func unwrapped(field protoreflect.FieldDescriptor) protoreflect.FieldDescriptor {
	if message := field.Message(); message != nil && !field.IsList() && message.ParentFile().Path() == "google/protobuf/wrappers.proto" {
		return message.Fields().ByName("value")
	}
	return field
}

func isInteger(field protoreflect.FieldDescriptor) bool {
	switch unwrapped(field).Default().Interface().(type) {
	case int32, int64, uint32, uint64:
		return true
	}
	return false
}

// minorUnits converts an amount such as 15.00 to an integer, by moving its decimal point. It never rounds.
func (r *csvReader) minorUnits(cell string, places int) (json.RawMessage, error) {
	number, err := r.number(cell)
	if err != nil {
		return nil, err
	}
	unsigned, negative := strings.CutPrefix(number, "-")
	whole, fraction, _ := strings.Cut(unsigned, ".")
	// Three zeros are not dropped, because they may be thousands.
	if len(strings.TrimRight(fraction, "0")) > places || (len(fraction) == 3 && places < 3 && r.DecimalSeparator == "") || strings.ContainsAny(cell, "eE") {
		return nil, fmt.Errorf("write an amount with at most %d decimal places, not %.40q", places, cell)
	}
	digits := strings.TrimLeft(whole+(fraction + strings.Repeat("0", places))[:places], "0")
	if negative && digits != "" {
		digits = "-" + digits
	}
	return jsonText(cmp.Or(digits, "0")), nil
}

// timeJSON completes a date, or a time without a zone, with the given zone. It leaves any other text as it is.
func timeJSON(text string, zone *time.Location) (json.RawMessage, error) {
	for _, layout := range []string{time.DateOnly, "2006-01-02T15:04", "2006-01-02T15:04:05"} {
		wall, err := time.Parse(layout, text)
		if err != nil {
			continue
		}
		if zone == nil {
			return nil, fmt.Errorf("%q has no time zone: add --time-zone, or write a time such as 2026-01-05T10:00:00Z", text)
		}
		// Try the zone's offsets from before and after a possible change of the clocks.
		var matches []time.Time
		for _, days := range []int{-1, 1} {
			_, offset := wall.AddDate(0, 0, days).In(zone).Zone()
			at := wall.Add(-time.Duration(offset) * time.Second)
			if _, actual := at.In(zone).Zone(); actual == offset && !slices.ContainsFunc(matches, at.Equal) {
				matches = append(matches, at)
			}
		}
		if len(matches) != 1 {
			return nil, fmt.Errorf("the clocks of %v skip or repeat %q: write it with its offset, as in 2026-10-25T02:30:00+02:00", zone, text)
		}
		return jsonText(matches[0].Format(time.RFC3339Nano)), nil
	}
	return jsonText(text), nil
}

// typedText converts a cell to a decimal, a date, a UUID or a member. A cell that is valid as it stands keeps its
// spelling, because that is part of the command's fingerprint.
func (r *csvReader) typedText(cell string, declared fieldtype.Type) (text string, err error) {
	_, invalid := declared.Read(cell)
	text = cell
	switch {
	case declared.GetType() == schemav1.Type_DECIMAL:
		if invalid != nil || ambiguousNumber.MatchString(cell) || (r.DecimalSeparator == "," && strings.Contains(cell, ".")) {
			text, err = r.number(cell)
		}
		if text == strings.TrimPrefix(cell, "+") {
			text = cell
		}
	case invalid == nil:
	case declared.GetType() == schemav1.Type_DATE:
		var clock string
		text, clock, err = r.date(cell)
		if strings.Trim(clock, "0:.") != "" {
			err = fmt.Errorf("write a date without a time of day, not %.40q", cell)
		}
	default:
		similar := slices.DeleteFunc(slices.Clone(declared.GetMembers()), func(m *schemav1.Member) bool {
			names := append([]string{m.GetValue(), m.GetIdentifier()}, m.GetFormerNames()...)
			return !slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(name, cell) })
		})
		if len(similar) == 1 {
			text = similar[0].GetValue()
		}
	}
	return text, err
}

// integer removes the separators of thousands from a cell. It leaves any other text as it is.
func (r *csvReader) integer(cell string) (json.RawMessage, error) {
	if r.DecimalSeparator == "" && ambiguousNumber.MatchString(cell) {
		return nil, errAmbiguous(cell)
	}
	if number, err := r.number(cell); err == nil && !strings.Contains(number, ".") {
		cell = number
	}
	return jsonText(cell), nil
}

func jsonText(text string) json.RawMessage {
	quoted, _ := json.Marshal(text) // a string always encodes
	return quoted
}

// jsonTree is a JSON object under construction, or one of its values.
type jsonTree struct {
	value   json.RawMessage
	members map[string]*jsonTree
}

// member returns the named member, and adds it if it is missing.
func (t *jsonTree) member(name string) *jsonTree {
	if t.members == nil {
		t.members = map[string]*jsonTree{}
	}
	if t.members[name] == nil {
		t.members[name] = &jsonTree{}
	}
	return t.members[name]
}

// MarshalJSON implements [json.Marshaler].
func (t *jsonTree) MarshalJSON() ([]byte, error) {
	if t.value != nil {
		return t.value, nil
	}
	return json.Marshal(t.members)
}
