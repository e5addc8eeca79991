package nodetest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"writ/actors/entity"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// Counts are what an audit has counted in all shards.
type Counts struct {
	// Effects are the commands that were decided under a key, those of timers too.
	Effects uint64
	// Applied are the events that have arrived.
	Applied uint64
}

// Quiesce waits until every event has arrived. A parked lane ends the test, with its reason.
func (c *Cluster) Quiesce() {
	c.tb.Helper()
	c.quiesced()
}

// Audit quiesces and recounts. The test fails unless each key has one effect, no event is lost
// or made up, and the replicas on all running nodes are equal.
func (c *Cluster) Audit() (counts Counts) {
	c.tb.Helper()
	for _, s := range c.quiesced() {
		counts.Effects += s.GetEffects()
		counts.Applied += s.GetApplied()
		findings := slices.Concat(s.GetFindings(), s.GetLanes().GetFindings())
		if keys := s.GetKeysLive() + s.GetKeysExpired(); keys != s.GetEffects() {
			findings = append(findings, fmt.Sprintf("%d keys have %d effects", keys, s.GetEffects()))
		}
		hashes := map[string]bool{}
		for _, r := range s.GetReplicas() {
			if r.GetError() == "" {
				hashes[string(r.GetHash())] = true
			}
		}
		if len(hashes) != 1 {
			findings = append(findings, fmt.Sprint("the replicas differ: ", s.GetReplicas()))
		}
		for _, finding := range findings {
			c.tb.Errorf("audit of shard %d: %s", s.GetShard(), finding)
		}
	}
	return counts
}

// Leader names the running node that leads an entity of the tenant "default": the one to kill.
func (c *Cluster) Leader(of entity.Address) (name string) {
	c.tb.Helper()
	c.eventually(func(ctx context.Context, admin nodev1.AdminServiceClient) error {
		shards, err := shardsOf(ctx, admin)
		if err != nil {
			return err
		}
		name = shards[sharding.Locate(uint32(len(shards)), entity.Ref{Tenant: "default", Kind: of.Kind, ID: of.ID})].GetLeader()
		if !slices.Contains(c.running(), name) {
			return fmt.Errorf("%s %q has no leader", of.Kind, of.ID)
		}
		return nil
	})
	return name
}

func shardsOf(ctx context.Context, admin nodev1.AdminServiceClient) ([]*nodev1.ShardStatus, error) {
	status, err := admin.Status(ctx, &nodev1.StatusRequest{})
	if err == nil && len(status.GetShards()) == 0 {
		err = errors.New("the shards are not known")
	}
	return status.GetShards(), err
}

// quiesced recounts until two rounds agree: a shard that rests may have made work in one that
// was counted before it.
func (c *Cluster) quiesced() (round []*nodev1.AuditShardResponse) {
	c.tb.Helper()
	c.eventually(func(ctx context.Context, admin nodev1.AdminServiceClient) (err error) {
		c.tb.Helper()
		before := round
		round, err = c.recount(ctx, admin)
		if err == nil && !slices.EqualFunc(before, round, func(a, b *nodev1.AuditShardResponse) bool { return a.GetRowsNumbered() == b.GetRowsNumbered() }) {
			err = errors.New("events are still emitted")
		}
		return err
	})
	return round
}

func (c *Cluster) recount(ctx context.Context, admin nodev1.AdminServiceClient) (round []*nodev1.AuditShardResponse, err error) {
	c.tb.Helper()
	shards, err := shardsOf(ctx, admin)
	for _, shard := range shards {
		err = errors.Join(err, c.drained(ctx, admin, shard.GetShard()))
	}
	if err != nil {
		return nil, err
	}
	for _, shard := range shards {
		s, err := admin.AuditShard(ctx, &nodev1.AuditShardRequest{Shard: shard.GetShard(), Lanes: true})
		if err != nil {
			return nil, err
		}
		if s.GetRowsPending() > 0 {
			return nil, fmt.Errorf("%d events are on their way", s.GetRowsPending())
		}
		for _, r := range s.GetReplicas() {
			if r.GetError() != "" && slices.Contains(c.running(), r.GetNode()) {
				return nil, fmt.Errorf("shard %d on node %s: %s", s.GetShard(), r.GetNode(), r.GetError())
			}
		}
		round = append(round, s)
	}
	return round, nil
}

// drained names a lane of a shard in which events wait, if there is one.
func (c *Cluster) drained(ctx context.Context, admin nodev1.AdminServiceClient, shard uint32) (waiting error) {
	c.tb.Helper()
	lanes, err := admin.ListLanes(ctx, &nodev1.ListLanesRequest{Shard: shard})
	if err != nil {
		return err
	}
	for {
		l, err := lanes.Recv()
		if errors.Is(err, io.EOF) {
			return waiting
		} else if err != nil {
			return err
		}
		name := fmt.Sprintf("the lane from %v to %v", persistence.RefOf(l.GetSource()), persistence.RefOf(l.GetDestination()))
		if l.GetLane().GetStatus() == recordv1.Lane_PARKED {
			c.tb.Fatalf("%s is parked: %s", name, l.GetLane().GetReason())
		}
		waiting = fmt.Errorf("events wait in %s: %s", name, cmp.Or(l.GetTrouble(), l.GetLane().GetReason(), "they are on their way"))
	}
}

// eventually asks a running node until it works. Operators' calls have no stream to wait on.
func (c *Cluster) eventually(try func(context.Context, nodev1.AdminServiceClient) error) {
	c.tb.Helper()
	running := c.running()
	if 2*len(running) <= len(c.names) {
		c.tb.Fatalf("%d of %d nodes run: restart a majority first", len(running), len(c.names))
	}
	conn, err := grpc.NewClient(c.Addresses(running[0]).GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	c.must(err)
	defer func() { _ = conn.Close() }()
	ctx, cancel := context.WithTimeout(c.tb.Context(), timeout)
	defer cancel()
	var last error // of a try that the end has not cut short
	for {
		err := try(ctx, nodev1.NewAdminServiceClient(conn))
		if err == nil {
			return
		}
		if last == nil || ctx.Err() == nil {
			last = err
		}
		select {
		case <-ctx.Done():
			c.tb.Fatalf("gave up after %v: %v", timeout, last)
		case <-time.After(50 * time.Millisecond):
		}
	}
}
