package actors_test

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors"
	"writ/actors/entity"
	"writ/base/model"
	"writ/base/record"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

const year = 365 * 24 * time.Hour

// wrongClock is a wall clock that a test can step, and declare suspect.
type wrongClock struct {
	offset  atomic.Int64
	suspect atomic.Bool
}

func (c *wrongClock) now() time.Time { return time.Now().Add(time.Duration(c.offset.Load())) }

func (c *wrongClock) install(cfg *actors.Config) { cfg.Clock, cfg.ClockSuspect = c.now, c.suspect.Load }

// seriesWorld has one entity with the given timer, named "t". fired returns the due times of its firings.
func seriesWorld(t *testing.T, clock *wrongClock, timer entity.Timer) (w *world, e entity.Ref, fired func() []time.Time) {
	t.Helper()
	dues := make(chan time.Time, 100)
	timer.Command = &text{Value: "fire"}
	w = newWorld(t, worldConfig{change: clock.install, kinds: []entity.Definer{kind("series", hooks{
		command: func(c *entity.Context, _ *num, what string) error {
			if what == "fire" {
				dues <- c.Due()
			} else {
				c.SetTimer("t", timer)
			}
			return nil
		},
	})}})
	e = ref("series", "a")
	w.must(e, "k", &text{Value: "set"})
	return w, e, func() (list []time.Time) {
		for len(dues) > 0 {
			list = append(list, <-dues)
		}
		return list
	}
}

func TestSuspectClockFiresNothing(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		var clock wrongClock
		w, e, fired := seriesWorld(t, &clock, entity.Timer{Months: 1, CatchUp: entity.CatchUpAll})
		clock.suspect.Store(true)
		clock.offset.Store(int64(year))
		pause(4 * time.Second)
		if reason := w.rt.TimerDelay(0, e, "t"); !strings.Contains(reason, "clock") {
			t.Errorf("the timer waits for %q", reason)
		}
		if dues := fired(); dues != nil {
			t.Errorf("fired for %v", dues)
		}
		clock.suspect.Store(false) // the step was right after all
		pause(4 * time.Second)
		if dues := fired(); len(dues) != 11 { // a year of 366 days has begun
			t.Errorf("fired for %v", dues)
		}
	})
}

func TestSuspectClockRemovesNothing(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		var clock wrongClock
		clock.suspect.Store(true)
		w := newWorld(t, worldConfig{change: clock.install, kinds: purgeKinds(entity.ExpireIdle(time.Second))})
		order := ref("order", "1")
		w.must(order, "k", &num{Value: 2})
		for _, removed := range []bool{false, true} {
			pause(20 * time.Second)
			if _, rec := w.stored(order); rec.GetDeleted() != removed || (w.stores[0].ExpiredThrough() != 0) != removed {
				t.Errorf("suspect: %t, and the record is %v", !removed, rec)
			}
			clock.suspect.Store(false)
		}
	})
}

// While the clock is a year ahead, a timer fires and a command without issued_at is accepted.
func TestKeysFromTheFutureExpireNoCommand(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		var clock wrongClock
		w, session := newWorld(t, worldConfig{change: clock.install, kinds: sessionKinds(purgeWindow)}), ref("session", "a")
		clock.offset.Store(int64(year))
		sent := time.Now()
		w.must(session, "k", &num{})
		pause(2 * time.Second)
		clock.offset.Store(0)
		pause(10 * purgeWindow)
		wantReason(t, w.addIssued(session, "new", time.Now()), "")
		wantReason(t, w.addIssued(session, "k", sent), entity.Expired)
	})
}

func TestResetATimerThatIsAhead(t *testing.T) {
	t.Parallel()
	for name, timer := range map[string]entity.Timer{
		"every":  {After: time.Hour, CatchUp: entity.CatchUpOnce, Every: time.Hour},
		"cron":   {CatchUp: entity.CatchUpOnce, Cron: "0 3 * * *"},
		"months": {CatchUp: entity.CatchUpOnce, Months: 1},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				t.Helper()
				var clock wrongClock
				w, e, _ := seriesWorld(t, &clock, timer)
				stored := func(problem string) *recordv1.Timer {
					timer, err := w.stores[0].Timer(e, "t")
					if got := actors.TimerProblem(timer, time.Now().UnixNano()); err != nil || got != problem {
						t.Fatalf("the problem of %v is %q, want %q: %v", timer, got, problem, err)
					}
					return timer
				}
				first := stored("").GetDue()
				clock.offset.Store(int64(year))
				pause(4 * time.Second)
				clock.offset.Store(0)
				wantReason(t, w.rt.ChangeTimer(t.Context(), 0, &nodev1.ChangeTimerRequest{
					Entity: model.RecordRef(e), Name: "t", Set: stored(actors.TimerAhead).GetSet(), Action: nodev1.ChangeTimerRequest_RESET,
				}), "")
				if due := stored("").GetDue(); due != first {
					t.Errorf("it is due at %v, want %v", time.Unix(0, due), time.Unix(0, first))
				}
			})
		})
	}
}

