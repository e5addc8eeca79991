package sink

import (
	"testing"
	"time"

	"writ/base/format"
	"writ/connectors"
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
	r := newRig(t, 1, format.Max)
	r.promise = connectors.Promise{OpenMark: true, KeyWindow: time.Hour}
	r.define(`{"fake": {}}`)
	rows := posted("a")
	first := r.set.begin(nil, rows)
	if first.Attempt == nil {
		t.Fatalf("no attempt: %+v", first)
	}
	rows[0].Event.Type = "renamed.Posted"
	if again := r.set.begin(first.Ledger, rows); again.Attempt == nil || string(again.Attempt.events[0].Body) != string(first.Attempt.events[0].Body) {
		t.Errorf("the second attempt: %+v", again)
	}
}
