package node

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/testutil"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// Events make events: if only commands were refused, they would fill the disk to the last
// byte, and the node could not start again.
func TestEventsWaitOnALowDisk(t *testing.T) {
	t.Parallel()
	n, err := Start(t.Context(), Config{
		ID: "n1", Dir: filepath.Join(t.TempDir(), "n1"), Cluster: "test", InitialNodes: []string{"n1"}, Init: true, Shards: 1, FreeMin: 1 << 50,
		GRPC: "127.0.0.1:0", HTTP: "127.0.0.1:0", Gossip: "127.0.0.1:0", Raft: "127.0.0.1:0",
	})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = n.Stop(t.Context()) }()
	testutil.WaitFor(t, func(context.Context) (_ any, err error) { // no call is routed to the executor before that
		if n.InitialShards() == 0 {
			err = errors.New("the node knows no shards")
		}
		return nil, err
	})
	req := &nodev1.DeliverRequest{ClusterId: n.local.ClusterID(), Rows: []*recordv1.Row{{
		Source:      &recordv1.Ref{Tenant: "default", Kind: "account", Id: "a"},
		Destination: &recordv1.Ref{Tenant: "default", Kind: "account", Id: "b"},
		Event:       &recordv1.Payload{Type: string(proto.MessageName(&accountv1.CreditOffered{}))}, LaneSequence: 1, Sequence: 1,
	}}}
	for tick, over := time.Tick(20*time.Millisecond), time.After(time.Minute); ; {
		var trouble error
		err := n.local.Executor().DeliverBatch(t.Context(), &nodev1.DeliverBatchRequest{Lanes: []*nodev1.DeliverRequest{req}},
			func(_ int, _ *nodev1.DeliverResponse, err error) { trouble = err })
		err = cmp.Or(trouble, err)
		switch reason := model.ReasonOf(err); {
		case reason == model.Overloaded:
			return
		case err == nil || reason != model.NotExecuted: // as long as the node starts
			t.Fatalf("the event was let in: %v", err)
		}
		select {
		case <-tick:
		case <-over:
			t.Fatal(err)
		}
	}
}
