package sink

import (
	"testing"
	"time"

	"writ/actors/sink/callstate"
	"writ/base/format"
	"writ/connectors"
)

func TestBodiesAreBounded(t *testing.T) {
	t.Parallel()
	d, e := edit(nil), &connectors.Event{Body: make([]byte, maxBodies/2+1)}
	first, second := &callstate.Call{SourceID: "a"}, &callstate.Call{SourceID: "b"}
	d.keepBody(first, e)
	d.keep(first)
	d.keepBody(second, e)
	if first.Body == nil || second.Body != nil {
		t.Errorf("kept %d and %d bytes", len(first.Body), len(second.Body))
	}
	first.Move(callstate.Accept)
	d.end(first)
	d.keepBody(second, e)
	if first.Body != nil || second.Body == nil {
		t.Errorf("after the first call has ended: %d and %d bytes", len(first.Body), len(second.Body))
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
