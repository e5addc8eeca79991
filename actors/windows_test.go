package actors_test

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/actors"
	"writ/actors/entity"
	"writ/base/format"
	"writ/base/format/former"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

// addIssued adds 1 to an entity, with a command that was issued at the given time.
func (w *world) addIssued(to entity.Ref, key string, at time.Time) error {
	w.t.Helper()
	_, err := w.submit(submitted{ref: to, key: key, command: &num{Value: 1}, change: func(r *writv1.SubmitRequest) {
		r.IssuedAt = timestamppb.New(at)
	}})
	return err
}

// Orders have a window of two seconds, and ledgers one of a day.
func TestWindowsOfKindsAreIndependent(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		w := newWorld(t, worldConfig{kinds: purgeKinds()})
		order, ledger, issued := ref("order", "1"), ref("ledger", "x"), time.Now()
		wantReason(t, w.addIssued(order, "k", issued), "")
		pause(time.Minute)
		wantReason(t, w.addIssued(order, "k", issued), entity.Expired)
		wantReason(t, w.addIssued(ledger, "delayed", issued), "")
		wantReason(t, w.addIssued(ledger, "ahead", time.Now().Add(50*time.Second)), "")
		wantReason(t, w.addIssued(order, "ahead", time.Now().Add(time.Second)), entity.Invalid)
	})
}

func TestKeysFromAnEarlierFormatStillExpireRetries(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		w := newWorld(t, worldConfig{kinds: purgeKinds(), format: former.KeyHorizons - 1})
		order, issued := ref("order", "1"), time.Now()
		wantReason(t, w.addIssued(order, "k", issued), "")
		if horizons := w.stores[0].Meta().GetKeyHorizons(); horizons != nil {
			t.Errorf("the older format has stored %v", horizons)
		}
		w.format.Store(format.Max)
		w.must(ref("ledger", "x"), "k", &num{})
		pause(time.Minute)
		wantReason(t, w.addIssued(order, "k", issued), entity.Expired)
		wantReason(t, w.addIssued(order, "new", time.Now()), "")
	})
}

// The allowance of a forgotten key is that of its own window, not of a longer one that came later.
func TestRaisedWindowRefusesNoNewCommand(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		var window atomic.Int64
		w := newWorld(t, worldConfig{kinds: purgeKinds(), change: func(c *actors.Config) {
			c.Window = func(string) time.Duration { return time.Duration(window.Load()) }
		}})
		order, issued := ref("order", "1"), time.Now()
		wantReason(t, w.addIssued(order, "k", issued), "")
		pause(2 * purgeWindow)
		window.Store(int64(24 * time.Hour))
		wantReason(t, w.addIssued(order, "k", issued), entity.Expired)
		wantReason(t, w.addIssued(order, "new", time.Now()), "")
	})
}

// sessionKinds returns a kind whose command sets a timer that deletes the entity a second later.
func sessionKinds(window time.Duration) []entity.Definer {
	k := entity.NewKind[*num]("session", entity.PurgeDeleted(), entity.Window(window))
	entity.Handle(k, func(c *entity.Context, s, _ *num) (*num, error) {
		s.Value++
		c.SetTimer("end", entity.Timer{After: time.Second, Command: &text{}})
		return s, nil
	})
	entity.Handle(k, func(c *entity.Context, s *num, _ *text) (*num, error) {
		c.Delete()
		return s, nil
	})
	return []entity.Definer{k}
}

func TestTimerFiresAfterAPurgeUnderAShorterWindow(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		w, session := newWorld(t, worldConfig{kinds: sessionKinds(time.Hour)}), ref("session", "a")
		w.must(session, "first", &num{})
		pause(2 * time.Second) // the timer's key is stored for an hour
		w.deploy(0, sessionKinds(purgeWindow)...)
		for i := range 3 {
			w.must(session, fmt.Sprint(i), &num{})
			pause(10 * purgeWindow)
			if _, rec := w.stored(session); rec != nil {
				t.Fatalf("use %d was not deleted and purged: %v", i, rec)
			}
		}
	})
}

func TestPurgedEntityHasOneVersion(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		w, order := newWorld(t, worldConfig{kinds: purgeKinds(entity.PurgeDeleted())}), ref("order", "1")
		w.must(order, "delete", &num{Value: 1})
		pause(10 * purgeWindow)
		if _, version := w.read(order); version != 0 {
			t.Errorf("a read finds version %d", version)
		}
		_, err := w.submit(submitted{ref: order, key: "create", command: &num{}, change: func(r *writv1.SubmitRequest) {
			r.IfVersion = new(uint64)
		}})
		wantReason(t, err, "")
	})
}

