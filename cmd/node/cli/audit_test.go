package cli

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"writ/actors/entity"
	"writ/internal/api/gateway"
	nodev1 "writ/proto/writ/node/v1"
)

// TestAuditTellsUnequalFromUnreachable covers that a node that is down is no
// contradiction, and hides none.
func TestAuditTellsUnequalFromUnreachable(t *testing.T) {
	t.Parallel()
	replica := func(node string, index uint64, hash, err string) *nodev1.ReplicaHash {
		return &nodev1.ReplicaHash{Node: node, Index: index, Hash: []byte(hash), Error: err}
	}
	down := replica("n1", 0, "", "NOT_EXECUTED: the node could not be reached")
	for name, test := range map[string]struct {
		replicas []*nodev1.ReplicaHash
		verdict  string
	}{
		"one is down":                {[]*nodev1.ReplicaHash{down, replica("n2", 7, "a", ""), replica("n3", 7, "a", "")}, "INCOMPLETE: "},
		"one is down, others differ": {[]*nodev1.ReplicaHash{down, replica("n2", 7, "a", ""), replica("n3", 7, "b", "")}, "NOT OK: "},
		"other indexes":              {[]*nodev1.ReplicaHash{replica("n2", 7, "a", ""), replica("n3", 8, "a", "")}, "NOT OK: "},
	} {
		t.Run(name, func(t *testing.T) {
			r := &auditReport{ReplicasEqual: true}
			r.addShard(&nodev1.AuditShardResponse{Effects: 2, KeysLive: 2, Replicas: test.replicas})
			if r.conclude(); r.OK || r.ReplicasEqual {
				t.Errorf("ok %v, replicas equal %v: not all were compared", r.OK, r.ReplicasEqual)
			}
			var out strings.Builder
			if err := r.print(&out); err != nil {
				t.Fatal(err)
			}
			if !strings.HasPrefix(out.String(), test.verdict) {
				t.Errorf("%q in\n%s", test.verdict, &out)
			}
		})
	}
}

// What a leader has found in lanes spoils the verdict.
func TestAuditAddsUpLanes(t *testing.T) {
	t.Parallel()
	r := &auditReport{ReplicasEqual: true}
	for range 2 {
		r.addShard(&nodev1.AuditShardResponse{ReplicasEqual: true, Lanes: &nodev1.LaneComparison{Phantoms: 1, Lost: 2, Paused: 3, Findings: []string{"x"}, Unlisted: 1}})
	}
	if r.conclude(); r.OK || r.Phantoms != 2 || r.Lost != 4 || r.Paused != 6 || len(r.Findings) != 4 {
		t.Errorf("got %+v", r)
	}
}

// electing is a cluster of one shard, which has no leader when its lanes are asked for the first times.
type electing struct {
	nodev1.AdminServiceClient
	times int
}

func (e *electing) Status(context.Context, *nodev1.StatusRequest, ...grpc.CallOption) (*nodev1.StatusResponse, error) {
	return &nodev1.StatusResponse{Meta: &nodev1.MetaState{Shards: []*nodev1.ShardPlacement{{}}}}, nil
}

func (e *electing) ListLanes(context.Context, *nodev1.ListLanesRequest, ...grpc.CallOption) (grpc.ServerStreamingClient[nodev1.LaneInfo], error) {
	if e.times--; e.times >= 0 {
		return nil, gateway.ToStatus(entity.Errorf(entity.NotExecuted, "shard 0 has no leader just now"))
	}
	return nothing[nodev1.LaneInfo]{}, nil
}

func (e *electing) AuditShard(context.Context, *nodev1.AuditShardRequest, ...grpc.CallOption) (*nodev1.AuditShardResponse, error) {
	return &nodev1.AuditShardResponse{Effects: 2, KeysLive: 2, ReplicasEqual: true, Lanes: &nodev1.LaneComparison{}}, nil
}

type nothing[T any] struct{ grpc.ServerStreamingClient[T] }

func (nothing[T]) Recv() (*T, error) { return nil, io.EOF }

// An election is no finding, and no reason to end a script that audits.
func TestAuditWaitsForAnElection(t *testing.T) {
	t.Parallel()
	report, err := audit(t.Context(), &electing{times: 2}, time.Minute)
	if err != nil || !report.OK {
		t.Errorf("got %+v, %v", report, err)
	}
	if _, err := audit(t.Context(), &electing{times: 1}, 0); err == nil || !strings.Contains(err.Error(), "has no leader just now") {
		t.Errorf("without patience: got the error %v", err)
	}
}
