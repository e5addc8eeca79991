package activation

import (
	"testing"
	"time"

	recordv1 "writ/proto/writ/record/v1"
)

// Each timer is in Lagos, which is at +01, and was computed by rules that gave it another offset.
func TestOccurrencesFireOnceAfterNewRules(t *testing.T) {
	at := func(text string) int64 {
		parsed, err := time.Parse("Jan 2 15:04 2006", text+" 2027")
		if err != nil {
			t.Fatal(err)
		}
		return parsed.UnixNano()
	}
	for name, c := range map[string]struct {
		calendar  *recordv1.Timer_Calendar
		hours     int32
		due, next int64
	}{
		"same rules":          {&recordv1.Timer_Calendar{Cron: "0 9 * * *"}, 1, at("Mar 1 08:00"), at("Mar 2 08:00")},
		"moved by a handler":  {&recordv1.Timer_Calendar{Cron: "0 9 * * *"}, 1, at("Mar 1 07:00"), at("Mar 1 08:00")},
		"lower offset":        {&recordv1.Timer_Calendar{Cron: "0 9 * * *"}, 2, at("Mar 1 07:00"), at("Mar 2 08:00")},
		"higher offset":       {&recordv1.Timer_Calendar{Cron: "0 9 * * *"}, 0, at("Mar 1 09:00"), at("Mar 2 08:00")},
		"next one has passed": {&recordv1.Timer_Calendar{Cron: "0 9,10 * * *"}, 0, at("Mar 1 09:00"), at("Mar 1 09:00") + 1},
		"interval":            {&recordv1.Timer_Calendar{Cron: "30 * * * *"}, 2, at("Mar 1 07:30"), at("Mar 1 08:30")},
		"months":              {&recordv1.Timer_Calendar{Months: 1, Start: at("Jan 1 08:00")}, 2, at("Mar 1 07:00"), at("Apr 1 08:00")},
	} {
		c.calendar.Zone = "Africa/Lagos"
		timer := &recordv1.Timer{Calendar: c.calendar, Due: c.due, Offset: c.hours * 3600, OffsetAt: c.due}
		noteOffset(timer) // as when a failed attempt is stored
		after, err := occurrenceFinder(timer)
		if err != nil {
			t.Fatal(err)
		}
		if got := after(c.due); got != c.next {
			t.Errorf("%s: next at %v, want %v", name, time.Unix(0, got).UTC(), time.Unix(0, c.next).UTC())
		}
		timer.Due = c.next
		if noteOffset(timer); c.calendar.GetCron() != "" && (timer.GetOffset() != 3600 || timer.GetOffsetAt() != c.next) {
			t.Errorf("%s: the next occurrence is stored as %v", name, timer)
		}
	}
}