func TestChangedExpireIdle(t *testing.T) {
	t.Parallel()
	const never = 0
	kinds := func(idle time.Duration) []entity.Definer {
		if idle == never {
			return purgeKinds()
		}
		return purgeKinds(entity.ExpireIdle(idle))
	}
	for name, c := range map[string]struct {
		format, later         uint32 // until and after the deploy, which happens 10 s after the last use
		before, after, expiry time.Duration
	}{
		"raised":                  {format.Max, format.Max, 15 * time.Second, 2 * time.Minute, 2 * time.Minute},
		"lowered":                 {format.Max, format.Max, time.Hour, time.Minute, time.Minute},
		"added":                   {format.Max, format.Max, never, time.Minute, 70 * time.Second},
		"removed":                 {format.Max, format.Max, 15 * time.Second, never, never},
		"raised, with the format": {former.LastUse - 1, format.Max, 15 * time.Second, time.Minute, 70 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				t.Helper()
				w, order := newWorld(t, worldConfig{kinds: kinds(c.before), format: c.format}), ref("order", "1")
				used := time.Now()
				w.must(order, "k", &num{Value: 2})
				pause(10 * time.Second)
				w.format.Store(c.later)
				w.deploy(0, kinds(c.after)...)
				for time.Since(used) < 3*time.Minute {
					pause(time.Second)
					age := time.Since(used)
					_, rec := w.stored(order)
					early, late := c.expiry == never || age < c.expiry, c.expiry != never && age > c.expiry+15*time.Second
					if rec.GetDeleted() && early || !rec.GetDeleted() && late {
						t.Fatalf("after %v the record is %v", age, rec)
					}
				}
			})
		})
	}
}

func TestAddedPurgeDeletedRemovesOldTombstones(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		w := newWorld(t, worldConfig{kinds: purgeKinds()})
		for i := range 1100 { // more than one page of the review
			w.must(ref("order", fmt.Sprint(i)), "k", &num{Value: 1})
		}
		w.deploy(0, purgeKinds(entity.PurgeDeleted())...)
		pause(time.Minute)
		if entities, lanes, marks := w.leftovers(); entities != 1 || lanes+marks != 0 {
			t.Errorf("%d entities, %d lanes and %d marks are left; want the ledger alone", entities, lanes, marks)
		}
	})
}

func TestExpiryOnAnIdleShardThatRestarts(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		k := entity.NewKind[*num]("cart", entity.ExpireIdle(30*time.Second), entity.Window(30*time.Minute))
		entity.Handle(k, func(_ *entity.Context, s, _ *num) (*num, error) { return s, nil })
		w, cart := newWorld(t, worldConfig{kinds: []entity.Definer{k}}), ref("cart", "1")
		w.must(cart, "k", &num{})
		restartEvery := func(uptime time.Duration, times int) {
			for range times {
				pause(uptime)
				w.leaderships[0].end(nil)
				w.lead(0)
			}
		}
		restartEvery(18*time.Second, 2)
		if _, rec := w.stored(cart); !rec.GetDeleted() {
			t.Errorf("the entity has not expired: %v", rec)
		}
		restartEvery(21*time.Minute, 2)
		idle := w.stores[0].Meta()
		if idle.GetCounters().GetKeysLive() != 0 {
			t.Error("the key has not expired")
		}
		pause(11 * time.Minute)
		if index := w.stores[0].Meta().GetIndex(); index > idle.GetIndex()+1 {
			t.Errorf("with nothing left to expire, the log has grown from %d to %d", idle.GetIndex(), index)
		}
	})
}

func TestLaneThatCannotBePurgedIsListed(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		w := newWorld(t, worldConfig{kinds: purgeKinds(entity.PurgeDeleted())})
		w.transport.set(func(req *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
			if req.GetPurge().GetStep() == recordv1.Purge_REMOVE_MARK {
				return nil, errors.New("the mark is behind")
			}
			return deliver()
		})
		listed := func() (reasons string) {
			for source, destination := range w.rt.UnpurgedLanes(0) {
				reasons += w.rt.LaneTrouble(0, source, destination)
			}
			return reasons
		}
		w.must(ref("order", "1"), "k", &num{Value: 1})
		pause(time.Second)
		w.queueLane(ref("order", "1"), ref("ledger", "all"))
		pause(10 * purgeWindow)
		if reasons := listed(); !strings.Contains(reasons, "the mark is behind") {
			t.Errorf("listed: %q", reasons)
		}
		w.transport.set(nil)
		pause(10 * purgeWindow)
		if reasons := listed(); reasons != "" {
			t.Errorf("still listed: %q", reasons)
		}
	})
}
