package adminclient

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"writ/base/model"
	"writ/base/rpc"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// TestAuditTellsUnequalFromUnreachable checks that an unreachable node is not reported as an inconsistency,
// and that it does not hide a difference between the other replicas.
func TestAuditTellsUnequalFromUnreachable(t *testing.T) {
	t.Parallel()
	replica := func(node string, index uint64, hash, err string) *nodev1.ReplicaHash {
		return &nodev1.ReplicaHash{Node: node, Index: index, Hash: []byte(hash), Error: err}
	}
	down := replica("n1", 0, "", "NOT_EXECUTED: the node could not be reached")
	for name, test := range map[string]struct {
		replicas   []*nodev1.ReplicaHash
		incomplete bool
	}{
		"one is down":                {[]*nodev1.ReplicaHash{down, replica("n2", 7, "a", ""), replica("n3", 7, "a", "")}, true},
		"one is down, others differ": {[]*nodev1.ReplicaHash{down, replica("n2", 7, "a", ""), replica("n3", 7, "b", "")}, false},
		"other indexes":              {[]*nodev1.ReplicaHash{replica("n2", 7, "a", ""), replica("n3", 8, "a", "")}, false},
	} {
		t.Run(name, func(t *testing.T) {
			r := &AuditReport{ReplicasEqual: true}
			r.addShard(&nodev1.AuditShardResponse{Effects: 2, KeysLive: 2, Replicas: test.replicas})
			r.conclude()
			if r.OK || r.ReplicasEqual {
				t.Errorf("ok %v, replicas equal %v: not all were compared", r.OK, r.ReplicasEqual)
			}
			if got := r.Healthy() && len(r.Unreachable) > 0; got != test.incomplete {
				t.Errorf("only incomplete: %v, want %v: %+v", got, test.incomplete, r)
			}
		})
	}
}

// The audit adds up the lane findings of all shards, and fails if there are any.
func TestAuditAddsUpLanes(t *testing.T) {
	t.Parallel()
	r := &AuditReport{ReplicasEqual: true}
	for range 2 {
		r.addShard(&nodev1.AuditShardResponse{ReplicasEqual: true, Lanes: &nodev1.LaneComparison{Phantoms: 1, Lost: 2, Paused: 3, Findings: []string{"x"}, Unlisted: 1}})
	}
	r.conclude()
	if r.OK || r.Phantoms != 2 || r.Lost != 4 || r.Paused != 6 || len(r.Findings) != 4 {
		t.Errorf("got %+v", r)
	}
}

// troubled is a fake cluster of one shard, whose audit gives the field "first" until the time "until".
type troubled struct {
	nodev1.AdminServiceClient
	until time.Time
	alive bool // what gossip says about n2
	first *nodev1.AuditShardResponse
	// emitted holds the answers to CountEvents. The last one is repeated.
	emitted []uint64
	// backlog makes the lanes with waiting events too many to list.
	backlog bool
	// reading is the time that a shard's audit takes.
	reading time.Duration
}

func (c *troubled) Status(context.Context, *nodev1.StatusRequest, ...grpc.CallOption) (*nodev1.StatusResponse, error) {
	return &nodev1.StatusResponse{
		Meta: &nodev1.MetaState{Shards: []*nodev1.ShardPlacement{{}}}, Members: []*nodev1.MemberStatus{{Name: "n2", Alive: c.alive}},
	}, nil
}

func (c *troubled) CountEvents(context.Context, *nodev1.CountEventsRequest, ...grpc.CallOption) (*nodev1.CountEventsResponse, error) {
	if len(c.emitted) == 0 {
		return &nodev1.CountEventsResponse{}, nil
	}
	res := &nodev1.CountEventsResponse{Emitted: c.emitted[0]}
	c.emitted = c.emitted[min(1, len(c.emitted)-1):]
	return res, nil
}

func (c *troubled) ListLanes(context.Context, *nodev1.ListLanesRequest, ...grpc.CallOption) (grpc.ServerStreamingClient[nodev1.LaneInfo], error) {
	if c.backlog {
		return &waitingLanes{}, nil
	}
	return nothing[nodev1.LaneInfo]{}, nil
}

func (c *troubled) AuditShard(context.Context, *nodev1.AuditShardRequest, ...grpc.CallOption) (*nodev1.AuditShardResponse, error) {
	<-time.After(c.reading)
	switch {
	case !time.Now().Before(c.until):
		return &nodev1.AuditShardResponse{ReplicasEqual: true, Lanes: &nodev1.LaneComparison{}}, nil
	case c.first == nil:
		return nil, rpc.ToStatus(model.Errorf(model.OutcomeUnknown, "the leader has changed"))
	}
	return c.first, nil
}

type nothing[T any] struct{ grpc.ServerStreamingClient[T] }

func (nothing[T]) Recv() (*T, error) { return nil, io.EOF }

