package record

import (
	"cmp"
	"testing"

	recordv1 "writ/proto/writ/record/v1"
	sourcev1 "writ/proto/writ/source/v1"
)

func TestTextDecidesOnlyWithoutACode(t *testing.T) {
	for text, said := range map[string]recordv1.Park_Code{
		"UNKNOWN_EFFECT: no reply":                               recordv1.Park_UNKNOWN_EFFECT,
		`UNKNOWN_KIND: the sink "pay" is not defined on node n1`: recordv1.Park_UNDEFINED_DESTINATION,
		`UNKNOWN_KIND: the kind "pay" is not defined on node n1`: recordv1.Park_UNDEFINED_DESTINATION,
		`REJECTED: the kind "pay" is not defined on node n1`:     recordv1.Park_OTHER,
	} {
		for code := range recordv1.Park_UNDEFINED_DESTINATION + 1 {
			lane, want := &recordv1.Lane{Status: recordv1.Lane_PARKED, Reason: text, ParkCode: code}, cmp.Or(code, said)
			if ParkedAsUnknown(lane) != (want == recordv1.Park_UNKNOWN_EFFECT) || AwaitsDefinition("pay", lane) != (want == recordv1.Park_UNDEFINED_DESTINATION) {
				t.Errorf("%v is not classified as %v", lane, want)
			}
		}
	}
	for _, c := range []struct {
		timer, source string
		code          *bool
		want          bool
	}{
		{"rejected: NO", "stopped: a gap", nil, true},
		{"rejected: NO", "stopped: a gap", new(false), false},
		{"any text", "any text", nil, false},
		{"any text", "any text", new(true), true},
	} {
		timer, in := &recordv1.Timer{Reason: c.timer, Rejected: c.code}, &sourcev1.Intake{Failure: c.source, Stopped: c.code}
		if TimerRejected(timer) != c.want || SourceStopped(in) != c.want {
			t.Errorf("%v and %v: want %v for both", timer, in, c.want)
		}
	}
}

// Version 0.12.0 has stored these texts.
func TestTheReasonsOfCallsNeverChange(t *testing.T) {
	const failure = "the function has not returned: no reply is recorded (worker a-1)"
	if got := WithWorker(NotReturned+NoReply, "a-1"); got != failure || WorkerOf(failure) != "a-1" || WorkerOf(NoReply) != "" {
		t.Errorf("got %q, in the worker %q", got, WorkerOf(failure))
	}
}
