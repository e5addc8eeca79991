package activation

import (
	"fmt"
	"testing"

	"writ/actors/internal/relay"
	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
)

// An outbox keeps few lane sequences in memory, but never forgets one that the store does not have yet.
func TestLaneNumbersKept(t *testing.T) {
	t.Parallel()
	o := &outbox{a: &activation{usage: &Usage{}}}
	for i := range 3 * relay.MaxIdleLanes {
		to := model.Ref{Tenant: "t", Kind: "b", ID: fmt.Sprint(i)}
		events := []*recordv1.Row{{Destination: model.RecordRef(to), LaneSequence: 1}, {Destination: model.RecordRef(to), LaneSequence: 2}}
		o.proposed(events)
		for j := range events {
			if n, err := o.lastNumber(to); n != 2 {
				t.Fatalf("lane %d is numbered up to %d, %v", i, n, err)
			}
			o.committed(&recordv1.Commit{Rows: events[j : j+1]})
		}
	}
	if o.numbers.Len() != relay.MaxIdleLanes {
		t.Errorf("%d numbers are kept", o.numbers.Len())
	}
}