// waitingLanes lists lanes with an event each, which takes a minute after the first.
type waitingLanes struct {
	nothing[nodev1.LaneInfo]
	begun bool
}

func (w *waitingLanes) Recv() (*nodev1.LaneInfo, error) {
	if w.begun {
		<-time.After(time.Minute)
		return nil, io.EOF
	}
	w.begun = true
	return &nodev1.LaneInfo{Lane: &recordv1.Lane{Numbered: 1}}, nil
}

func TestAuditWaitsByItself(t *testing.T) {
	t.Parallel()
	without := func(phantoms uint64) *nodev1.AuditShardResponse {
		return &nodev1.AuditShardResponse{Lanes: &nodev1.LaneComparison{Phantoms: phantoms}, Replicas: []*nodev1.ReplicaHash{{Node: "n2", Error: "no replica"}}}
	}
	const s = time.Second
	for name, c := range map[string]struct {
		cluster           troubled
		wait, lasts, took time.Duration
		ok                bool
	}{
		"an election":            {wait: 60 * s, lasts: 9 * s, took: 9 * s, ok: true},
		"two in a long audit":    {troubled{reading: 100 * s}, 60 * s, 250 * s, 300*s + 2*s/5, true},
		"no leader":              {wait: 5 * s, lasts: 9 * s, took: 5 * s},
		"a new replica":          {troubled{first: without(0), alive: true}, 60 * s, 9 * s, 9 * s, true},
		"a node has come back":   {troubled{first: without(0)}, 60 * s, s, s, true},
		"a node is down":         {troubled{first: without(0)}, 60 * s, 9 * s, 3 * s, false},
		"told not to wait":       {troubled{first: without(0)}, 0, s, 0, false},
		"a finding stands":       {troubled{first: without(1)}, 60 * s, s, 0, false},
		"a sink is down":         {troubled{backlog: true}, s, 0, s, true},
		"events evade a listing": {troubled{emitted: []uint64{1, 2, 2, 3}}, 60 * s, 0, 2 * s / 5, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			c.cluster.until = began.Add(c.lasts)
			report, err := Audit(t.Context(), &c.cluster, c.wait)
			if took := time.Since(began); (err == nil && report.OK) != c.ok || took != c.took {
				t.Errorf("%s: %+v, %v after %v; want OK %v after %v", name, report, err, took, c.ok, c.took)
			}
		})
	}
}

func TestAuditOfSinks(t *testing.T) {
	t.Parallel()
	type counts = sinkv1.Counts
	for name, tt := range map[string]struct {
		before, after *counts
		skipped       uint64
		removed       uint64 // events whose marks are removed during the audit
		ratio         float64
	}{
		"at rest":                    {&counts{Taken: 7, Declined: 1, Discarded: 1, Skipped: 1}, nil, 1, 0, 1},
		"while events travel":        {&counts{Taken: 5}, &counts{Taken: 15}, 0, 0, 1},
		"while they are discarded":   {&counts{Taken: 5}, &counts{Taken: 5, Discarded: 20}, 0, 0, 1},
		"skipped without a ledger":   {&counts{Taken: 8}, nil, 2, 0, 1},
		"a mark without a call":      {&counts{Taken: 9}, nil, 0, 0, 0.9},
		"a call without a mark":      {&counts{Taken: 11}, nil, 0, 0, 1.1},
		"marks go before their turn": {&counts{Taken: 14}, nil, 0, 4, 1},
		"marks go after their turn":  {&counts{Taken: 10}, nil, 0, 4, 1},
		"more calls than marks go":   {&counts{Taken: 25}, nil, 0, 10, 1.25},
	} {
		if tt.after == nil {
			tt.after = tt.before
		}
		var r AuditReport
		after := &nodev1.CountCallsResponse{BySink: map[string]*counts{"out": tt.after}, ClosedBySink: map[string]uint64{"out": tt.removed}}
		r.compareSinks(&nodev1.CountCallsResponse{BySink: map[string]*counts{"out": tt.before}}, after, map[string]uint64{"out": 10}, map[string]uint64{"out": tt.skipped})
		if r.Sinks[0].Ratio != tt.ratio || r.Healthy() != (tt.ratio == 1) {
			t.Errorf("%s: %v, %q", name, r.Sinks, r.Findings)
		}
	}
}

func TestUnattributedSkipsExplainOnlyAsManyMarks(t *testing.T) {
	t.Parallel()
	calls := &nodev1.CountCallsResponse{BySink: map[string]*sinkv1.Counts{"out": {Taken: 8}}, SkippedUnattributed: 2}
	for marks, healthy := range map[uint64]bool{7: false, 8: true, 10: true, 11: false} {
		var r AuditReport
		r.compareSinks(calls, calls, map[string]uint64{"out": marks}, nil)
		if r.Healthy() != healthy {
			t.Errorf("%d marks: %q", marks, r.Findings)
		}
	}
}
