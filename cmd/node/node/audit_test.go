package node_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"testing"

	"writ/base/model"
	"writ/cmd/node/node"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/test/helpers/virtual"
)

// haunt is a record with applied marks that no source has a row for.
func (c *testCluster) haunt(lanes int) *recordv1.Record {
	ref := func(id string) *recordv1.Ref {
		return &recordv1.Ref{Tenant: c.credentials.Tenant(), Kind: "actor", Id: id}
	}
	commit := &recordv1.Commit{
		Entity:    ref("haunted"),
		Mutations: []*recordv1.Mutation{{Bucket: recordv1.Bucket_STATE, Value: &recordv1.Payload{Type: "writ.testing.v1.Sum", Schema: 1}}},
	}
	for i := range lanes {
		commit.Applied = append(commit.Applied, &recordv1.AppliedMark{Source: ref(fmt.Sprint("ghost", i)), Epoch: 1, LaneSequence: 1})
	}
	return &recordv1.Record{Body: &recordv1.Record_Commit{Commit: commit}}
}

// orderAudit compares all lanes in the shard of an actor.
func (c *testCluster) orderAudit(id string) *nodev1.LaneComparison {
	c.t.Helper()
	shard, _ := c.leader("actor", id)
	return eventually(c.t, func(ctx context.Context) (*nodev1.AuditShardResponse, error) {
		return c.admin().AuditShard(ctx, &nodev1.AuditShardRequest{Shard: shard, Lanes: true})
	}).GetLanes()
}

// Each lane counts once, though there are more than fit into a slice or a list of findings, and
// though the auditor knows them already. The command line of version 0.1 gets them all too.
func TestOrderedAuditFindsEveryPhantom(t *testing.T) {
	virtual.Test(t, testOrderedAuditFindsEveryPhantom)
}

func testOrderedAuditFindsEveryPhantom(t *testing.T) {
	const lanes = 5003
	c := newCluster(t, 1, func(cfg *node.Config) { cfg.Logger = slog.New(slog.DiscardHandler) })
	shard := c.propose(model.Ref{Tenant: "default", Kind: "actor", ID: "haunted"}, c.haunt(lanes))
	for range 2 {
		got := c.orderAudit("haunted")
		if told := uint64(len(got.GetFindings())) + got.GetUnlisted(); got.GetPhantoms() != lanes || got.GetMarked()["actor"] != lanes || told != lanes {
			t.Errorf("%d phantoms, %d told of, marked %v", got.GetPhantoms(), told, got.GetMarked())
		}
	}
	stream, err := c.admin().AuditLanes(t.Context(), &nodev1.AuditLanesRequest{Shard: shard, AsDestination: true})
	applied := uint64(0)
	for err == nil {
		var end *nodev1.AuditLane
		end, err = stream.Recv()
		applied += end.GetApplied()
	}
	if !errors.Is(err, io.EOF) || applied != lanes {
		t.Errorf("%d ends were listed, %v", applied, err)
	}
}

// An operator's call is made again when its answer is lost: replicas are compared at
// the index of the new try, not at that of the first.
func TestAuditAskedAgain(t *testing.T) { virtual.Test(t, testAuditAskedAgain) }

func testAuditAskedAgain(t *testing.T) {
	c := newSecuredCluster(t, 3, nil)
	c.settle()
	admin, last := c.admin(), uint64(0)
	for range 5 {
		res := eventually(t, func(ctx context.Context) (*nodev1.AuditShardResponse, error) {
			return compared(ctx, admin, 0, "again")
		})
		if !res.GetReplicasEqual() || len(res.GetReplicas()) != 3 {
			t.Fatalf("replicas seem to differ: %v", res.GetReplicas())
		}
		index := res.GetReplicas()[0].GetIndex()
		if index <= last {
			t.Fatalf("compared at index %d, and at %d before", index, last)
		}
		last = index
	}
}
