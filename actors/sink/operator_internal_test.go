package sink

import (
	"bytes"
	"fmt"
	"testing"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

func TestSuppliedRepliesAreLimited(t *testing.T) {
	registry, err := model.NewRegistry()
	if err != nil {
		t.Fatal(err)
	}
	const limit = model.MaxMessage
	set := NewSet(Config{Registry: registry, State: func() *nodev1.MetaState { return &nodev1.MetaState{} }})
	t.Cleanup(set.Close)
	ledger := &sinkv1.Ledger{}
	for i, c := range []struct {
		size int
		want model.Reason
	}{{limit + 1, model.Invalid}, {limit, ""}, {limit, ""}, {1, model.NotExecuted}} {
		id := fmt.Sprint(i)
		ledger.Pending = append(ledger.Pending, &sinkv1.Call{EventId: id, SourceId: id, State: sinkv1.Call_UNKNOWN, InDoubt: true})
		req := &nodev1.SettleCallRequest{EventId: id, Verdict: sinkv1.Call_TAKEN, Reply: bytes.Repeat([]byte("1"), c.size)}
		next, _, err := set.Decide(ledger, req, false)
		if model.ReasonOf(err) != c.want {
			t.Fatalf("reply %d of %d bytes: got %v, want %q", i, c.size, err, c.want)
		}
		if err == nil {
			ledger = next
		}
	}
}
