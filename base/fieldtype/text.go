package fieldtype

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"

	schemav1 "writ/proto/writ/schema/v1"
)

// These patterns accept what Python's Decimal, UUID and date accept, because apps have stored such spellings.
var (
	decimalText = regexp.MustCompile(`^(?:\+|(-))?([0-9]*)(?:\.([0-9]*))?([eE][-+]?0*[0-9]{1,17})?$`)
	uuidText    = regexp.MustCompile(`^[0-9a-f]{32}$`)
	weekDate    = regexp.MustCompile(`^[0-9]{4}(-W[0-9]{2}(-[1-7])?|W[0-9]{2}[1-7]?)$`)
)

// Read returns the value for which a stored string stands, in its usual spelling. If the string does not fit the
// type, Read returns it unchanged, with an error that begins with "must".
func (t Type) Read(text string) (string, error) {
	if m := t.Member(text); m != nil {
		return m.GetValue(), nil
	}
	if text == "" {
		return t.GetDefault(), nil
	}
	var value, want string
	switch t.GetType() {
	case schemav1.Type_DECIMAL:
		value, want = readDecimal(text), `a decimal number such as "1234.50"`
	case schemav1.Type_UUID:
		value, want = readUUID(text), `a UUID such as "123e4567-e89b-12d3-a456-426614174000"`
	case schemav1.Type_DATE:
		value, want = readDate(text), `a date such as "2026-01-05"`
	case schemav1.Type_JSON:
		_, err := CanonicalJSON(text)
		return text, err
	case schemav1.Type_PLAIN, schemav1.Type_SAFE_INTEGER:
		if !t.IsEnum() {
			return text, nil
		}
		want = fmt.Sprintf("one of %.400s", strings.Join(t.Values(), ", "))
	}
	if value == "" {
		return text, errors.New("must be " + want)
	}
	return value, nil
}

// readDecimal keeps trailing zeros and the exponent, which are part of a decimal's precision.
func readDecimal(text string) string {
	if isUsualDecimal(text) {
		return text
	}
	parts := decimalText.FindStringSubmatch(strings.Map(asciiDigit, strings.ReplaceAll(strings.TrimSpace(text), "_", "")))
	if parts == nil || parts[2]+parts[3] == "" {
		return ""
	}
	return parts[1] + cmp.Or(strings.TrimLeft(parts[2], "0"), "0") + strings.TrimSuffix("."+parts[3], ".") + parts[4]
}

// isUsualDecimal reports whether a decimal needs no respelling. The pattern would take ten times as long.
func isUsualDecimal(text string) bool {
	whole, fraction, hasPoint := strings.Cut(strings.TrimPrefix(text, "-"), ".")
	return isDigits(whole) && (whole[0] != '0' || len(whole) == 1) && (!hasPoint || isDigits(fraction))
}

func isDigits(text string) bool {
	return text != "" && !strings.ContainsFunc(text, func(r rune) bool { return r < '0' || r > '9' })
}

// asciiDigit converts a digit of any script. Unicode assigns digits in runs of ten that begin with zero.
func asciiDigit(r rune) rune {
	if r <= unicode.MaxASCII || !unicode.IsDigit(r) {
		return r
	}
	zero := r
	for unicode.IsDigit(zero - 1) {
		zero--
	}
	return '0' + (r-zero)%10
}

func readUUID(text string) string {
	text = strings.Trim(strings.TrimPrefix(strings.TrimPrefix(text, "urn:"), "uuid:"), "{}")
	hex := strings.ToLower(strings.ReplaceAll(text, "-", ""))
	if !uuidText.MatchString(hex) {
		return ""
	}
	return hex[:8] + "-" + hex[8:12] + "-" + hex[12:16] + "-" + hex[16:20] + "-" + hex[20:]
}

func readDate(text string) string {
	day, err := time.Parse(time.DateOnly, text)
	if err != nil {
		day, err = time.Parse("20060102", text)
	}
	if err != nil && weekDate.MatchString(text) {
		digits := strings.ReplaceAll(text, "-", "") + "1" // a week without a day means its Monday
		year, _ := strconv.Atoi(digits[:4])
		week, _ := strconv.Atoi(digits[5:7])
		inFirstWeek := time.Date(year, time.January, 4, 0, 0, 0, 0, time.UTC)
		day = inFirstWeek.AddDate(0, 0, 7*(week-1)+int(digits[7]-'1')-int(inFirstWeek.Weekday()+6)%7)
		if y, _ := day.ISOWeek(); y == year {
			err = nil
		}
	}
	if err != nil || day.Year() < 1 || day.Year() > 9999 {
		return ""
	}
	return day.Format(time.DateOnly)
}
