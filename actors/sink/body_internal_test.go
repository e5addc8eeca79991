package sink

import (
	"testing"
	"time"

	"writ/connectors"
	"writ/internal/base/format"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

func TestBodiesAreBounded(t *testing.T) {
	t.Parallel()
	d, e := edit(nil), &connectors.Event{Body: make([]byte, maxBodies/2+1)}
	first, second := &sinkv1.Call{SourceId: "a"}, &sinkv1.Call{SourceId: "b"}
	d.keepBody(first, e)
	d.keep(first)
	d.keepBody(second, e)
	if first.GetBody() == nil || second.GetBody() != nil {
		t.Errorf("kept %d and %d bytes", len(first.GetBody()), len(second.GetBody()))
	}
	d.end(first, sinkv1.Call_TAKEN)
	d.keepBody(second, e)
	if first.GetBody() != nil || second.GetBody() == nil {
		t.Errorf("after the first call has ended: %d and %d bytes", len(first.GetBody()), len(second.GetBody()))
	}
}

// The leader dies during a call, and the next one's binary writes the event differently.
func TestOpenCallKeepsItsBody(t *testing.T) {
	t.Parallel()
	for _, active := range []uint32{format.CallBodies - 1, format.CallBodies} {
		r := newRig(t, 1, active)
		r.promise = connectors.Promise{OpenMark: true, KeyWindow: time.Hour}
		r.define(`{"fake": {}}`)
		rows := posted("a")
		first := r.set.begin(nil, rows)
		if first.Attempt == nil {
			t.Fatalf("no attempt: %+v", first)
		}
		rows[0].Event.Type = "renamed.Posted"
		switch again := r.set.begin(first.Ledger, rows); {
		case active < format.CallBodies:
			if again.Refusal.GetKind() != nodev1.Refusal_UNKNOWN_KIND {
				t.Errorf("before the upgrade: %+v", again)
			}
		case again.Attempt == nil || string(again.Attempt.events[0].Body) != string(first.Attempt.events[0].Body):
			t.Errorf("the second attempt: %+v", again)
		}
	}
}
