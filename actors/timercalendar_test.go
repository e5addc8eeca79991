package actors_test

import (
	"sync/atomic"
	"testing"
	"time"

	"writ/actors"
	"writ/actors/entity"
	"writ/base/testutil"
	recordv1 "writ/proto/writ/record/v1"
)

// calendarWorld has a kind whose command sets the timer with the command's name.
func calendarWorld(t *testing.T, timers map[string]entity.Timer) *world {
	t.Helper()
	k := entity.NewKind[*text]("calendar")
	entity.Handle(k, func(c *entity.Context, s *text, cmd *text) (*text, error) {
		timer := timers[cmd.GetValue()]
		timer.Command = cmd
		c.SetTimer(cmd.GetValue(), timer)
		return s, nil
	})
	return newWorld(t, worldConfig{shards: 1, kinds: []entity.Definer{k}})
}

func TestAnchorOwesNoPastOccurrences(t *testing.T) {
	t.Parallel()
	anchor := time.Date(1965, time.January, 31, 8, 0, 0, 0, time.UTC)
	w := calendarWorld(t, map[string]entity.Timer{
		"now":   {Months: 1, Anchor: anchor, CatchUp: entity.CatchUpAll},
		"later": {CatchUp: entity.CatchUpOnce, Months: 1, Anchor: anchor, At: time.Date(2200, time.February, 1, 0, 0, 0, 0, time.UTC)},
	})
	a, began := ref("calendar", "a"), time.Now()
	for name, between := range map[string][2]time.Time{
		"now":   {began, began.AddDate(0, 0, 32)},
		"later": {time.Date(2200, time.February, 28, 8, 0, 0, 0, time.UTC), time.Date(2200, time.February, 28, 8, 0, 0, 0, time.UTC)},
	} {
		w.must(a, name, &text{Value: name})
		timer, err := w.stores[0].Timer(a, name)
		due := time.Unix(0, timer.GetDue())
		if err != nil || due.Before(between[0]) || due.After(between[1]) || timer.GetCalendar().GetStart() != anchor.UnixNano() {
			t.Errorf("%s: due at %v: %v, %v", name, due, timer, err)
		}
	}
}

// The clock is corrected by a day just after the timers were set.
func TestClockJumpShortensNoFirstDelay(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	began := time.Date(2030, time.March, 1, 0, 0, 0, 0, time.UTC)
	end := began.Add(day + 90*time.Minute)
	for name, c := range map[string]struct {
		timer      entity.Timer
		due, start time.Time
		fired      bool
	}{
		"every":  {timer: entity.Timer{CatchUp: entity.CatchUpOnce, Every: time.Minute}, due: end},
		"months": {timer: entity.Timer{CatchUp: entity.CatchUpOnce, Months: 1}, due: end, start: end},
		"cron":   {timer: entity.Timer{CatchUp: entity.CatchUpOnce, Cron: "0 * * * *"}, due: began.Add(day + 2*time.Hour)},
		"anchor": {timer: entity.Timer{CatchUp: entity.CatchUpOnce, Months: 1, Anchor: end.Add(-day)}, due: end.Add(30 * day), start: end.Add(-day)},
		"date":   {timer: entity.Timer{CatchUp: entity.CatchUpOnce, Every: day, At: end.Add(-day)}, due: end, fired: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			k := entity.NewKind[*text]("calendar")
			entity.Handle(k, func(ctx *entity.Context, s *text, cmd *text) (*text, error) {
				if cmd.GetValue() == "fire" {
					return nil, ctx.Reject(entity.FailedPrecondition, "FIRED", "the timer has fired")
				}
				timer := c.timer
				timer.After, timer.Command = 90*time.Minute, &text{Value: "fire"}
				ctx.SetTimer("t", timer)
				return s, nil
			})
			var jump atomic.Int64
			clock := func() time.Time { return began.Add(time.Duration(jump.Load())) }
			w := newWorld(t, worldConfig{shards: 1, kinds: []entity.Definer{k}, change: func(c *actors.Config) {
				c.Clock, c.ClockLag = clock, func(reading time.Time) time.Duration { return clock().Sub(reading) }
			}})
			a := ref("calendar", "a")
			w.must(a, "1", &text{})
			jump.Store(int64(day))
			var timer *recordv1.Timer
			testutil.WaitUntil(t, "a new due time", func() bool {
				timer, _ = w.stores[0].Timer(a, "t")
				return timer.GetDue() > clock().UnixNano()
			})
			if timer.GetDue() != c.due.UnixNano() || timer.GetRejected() != c.fired || (!c.start.IsZero() && timer.GetCalendar().GetStart() != c.start.UnixNano()) {
				t.Errorf("due at %v, want %v: %v", time.Unix(0, timer.GetDue()).UTC(), c.due, timer)
			}
		})
	}
}