func TestCatchUpSkipFiresTheLatestOccurrence(t *testing.T) {
	t.Parallel()
	for name, timer := range map[string]entity.Timer{
		"every": {After: 3 * time.Hour, Every: 24 * time.Hour, CatchUp: entity.CatchUpSkip},
		"cron":  {Cron: "0 3 * * *", CatchUp: entity.CatchUpSkip},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				t.Helper()
				var clock wrongClock
				latest := time.Now().Add(40*24*time.Hour + 3*time.Hour) // virtual time starts at midnight
				_, _, fired := seriesWorld(t, &clock, timer)
				clock.offset.Store(int64(time.Until(latest) + 5*time.Minute))
				pause(4 * time.Second)
				if dues := fired(); !slices.EqualFunc(dues, []time.Time{latest}, time.Time.Equal) {
					t.Errorf("fired for %v, want %v", dues, latest)
				}
			})
		})
	}
}

func TestRefusedFiringIsShown(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		w, e, _ := seriesWorld(t, &wrongClock{}, entity.Timer{After: time.Second})
		w.leaderships[0].fail(func(*recordv1.Record) (error, bool) {
			return entity.Errorf(entity.NotExecuted, "the record is refused"), false
		})
		pause(5 * time.Second)
		if reason := w.rt.TimerDelay(0, e, "t"); !strings.Contains(reason, "the record is refused") || w.metrics.get("timers_refused") == 0 {
			t.Errorf("the timer waits for %q", reason)
		}
		w.leaderships[0].fail(nil)
		pause(5 * time.Second)
		if reason := w.rt.TimerDelay(0, e, "t"); reason != "" {
			t.Errorf("the timer still waits for %q", reason)
		}
	})
}

// Only the reason of an error says that a handler has postponed an event, never its text.
func TestLanePostponed(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		w, order := newWorld(t, worldConfig{kinds: purgeKinds()}), ref("order", "1")
		for want, err := range map[bool]error{true: entity.Errorf(entity.NotYet, "wait"), false: errors.New("NOT_YET")} {
			w.transport.set(func(*nodev1.DeliverRequest, deliverFunc) (*nodev1.DeliverResponse, error) { return nil, err })
			w.must(order, err.Error(), &num{})
			pause(time.Second)
			if w.rt.LanePostponed(0, order, ref("ledger", "all")) != want {
				t.Errorf("after the error %q, postponed is not %t", err, want)
			}
		}
	})
}

// sealedStore refuses reads as the store of a shard that has split does.
type sealedStore struct{ actors.Store }

func (sealedStore) EntityWithin(entity.Ref, int64) (*recordv1.EntityRecord, int64, error) {
	return nil, 0, model.ErrSealed(0)
}

func (sealedStore) ScanOutbox(string, string, int, func(_, _ entity.Ref)) (string, error) {
	return "", model.ErrSealed(0)
}

func (sealedStore) DueTimers(record.Position, int64, int) ([]record.DueTimer, int64, error) {
	return nil, 0, model.ErrSealed(0)
}

func TestSplitLogsNoError(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		var logged strings.Builder
		w := newWorld(t, worldConfig{
			wrap: func(s actors.Store) actors.Store { return sealedStore{s} },
			change: func(c *actors.Config) {
				c.Logger = slog.New(slog.NewTextHandler(&logged, &slog.HandlerOptions{Level: slog.LevelWarn}))
			},
		})
		_, err := w.submit(submitted{ref: ref("counter", "a"), key: "k", command: &num{}})
		pause(2 * time.Second)
		if !model.IsSealed(err) || logged.Len() > 0 || w.metrics.get("entity_load_failures") > 0 {
			t.Errorf("the answer is %v, and the log has %s", err, &logged)
		}
	})
}

// A node that doubts its clock cannot know that issued_at is wrong, so its refusal must not be final.
func TestSuspectClockDoesNotBlameTheClient(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		var clock wrongClock
		w, session := newWorld(t, worldConfig{change: clock.install, kinds: sessionKinds(purgeWindow)}), ref("session", "a")
		clock.offset.Store(-int64(time.Hour))
		wantReason(t, w.addIssued(session, "k", time.Now()), entity.Invalid)
		clock.suspect.Store(true)
		wantReason(t, w.addIssued(session, "k", time.Now()), entity.NotExecuted)
		clock.offset.Store(0)
		wantReason(t, w.addIssued(session, "k", time.Now()), "")
	})
}

func TestDelaySetByAFastClockIsListedAndReset(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		var clock wrongClock
		clock.offset.Store(int64(year))
		w, e, fired := seriesWorld(t, &clock, entity.Timer{After: 10 * time.Second})
		clock.offset.Store(0)
		timer, err := w.stores[0].Timer(e, "t")
		if got := actors.TimerProblem(timer, time.Now().UnixNano()); err != nil || got != actors.TimerAhead {
			t.Fatalf("the problem of %v is %q: %v", timer, got, err)
		}
		want := time.Now().Add(10 * time.Second)
		wantReason(t, w.rt.ChangeTimer(t.Context(), 0, &nodev1.ChangeTimerRequest{
			Entity: model.RecordRef(e), Name: "t", Set: timer.GetSet(), Action: nodev1.ChangeTimerRequest_RESET,
		}), "")
		pause(20 * time.Second)
		if dues := fired(); !slices.EqualFunc(dues, []time.Time{want}, time.Time.Equal) {
			t.Errorf("fired for %v, want %v", dues, want)
		}
	})
}
