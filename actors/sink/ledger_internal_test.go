package sink

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"writ/actors/sink/callstate"
	sinkv1 "writ/proto/writ/sink/v1"
)

func TestInvariantsOfALedger(t *testing.T) {
	t.Parallel()
	full := edit(nil)
	for i := range 2 * maxPending {
		full.conclude(new(loadEnded(&sinkv1.Call{State: sinkv1.Call_TAKEN, Repeated: i%2 == 0, Body: []byte("x"), Reply: []byte("x"), Reason: "x"})))
		full.keep(&callstate.Call{SourceID: fmt.Sprint(i)})
	}
	for want, change := range map[string]func(*sinkv1.Ledger){
		"<nil>":                 func(*sinkv1.Ledger) {},
		"two pending calls":     func(l *sinkv1.Ledger) { l.Pending[1] = l.GetPending()[0] },
		"keeps a payload":       func(l *sinkv1.Ledger) { l.Ended[0].Body = []byte("x") },
		"or a reason":           func(l *sinkv1.Ledger) { l.Ended[0].Reason = "x" },
		"129 calls are pending": func(l *sinkv1.Ledger) { l.Pending = append(l.Pending, &sinkv1.Call{}) },
		"of which 32":           func(l *sinkv1.Ledger) { l.Ended = append(l.Ended, &sinkv1.Call{}) },
		"of which 33":           func(l *sinkv1.Ledger) { l.Ended = append(l.Ended, &sinkv1.Call{Repeated: true}) },
		"have decreased":        func(l *sinkv1.Ledger) { l.Counts.Taken-- },
	} {
		after := proto.CloneOf(full.Ledger)
		change(after)
		if got := fmt.Sprint(CheckLedger(full.Ledger, after)); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
