package sink

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	"writ/actors/apps/remote"
	"writ/actors/sink/callstate"
	"writ/base/model"
	"writ/base/workerproto"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

func TestEachStandingOfAnOrphan(t *testing.T) {
	const same, repeated, reordered = "attempts:1 first_at:10 last_at:10 ", "attempts:2 first_at:10 last_at:20 ", "attempts:2 first_at:20 last_at:20 repeated:true "
	states := []workerproto.OrphanState{workerproto.Running, workerproto.Replied, workerproto.Declined, workerproto.Failed}
	type row = [4]treatment
	covered := map[standing]bool{foreign: true, unrecorded: true} // by TestASuccessWithoutARecordIsLogged
	for _, c := range []struct {
		call  string
		ended bool
		want  row
	}{
		{same + "state:DROPPED", true, row{stop, warn | forget, forget, forget}},
		{repeated + "state:TAKEN", true, row{forget, forget, forget, forget}},
		{same + "state:TAKEN repeated:true", true, row{forget, forget, forget, forget}}, // the orphan is the repetition
		{same + "state:TAKEN settled:true", true, row{stop, forget, report | forget, forget}},
		{same + "state:TAKEN settled:true", false, row{stop, forget, report | forget, forget}},
		{repeated + "state:TAKEN settled:true", true, row{stop, forget, forget, forget}},
		{same + "state:REFUSED settled:true", true, row{stop, report | forget, forget, forget}},
		{same + "state:REFUSED settled:true", false, row{stop, report | forget, forget, forget}},
		{repeated + "state:REFUSED", true, row{stop, report | forget, forget, forget}},
		{reordered + "state:TAKEN", true, row{stop, report | forget, forget, forget}},
		{reordered + "state:TAKEN settled:true", true, row{stop, report | forget, forget, forget}},
		{reordered + "state:OPEN", false, row{leave, report | adopt, forget, forget}},
		{"attempts:1 state:OPEN settled:true repeated:true", false, row{leave, report | adopt, forget, forget}},
		{"state:OPEN", false, row{leave, adopt, leave, leave}},
		{repeated + "state:OPEN in_doubt:true", false, row{leave, adopt, forget, forget}},
		{same + "state:OPEN postponed:true", false, row{leave, adopt, forget, forget}},
		{same + "state:OPEN in_doubt:true reason:'no reply is recorded'", false, row{adopt, adopt, adopt, adopt}},
		{same + "state:UNKNOWN in_doubt:true", false, row{adopt, adopt, adopt, forget}},
		{same + "state:UNKNOWN in_doubt:true given_up:true", false, row{leave, adopt, adopt, forget}},
	} {
		call := &sinkv1.Call{}
		if err := prototext.Unmarshal([]byte(c.call), call); err != nil {
			t.Fatal(err)
		}
		for _, text := range []string{`c 0 1 10 10 true "a key"`, "c 0 1 10"} { // the second lacks the time of the first attempt
			at := standingOf(workerproto.Orphan{Attempt: 1, Memo: text}, new(callstate.Load(call, callstate.List(c.ended))), c.ended)
			covered[at] = true
			for i, state := range states {
				if got := treat(state, at); got != c.want[i] {
					t.Errorf("a %s orphan with the memo %s of {%s} gets %b, want %b", state, text, c.call, got, c.want[i])
				}
			}
		}
	}
	if len(covered) != int(standings) {
		t.Errorf("only these standings are tested: %v", covered)
	}
}

func TestAClockStepHidesNoDoublePayment(t *testing.T) {
	o := workerproto.Orphan{Attempt: 1, Memo: memo{cluster: "c", began: 10, firstAt: 10}.String()}
	call := &sinkv1.Call{State: sinkv1.Call_TAKEN, Attempts: 2, FirstAt: 5, LastAt: 5, Repeated: true}
	if got := standingOf(o, new(loadEnded(call)), true); got != denied {
		t.Errorf("the standing is %d", got)
	}
}

func TestASuccessWithoutARecordIsLogged(t *testing.T) {
	for _, c := range []struct {
		cluster      string
		state        workerproto.OrphanState
		ended        bool
		wakes, lines int
	}{
		{"this", workerproto.Replied, false, 2, 0},
		{"this", workerproto.Replied, true, 2, 1},
		{"this", workerproto.Declined, true, 2, 0},
		{"former", workerproto.Replied, true, 0, 1},
		{"former", workerproto.Running, true, 0, 0},
	} {
		var log strings.Builder
		wakes := 0
		// Before a purge, another call had the same position in the lane.
		ledger := &sinkv1.Ledger{Ended: []*sinkv1.Call{{EventId: "order 6", State: sinkv1.Call_REFUSED, Settled: true}}}
		s := NewSet(Config{
			Logger: slog.New(slog.NewTextHandler(&log, nil)), Workers: remote.NewPool(remote.Config{}),
			State:  func() *nodev1.MetaState { return &nodev1.MetaState{ClusterId: "this"} },
			Ledger: func(model.Ref) (*sinkv1.Ledger, bool) { return ledger, true },
			Redeliver: func(context.Context, *recordv1.Row) bool {
				wakes++
				return c.ended
			},
		})
		for range 2 {
			s.review(t.Context(), workerproto.Orphan{State: c.state, Memo: memo{cluster: c.cluster, key: "order 7"}.String()})
		}
		if wakes != c.wakes || strings.Count(log.String(), `key="order 7"`) != c.lines || len(s.Problems()) > 0 {
			t.Errorf("%+v: the lane was woken %d times, and the log is %s", c, wakes, &log)
		}
		s.Close()
	}
}

func TestOrdinaryCallsEvictNoSettledOne(t *testing.T) {
	d := edit(nil)
	var want []string
	for i := range 200 {
		call := &sinkv1.Call{State: sinkv1.Call_TAKEN, EventId: fmt.Sprint(i), Attempts: 1, Settled: i < 90, Repeated: i >= 90 && i < 100}
		d.end(new(loadEnded(call)))
		if i >= 100-maxSettled && i < 100 || i >= 200-maxEnded {
			want = append(want, call.GetEventId())
		}
	}
	if !slices.EqualFunc(d.Ended, want, func(call *sinkv1.Call, id string) bool { return call.GetEventId() == id }) {
		t.Errorf("the ledger keeps %v, want %v", d.Ended, want)
	}
}

func FuzzMemo(f *testing.F) {
	f.Add("a \"key\"\n\xff", int64(-1))
	f.Fuzz(func(t *testing.T, key string, at int64) {
		memoOf(workerproto.Orphan{Memo: key})
		want := memo{"c", 1, 2, at, at, true, key}
		if got := memoOf(workerproto.Orphan{Memo: want.String()}); got != want {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}
