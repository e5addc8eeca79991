package cron_test

import (
	"strings"
	"testing"
	"time"

	library "github.com/robfig/cron/v3"

	"writ/base/cron"
)

func TestExtendedForms(t *testing.T) {
	t.Parallel()
	for text, days := range map[string]string{ // the start, then the matches after it
		"0 0 * * 7":               "2026-02-01 2026-02-08 2026-02-15",
		"0 0 * * MON-SUN":         "2026-02-06 2026-02-07 2026-02-08 2026-02-09",
		"0 0 * * 5-7":             "2026-02-06 2026-02-07 2026-02-08 2026-02-13",
		"0 0 * * 1-7/3":           "2026-02-01 2026-02-02 2026-02-05 2026-02-08",
		"0 0 * July Monday":       "2026-02-01 2026-07-06",
		"0 0 * * saturday-sunday": "2026-02-01 2026-02-07 2026-02-08 2026-02-14",
		"0 0 L * *":               "2028-01-01 2028-01-31 2028-02-29 2028-03-31 2028-04-30",
		"0 0 15,L * *":            "2026-02-01 2026-02-15 2026-02-28",
		"0 0 * * TUE#1":           "2026-02-01 2026-02-03 2026-03-03 2026-04-07",
		"0 0 ? * 7#2,MON#4":       "2026-02-01 2026-02-08 2026-02-23 2026-03-08",
		"0 0 * * 5L":              "2026-01-01 2026-01-30 2026-02-27 2026-03-27 2026-04-24",
		"0 0 * JUL FRIL":          "2026-01-01 2026-07-31",
		"0 0 * FEB SUN#5":         "2060-01-01 2060-02-29 2088-02-29 2128-02-29",
		"@DAILY":                  "2026-02-01 2026-02-02",
	} {
		e, err := cron.Parse(text)
		if err != nil {
			t.Errorf("%s: %+v, %v", text, e, err)
			continue
		}
		want := strings.Fields(days)
		at, _ := time.Parse(time.DateOnly, want[0])
		for _, day := range want[1:] {
			at = e.Next(at)
			if got := at.Format(time.DateTime); got != day+" 00:00:00" {
				t.Errorf("%s: %s, want %s", text, got, day)
			}
		}
	}
}

func TestErrorsNameTheFieldAndTheFix(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"":                "it has 0 fields",
		"0 0 0 * * *":     "it has 6 fields",
		"60 * * * *":      `minute "60": give a number from 0 to 59`,
		"0 22-2 * * *":    `hour "22-2": the range ends before it starts`,
		"*/0 * * * *":     "must be a positive number",
		"0 0 15W * *":     `day of the month "15W"`,
		"0 0 * JANU *":    "or a name such as FEB",
		"0 0 * * 8":       "from 0 to 7",
		"0 0 * * L":       "put one weekday before # or L",
		"0 0 * * 1-5#1":   "put one weekday before # or L",
		"0 0 * * TUE#6":   "must be 1 to 5",
		"0 0 30 2 *":      "matches no date",
		", * * * *":       "matches no date",
		"@every 1s":       "the supported shorthands",
		"TZ=UTC 0 0 * * ": "minute",
	} {
		if _, err := cron.Parse(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

// FuzzParse compares Parse with the library that version 0.3.0 used for timers. Stored expressions
// must keep their meaning.
func FuzzParse(f *testing.F) {
	for _, text := range []string{
		"*/15 * * * *", "0 9 1-7 * TUE", "5/20 +3 ? jan-mar 1/2", "0 0 */2 * 1", "0 0 */1,3 * 1", "0 0 , * MON", "*-5 0 29 2 *",
		"0 0 * * 0-0", "0 0 * * 1-0", "0 0 * * 7/2", "0 0 L * 5L", "0 0 * * TUE#1", "0 0 1 may *", "@weekly", " @daily",
		"*/9223372036854775807 * * * *", "0 0 * * 1--0",
	} {
		f.Add(text, uint32(1_780_000_000))
	}
	f.Fuzz(func(t *testing.T, text string, seconds uint32) {
		if strings.Contains(text, "TZ=") || strings.Contains(text, "@every") {
			return // 0.3.0 refused these before it called the library
		}
		old, oldErr := library.ParseStandard(text)
		wasValid := oldErr == nil && !old.Next(time.Unix(0, 0).UTC()).IsZero()
		e, err := cron.Parse(text)
		if wasValid && err != nil {
			t.Fatalf("%q: %+v, %v; the library says %v", text, e, err, oldErr)
		}
		if err != nil {
			return
		}
		at := time.Unix(int64(seconds), 0).UTC()
		for range 5 {
			next := e.Next(at)
			if !next.After(at) {
				t.Fatalf("%q: %v follows %v", text, next, at)
			}
			// The library gives up after five years.
			if wasValid && !old.Next(at).IsZero() && !old.Next(at).Equal(next) {
				t.Fatalf("%q: %v follows %v; the library says %v", text, next, at, old.Next(at))
			}
			at = next
		}
	})
}
