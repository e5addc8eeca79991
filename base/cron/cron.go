// Package cron parses five-field cron expressions and finds the times that they match. Timers and
// backup schedules share it. It works in UTC; a caller that needs a time zone converts the times.
package cron

import (
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Expression is a parsed cron expression. It matches at least one date.
type Expression struct {
	minutes, hours, days, months, weekdays field
	// lastDay is set by "L" in the day of the month.
	lastDay bool
	// nthWeekdays holds, for each weekday d, a bit mask of the weeks of the month in which d matches. The
	// form "d#n" sets bit n, and the form "dL" sets bit lastWeek.
	nthWeekdays [7]uint8
	interval    bool
}

// field is the set of values that one field of an expression lists.
type field struct {
	values uint64
	// wildcard is set by "*" or "?" without a step.
	wildcard bool
}

func (f field) has(value int) bool { return f.values&(1<<value) != 0 }

// from returns the smallest listed value that is not less than value, or 64 if there is none.
func (f field) from(value int) int { return bits.TrailingZeros64(f.values >> value << value) }

// domain describes the values that a field accepts.
type domain struct {
	name        string
	first, last int
	names       string // the names of the values, in ascending order and separated by spaces
}

const (
	weekdayField = "day of the week"
	dayField     = "day of the month"
	// sunday is the alternative number for Sunday, which is normally 0.
	sunday   = 7
	lastWeek = 0
	// cycleYears is the number of years that Next searches. It is long enough for every date to fall on every
	// weekday, even across 2100, which is not a leap year.
	cycleYears = 41
)

// Parse parses an expression with the fields minute, hour, day of the month, month and day of the
// week, or a shorthand such as "@daily". Case does not matter.
func Parse(text string) (*Expression, error) {
	e := &Expression{}
	fields := strings.Fields(strings.ToLower(text))
	if len(fields) > 0 && strings.HasPrefix(fields[0], "@") {
		shorthand := strings.Join(fields, " ")
		expanded, err := expand(shorthand)
		if err != nil {
			return nil, err
		}
		fields = strings.Fields(expanded)
	}
	if len(fields) != 5 {
		return nil, fmt.Errorf("it has %d fields: give five (minute, hour, day of the month, month, day of the week)", len(fields))
	}
	for i, f := range []struct {
		domain
		to *field
	}{
		{domain{"minute", 0, 59, ""}, &e.minutes},
		{domain{"hour", 0, 23, ""}, &e.hours},
		{domain{dayField, 1, 31, ""}, &e.days},
		{domain{"month", 1, 12, "january february march april may june july august september october november december"}, &e.months},
		{domain{weekdayField, 0, 6, "sunday monday tuesday wednesday thursday friday saturday"}, &e.weekdays},
	} {
		for item := range strings.FieldsFuncSeq(fields[i], func(r rune) bool { return r == ',' }) {
			if err := e.addItem(f.to, f.domain, item); err != nil {
				return nil, fmt.Errorf("%s %.32q: %w", f.name, strings.ToUpper(item), err)
			}
		}
	}
	if e.weekdays.has(sunday) {
		e.weekdays.values |= 1 << time.Sunday
	}
	e.interval = strings.HasPrefix(fields[0], "*") || bits.OnesCount64(e.hours.values) == 24
	if e.Next(time.Unix(0, 0)).IsZero() {
		return nil, errors.New("it matches no date")
	}
	return e, nil
}

func expand(shorthand string) (string, error) {
	switch shorthand {
	case "@yearly", "@annually":
		return "0 0 1 1 *", nil
	case "@monthly":
		return "0 0 1 * *", nil
	case "@weekly":
		return "0 0 * * 0", nil
	case "@daily", "@midnight":
		return "0 0 * * *", nil
	case "@hourly":
		return "0 * * * *", nil
	}
	return "", errors.New("the supported shorthands are @hourly, @daily, @weekly, @monthly and @yearly")
}

// addItem adds one element of a field's comma-separated list.
func (e *Expression) addItem(to *field, d domain, item string) error {
	if d.name == dayField && item == "l" {
		e.lastDay = true
		return nil
	}
	if d.name == weekdayField && (strings.Contains(item, "#") || strings.HasSuffix(item, "l")) {
		return e.addNthWeekday(d, item)
	}
	span, stepText, stepped := strings.Cut(item, "/")
	step := 1
	if stepped {
		n, err := strconv.Atoi(stepText)
		if err != nil || n < 1 {
			return errors.New("the step after / must be a positive number")
		}
		step = min(n, 64)
	}
	first, last := d.first, d.last
	if start, _, _ := strings.Cut(span, "-"); start == "*" || start == "?" {
		to.wildcard = to.wildcard || step == 1
	} else {
		var err error
		if first, last, err = e.parseRange(d, span, stepped); err != nil {
			return err
		}
	}
	for value := first; value <= last; value += step {
		to.values |= 1 << value
	}
	return nil
}

// parseRange parses "a-b" or "a". If a single value has a step, as in "5/10", the range runs from that value
// to the field's maximum.
func (e *Expression) parseRange(d domain, span string, stepped bool) (first, last int, err error) {
	start, end, isRange := strings.Cut(span, "-")
	if first, err = e.parseValue(d, start); err != nil {
		return 0, 0, err
	}
	if !isRange && stepped {
		return first, max(first, d.last), nil
	}
	if !isRange {
		return first, first, nil
	}
	if strings.Contains(end, "-") {
		return 0, 0, errors.New("a range has only one hyphen")
	}
	if last, err = e.parseValue(d, end); err != nil {
		return 0, 0, err
	}
	if d.name == weekdayField && last == 0 && first > 0 {
		last = sunday
	}
	if first > last {
		return 0, 0, errors.New("the range ends before it starts: list two ranges, separated by a comma")
	}
	return first, last, nil
}

// addNthWeekday adds "TUE#1", the month's first Tuesday, or "FRIL", its last Friday.
func (e *Expression) addNthWeekday(d domain, item string) error {
	name, nth, numbered := strings.Cut(item, "#")
	week := lastWeek
	if numbered {
		n, err := strconv.Atoi(nth)
		if err != nil || n < 1 || n > 5 {
			return errors.New("the number after # must be 1 to 5")
		}
		week = n
	} else {
		name = strings.TrimSuffix(item, "l")
	}
	weekday, err := e.parseValue(d, name)
	if err != nil {
		return fmt.Errorf("put one weekday before # or L: %w", err)
	}
	e.nthWeekdays[weekday%7] |= 1 << week
	return nil
}

// parseValue parses a number, a name, or the first three letters of a name.
func (e *Expression) parseValue(d domain, text string) (int, error) {
	names := strings.Fields(d.names)
	if i := slices.IndexFunc(names, func(name string) bool { return text == name || text == name[:3] }); i >= 0 {
		return d.first + i, nil
	}
	last := d.last
	if d.name == weekdayField {
		last = sunday
	}
	n, err := strconv.Atoi(text)
	switch {
	case err == nil && n >= d.first && n <= last:
		return n, nil
	case len(names) > 0:
		return 0, fmt.Errorf("give a number from %d to %d, or a name such as %s", d.first, last, strings.ToUpper(names[1][:3]))
	}
	return 0, fmt.Errorf("give a number from %d to %d", d.first, last)
}

// IsInterval reports whether the expression describes an interval instead of fixed times of day. That is the
// case if its hour field includes all 24 hours, or if its minute field begins with "*".
func (e *Expression) IsInterval() bool { return e.interval }

// Next returns the first matching time that is later than t, in UTC.
func (e *Expression) Next(t time.Time) time.Time {
	t = t.UTC().Truncate(time.Minute).Add(time.Minute)
	for end := t.Year() + cycleYears; t.Year() <= end; {
		year, month, day := t.Date()
		hour, minute := e.hours.from(t.Hour()), e.minutes.from(t.Minute())
		switch {
		case !e.months.has(int(month)):
			t = time.Date(year, month+1, 1, 0, 0, 0, 0, time.UTC)
		case hour > 23 || e.minutes.values == 0 || !e.matchesDay(t):
			t = time.Date(year, month, day+1, 0, 0, 0, 0, time.UTC)
		case hour > t.Hour() || minute > 59:
			t = time.Date(year, month, day, max(hour, t.Hour()+1), 0, 0, 0, time.UTC)
		default:
			return time.Date(year, month, day, hour, minute, 0, 0, time.UTC)
		}
	}
	return time.Time{}
}

// matchesDay follows crontab: if both day fields are restricted, a day has to match only one of them.
func (e *Expression) matchesDay(t time.Time) bool {
	day, nth := t.Day(), e.nthWeekdays[t.Weekday()]
	daysLeft := time.Date(t.Year(), t.Month()+1, 0, 0, 0, 0, 0, time.UTC).Day() - day
	byDate := e.days.has(day) || e.lastDay && daysLeft == 0
	byWeekday := e.weekdays.has(int(t.Weekday())) || nth&(1<<((day+6)/7)) != 0 || nth&(1<<lastWeek) != 0 && daysLeft < 7
	if e.days.wildcard || e.weekdays.wildcard {
		return byDate && byWeekday
	}
	return byDate || byWeekday
}
