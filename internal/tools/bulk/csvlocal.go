package bulk

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// This file converts numbers and dates from the spellings of a locale. Each cell is read on its own, so that a row
// gives the same command in whichever file it is sent again.

var (
	// These patterns match a number with a decimal point and one with a decimal comma. Thousands are separated by the
	// other sign, a space or an apostrophe. India has groups of two before the last group.
	withPoint = regexp.MustCompile(`^([0-9]*|[1-9][0-9]{0,2}(?:(?:,[0-9]{3})+|(?:[\p{Zs}'’][0-9]{3})+)|[1-9][0-9]?(?:,[0-9]{2})+,[0-9]{3})(?:\.([0-9]+))?([Ee][-+]?[0-9]+)?$`)
	withComma = regexp.MustCompile(`^([0-9]*|[1-9][0-9]{0,2}(?:(?:\.[0-9]{3})+|(?:[\p{Zs}'’][0-9]{3})+))(?:,([0-9]+))?([Ee][-+]?[0-9]+)?$`)
	nonDigits = regexp.MustCompile(`[^0-9]`)

	yearFirst = regexp.MustCompile(`^([0-9]{4})[-/.] ?([0-9]{1,2})[-/.] ?([0-9]{1,2})\.?$`)
	yearLast  = regexp.MustCompile(`^([0-9]{1,2})[-/.] ?([0-9]{1,2})[-/.] ?([0-9]{4})\.?$`)
	// zonedTime matches a time that ends in UTC, or in an offset of hours, with optional minutes.
	zonedTime   = regexp.MustCompile(`(?i)^(.*[0-9]:[0-9]{2}(?:[.,][0-9]+)?(?: ?[AP]M)?) ?(?:Z|UTC|GMT|([-+][0-9]{2})(?::?([0-9]{2}))?(?: UTC)?)$`)
	dateAndTime = regexp.MustCompile(`^(.*?[0-9.]),?[ T]([0-9]{1,2}:.*)$`)
)

// readNumber returns a number in JSON's spelling if it matches a pattern, and otherwise "".
func readNumber(pattern *regexp.Regexp, cell string) string {
	sign, unsigned := "", strings.TrimPrefix(cell, "+")
	for _, minus := range []string{"-", "−"} {
		if rest, ok := strings.CutPrefix(cell, minus); ok {
			sign, unsigned = "-", rest
		}
	}
	parts := pattern.FindStringSubmatch(unsigned)
	if parts == nil || parts[1]+parts[2] == "" || (len(parts[1]) > 1 && parts[1][0] == '0') {
		return ""
	}
	return sign + cmp.Or(nonDigits.ReplaceAllString(parts[1], ""), "0") + strings.TrimSuffix("."+parts[2], ".") + parts[3]
}

// number returns the number in a cell, with a decimal point and without separators of thousands.
func (r *csvReader) number(cell string) (string, error) {
	point, comma := readNumber(withPoint, cell), readNumber(withComma, cell)
	example := "1234.5"
	switch {
	case r.DecimalSeparator == ",":
		point, example = "", "1234,5"
	case r.DecimalSeparator == ".", r.rows.Comma == ',' && point != "" && !strings.Contains(cell, ","):
		comma = ""
	case point != "" && comma != "" && point != comma:
		return "", errAmbiguous(cell)
	case r.rows.Comma == ',' && point == "" && comma != "":
		// In this file, 1.250 has been taken for a fraction, which the cell contradicts.
		return "", fmt.Errorf("write a number such as 1234.5, not %.40q, or add --decimal-separator , if the file has decimal commas", cell)
	}
	if point+comma == "" {
		return "", fmt.Errorf("write a number such as %s, without a unit, not %.40q", example, cell)
	}
	return cmp.Or(point, comma), nil
}

func errAmbiguous(cell string) error {
	return fmt.Errorf("%q may be a fraction or thousands: add --decimal-separator . or --decimal-separator ,", cell)
}

// date converts a local date to the form 2006-01-02, and returns the time of day that follows it, if any. It returns
// any other text as the date, for the caller to validate.
func (r *csvReader) date(cell string) (date, clock string, _ error) {
	date = cell
	if parts := dateAndTime.FindStringSubmatch(cell); parts != nil {
		date, clock = parts[1], reformat(strings.ToUpper(strings.Join(strings.Fields(parts[2]), "")), time.TimeOnly, "3:04PM", "3:04:05PM")
	}
	iso := func(year, month, day string) string { return fmt.Sprintf("%s-%02s-%02s", year, month, day) }
	if parts := yearFirst.FindStringSubmatch(date); parts != nil {
		return iso(parts[1], parts[2], parts[3]), clock, nil
	}
	parts := yearLast.FindStringSubmatch(date)
	if parts == nil {
		return reformat(date, time.DateOnly, "2 Jan 2006", "2-Jan-2006", "2 January 2006", "Jan 2, 2006", "January 2, 2006", "Jan 2 2006"), clock, nil
	}
	first, _ := strconv.Atoi(parts[1])
	second, _ := strconv.Atoi(parts[2])
	switch {
	case r.DateOrder == "mdy", r.DateOrder == "" && second > 12:
		slices.Reverse(parts[1:3])
	case r.DateOrder == "" && first <= 12 && first != second:
		return "", "", fmt.Errorf("%q may begin with the day or with the month: add --date-order dmy or --date-order mdy", date)
	}
	return iso(parts[3], parts[2], parts[1]), clock, nil
}

// cutOffset splits a time from its offset, which it returns in the form of RFC 3339, or as "" if there is none.
func cutOffset(cell string) (local, offset string) {
	parts := zonedTime.FindStringSubmatch(cell)
	switch {
	case parts == nil:
		return cell, ""
	case parts[2] == "":
		return parts[1], "Z"
	}
	return parts[1], parts[2] + ":" + cmp.Or(parts[3], "00")
}

// reformat converts a text that has one of some layouts, and leaves any other text as it is.
func reformat(text, to string, layouts ...string) string {
	for _, layout := range layouts {
		if t, err := time.Parse(layout, text); err == nil && t.Nanosecond() == 0 {
			return t.Format(to)
		}
	}
	return text
}
