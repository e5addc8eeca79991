package model_test

import (
	"strings"
	"testing"
	"time"

	"writ/base/model"
)

func TestCalendar(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		timer model.Timer
		times string // the start, then the occurrences after it
	}{
		{model.Timer{Months: 1}, "2024-01-31T10:00:00Z 2024-02-29T10:00:00Z 2024-03-31T10:00:00Z 2024-04-30T10:00:00Z"},
		{model.Timer{Months: 12}, "2024-02-29T00:00:00Z 2025-02-28T00:00:00Z 2026-02-28T00:00:00Z"},
		{model.Timer{Months: 1, Zone: "Europe/Berlin"}, "2024-03-01T00:00:00+01:00 2024-04-01T00:00:00+02:00"},
		{model.Timer{Cron: "30 2 * * *", Zone: "America/New_York"}, "2024-03-09T02:30:00-05:00 2024-03-10T03:30:00-04:00 2024-03-11T02:30:00-04:00"},
		{model.Timer{Cron: "30 2 * * *", Zone: "America/New_York"}, "2024-03-10T03:10:00-04:00 2024-03-10T03:30:00-04:00"},
		{model.Timer{Cron: "30 2 * * *", Zone: "Europe/Berlin"}, "2024-10-26T02:30:00+02:00 2024-10-27T02:30:00+02:00 2024-10-28T02:30:00+01:00"},
		{model.Timer{Cron: "*/30 * * * *", Zone: "Europe/Berlin"}, "2024-10-27T02:00:00+02:00 2024-10-27T02:30:00+02:00 2024-10-27T02:00:00+01:00 2024-10-27T02:30:00+01:00 2024-10-27T03:00:00+01:00"},
		{model.Timer{Cron: "*/30 * * * *", Zone: "Europe/Berlin"}, "2024-03-31T01:30:00+01:00 2024-03-31T03:00:00+02:00 2024-03-31T03:30:00+02:00 2024-03-31T04:00:00+02:00"},
		{model.Timer{Cron: "@hourly", Zone: "America/New_York"}, "2024-11-03T01:00:00-04:00 2024-11-03T01:00:00-05:00 2024-11-03T02:00:00-05:00"},
		{model.Timer{Cron: "15,40 2 * * *", Zone: "Australia/Lord_Howe"}, "2024-10-05T12:00:00+10:30 2024-10-06T02:40:00+11:00 2024-10-06T02:45:00+11:00"},
		{model.Timer{Cron: "15,40 2 * * *", Zone: "Antarctica/Troll"}, "2024-03-30T12:00:00Z 2024-03-31T04:15:00+02:00 2024-03-31T04:40:00+02:00"},
		{model.Timer{Cron: "0 9 L * *", Zone: "Asia/Tokyo"}, "2024-02-01T00:00:00Z 2024-02-29T09:00:00+09:00"},
		{model.Timer{Months: 1, Anchor: time.Date(1965, 1, 31, 8, 0, 0, 0, time.UTC)}, "2024-02-10T00:00:00Z 2024-02-29T08:00:00Z 2024-03-31T08:00:00Z"},
		{model.Timer{Cron: "0 0 29 2 *"}, "2096-02-29T00:00:00Z 2104-02-29T00:00:00Z"},
		{model.Timer{Cron: "@monthly"}, "2024-01-15T00:00:00Z 2024-02-01T00:00:00Z"},
	} {
		times := strings.Fields(tt.times)
		at, _ := time.Parse(time.RFC3339, times[0])
		calendar, err := model.NewCalendar(tt.timer, at)
		if err != nil {
			t.Fatal(err)
		}
		for _, text := range times[1:] {
			want, _ := time.Parse(time.RFC3339, text)
			at = calendar.After(at)
			if !at.Equal(want) {
				t.Errorf("%+v: %v, want %v", tt.timer, at, want)
			}
		}
	}
}

func TestWrongCalendars(t *testing.T) {
	t.Parallel()
	for _, timer := range []model.Timer{
		{Zone: "UTC"},
		{Months: -1},
		{Every: -time.Hour},
		{Cron: "@daily", Anchor: time.Unix(0, 0)},
		{Months: 1, Anchor: time.Unix(1<<40, 0)},
		{Months: 1, Every: time.Hour},
		{Months: 1, Cron: "@daily"},
		{Months: 1, Zone: "Local"},
		{Months: 1, Zone: "Berlin"},
		{Cron: "TZ=UTC"},
		{Cron: "@every 1s"},
		{Cron: "* * *"},
		{Cron: "0 0 30 2 *"},
	} {
		if timer.Validate() == nil {
			t.Errorf("%+v is accepted", timer)
		}
	}
}
