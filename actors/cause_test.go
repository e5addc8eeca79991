package actors_test

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors"
	"writ/actors/entity"
	"writ/base/testutil"
	nodev1 "writ/proto/writ/node/v1"
)

var payer = ref("payer", "1")

// payerKind calls the outlet in each of the ways that its command names.
func payerKind() *entity.Kind[*num] {
	out := entity.To(outlet.Kind, outlet.ID)
	return kind("payer", hooks{command: func(c *entity.Context, s *num, what string) error {
		switch how, key, _ := strings.Cut(what, " "); how {
		case "twice":
			c.Emit(out, &num{Value: 1})
			c.Emit(out, &num{Value: 1})
		case "named":
			c.EmitWithKey(out, &num{Value: 1}, key)
		case "event":
			c.SetTimer("t", entity.Timer{After: time.Millisecond, To: out, Event: &num{Value: 1}})
		case "command":
			c.SetTimer("t", entity.Timer{At: c.Time(), Command: &text{Value: "twice"}})
		case "past": // the same name and due time whenever it is set
			c.SetTimer("t", entity.Timer{At: time.Unix(1, 0), To: out, Event: &num{Value: 1}})
		case "every":
			s.Value = 0
			c.SetTimer("t", entity.Timer{Every: time.Millisecond, CatchUp: entity.CatchUpAll, Command: &text{Value: "tick"}})
		case "tick":
			c.Emit(out, &num{Value: 1})
			s.Value++
			if s.GetValue() >= 3 {
				c.CancelTimer("t")
			}
		}
		return nil
	}})
}

// The second cluster has other versions, sequences and times, as a restored one would.
func TestSameCauseSameKey(t *testing.T) {
	t.Parallel()
	run := func(earlier ...string) []string {
		w := newSinkWorld(t, keyedSink, statuses())
		for i, key := range earlier {
			w.must(payer, key, &text{Value: "twice"})
			w.awaitRequests(2 * (i + 1))
		}
		for i, step := range []struct {
			command string
			calls   int
		}{{"twice", 2}, {"twice", 2}, {"event", 1}, {"command", 2}, {"past", 1}, {"past", 1}, {"every", 3}} {
			want := len(w.requests()) + step.calls
			w.must(payer, strings.Repeat("k", i+1), &text{Value: step.command})
			w.awaitRequests(want)
		}
		return w.requests()[2*len(earlier):]
	}
	old, restored := run(), run("other", "commands")
	if !slices.Equal(old, restored) {
		t.Errorf("the same causes gave the keys\n%v and\n%v", old, restored)
	}
	slices.Sort(old)
	if len(slices.Compact(old)) != len(restored) {
		t.Errorf("different events share a key: %v", restored)
	}
}

func TestNamedKey(t *testing.T) {
	t.Parallel()
	w := newSinkWorld(t, keyedSink, statuses())
	w.must(payer, "1", &text{Value: "named charge/order 7"})
	w.must(payer, "2", &text{Value: "named charge/order 7"})
	w.drained(payer, outlet, 2)
	if keys, want := w.requests(), "charge/order%207@t"; !slices.Equal(keys, []string{want, want}) || w.ledger().GetEnded()[0].GetEventId() != want {
		t.Errorf("keys %q, ledger %v", keys, w.ledger())
	}
	_, err := w.submit(submitted{ref: payer, key: "3", command: &text{Value: "named"}})
	wantReason(t, err, entity.HandlerPanic)
}

// The timer is due while the cluster is held. Once released, its call is one that the old cluster may have made.
func TestTimersAfterARestore(t *testing.T) {
	t.Parallel()
	var restore atomic.Pointer[nodev1.Restore]
	var asked atomic.Int64
	restore.Store(&nodev1.Restore{Epoch: 1, CutAt: 1, TimersHeld: true, StableKeys: true})
	w := newSinkWorld(t, keylessSink, statuses(), func(c *actors.Config) {
		c.Restore = func() *nodev1.Restore {
			asked.Add(1)
			return restore.Load()
		}
	})
	w.must(payer, "1", &text{Value: "past"})
	before := asked.Load()
	testutil.WaitUntil(t, "the shard has looked at its timers again", func() bool { return asked.Load() > before+1 || w.lane(payer, outlet) != nil })
	w.must(payer, "2", &text{Value: "nothing"}) // commits behind a firing that is on its way
	if lane := w.lane(payer, outlet); lane != nil {
		t.Fatalf("a held timer has fired: %v", lane)
	}
	released := &nodev1.Restore{Epoch: 1, CutAt: 1, ResumedAt: time.Now().UnixNano(), StableKeys: true}
	next := proto.CloneOf(w.meta.Load())
	next.Restores = []*nodev1.Restore{released}
	w.meta.Store(next)
	restore.Store(released)
	w.metrics.until(t, func() bool { return w.lane(payer, outlet) != nil })
	w.wantParked(payer, "the old one may have made the call")
	w.wantRequests(0, 0)
}
