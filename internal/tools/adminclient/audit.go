package adminclient

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"math"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/actors/client"
	"writ/base/syncutil"
	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// AuditReport is the result of an audit of all shards.
type AuditReport struct {
	Keys          uint64   `json:"keys"`
	Effects       uint64   `json:"effects"`
	Ratio         float64  `json:"ratio"`
	OutboxPending uint64   `json:"outbox_pending"`
	Parked        uint64   `json:"parked"`
	Paused        uint64   `json:"paused"`
	Applied       uint64   `json:"applied"`
	Phantoms      uint64   `json:"phantoms"`
	Lost          uint64   `json:"lost"`
	ReplicasEqual bool     `json:"replicas_equal"`
	OK            bool     `json:"ok"`
	Findings      []string `json:"findings,omitempty"`
	// Totals is nil if the nodes cannot count the cluster's events.
	Totals *Totals `json:"totals,omitempty"`
	// Sinks lists the sinks that have received at least one event.
	Sinks []SinkAudit `json:"sinks,omitempty"`
	// Unreachable lists the nodes whose replicas could not be compared, which makes the audit incomplete.
	Unreachable []string `json:"unreachable,omitempty"`
	// Background has the latest results of each shard's background auditor. Only --deep sets it.
	Background []BackgroundAudit `json:"background,omitempty"`
}

// Totals counts the events of all lanes, including removed ones.
type Totals struct {
	Acknowledged uint64 `json:"acknowledged"`
	// Applied is nil if the totals cannot be compared, because the latest restore did not record its effect.
	Applied *uint64 `json:"applied,omitempty"`
	Emitted uint64  `json:"emitted"`
}

// redialWithin is how long the other nodes may take to reconnect to a node that has restarted. That node can
// report itself ready while they still cannot call it, because replication uses separate connections.
const redialWithin = 3 * time.Second

// maxWaitPerTry is the most that a failed try counts as waiting. A longer one has been auditing a large shard.
const maxWaitPerTry = 10 * time.Second

// patience limits the time that an audit waits for elections and replicas, since it last found a shard complete.
type patience struct{ spent, limit time.Duration }

// repeat calls try again while it fails because a leader changes, or returns how long to keep trying.
func (p *patience) repeat(ctx context.Context, try func() (keepTrying time.Duration, _ error)) error {
	for {
		began := time.Now()
		keepTrying, err := try()
		if reason := ReasonOf(status.Convert(err)); !route.IsSealed(err) && (reason == client.ReasonNotExecuted || reason == client.ReasonOutcomeUnknown) {
			keepTrying = p.limit
		}
		if p.spent >= min(keepTrying, p.limit) || !syncutil.Sleep(ctx, 200*time.Millisecond) {
			return err
		}
		p.spent += min(time.Since(began), maxWaitPerTry)
	}
}

// patiently returns the result of ask, which it repeats during a change of leader.
func patiently[T any](ctx context.Context, p *patience, admin nodev1.AdminServiceClient,
	ask func(context.Context, nodev1.AdminServiceClient) (T, error),
) (answer T, err error) {
	err = p.repeat(ctx, func() (_ time.Duration, err error) {
		answer, err = ask(ctx, admin)
		return 0, err
	})
	return answer, err
}

// Audit checks keys, effects, events and replicas in all shards. It waits up to the given time for events in
// flight, and as long again for elections and for replicas that cannot be compared yet.
func Audit(ctx context.Context, admin nodev1.AdminServiceClient, wait time.Duration) (*AuditReport, error) {
	return AuditWithProgress(ctx, admin, wait, func(string, float64, int) {})
}

// AuditWithProgress is like [Audit], and reports how much of each step is done. A total of 0 is unknown.
func AuditWithProgress(
	ctx context.Context, admin nodev1.AdminServiceClient, wait time.Duration, progress func(step string, done float64, total int),
) (*AuditReport, error) {
	// The audit is correct while events are in flight, so go on even if the wait fails.
	err := AwaitDelivery(ctx, admin, wait)
	if status.Code(err) == codes.PermissionDenied {
		_ = awaitEqualTotals(ctx, admin, wait)
	}
	p := &patience{limit: wait}
	totals, err := patiently(ctx, p, admin, countEvents)
	if err != nil {
		return nil, err
	}
	progress("counting the calls to sinks", 0, 0)
	callsBefore, err := patiently(ctx, p, admin, CountCalls)
	if err != nil {
		return nil, err
	}
	r := &AuditReport{ReplicasEqual: true}
	marks, skips := map[string]uint64{}, map[string]uint64{}
	shards, err := ShardMap(ctx, admin)
	if err != nil {
		return nil, err
	}
	audited := 0
	run := rand.Text()
	if err := visitShards(ctx, shards, func(shard uint32) error {
		progress("auditing shards", float64(audited), max(shards.Len(), audited+1)) // shards may split meanwhile
		res, err := p.auditShard(ctx, admin, run, shard)
		if err != nil {
			return err
		}
		audited++
		r.addShard(res)
		for kind, marked := range res.GetLanes().GetMarked() {
			marks[kind] += marked
			skips[kind] += res.GetLanes().GetSkipped()[kind]
		}
		return nil
	}); err != nil {
		return nil, err
	}
	progress("counting the calls to sinks again", 0, 0)
	calls, err := patiently(ctx, p, admin, CountCalls)
	if err != nil {
		return nil, err
	}
	r.compareSinks(callsBefore, calls, marks, skips)
	r.addTotals(totals)
	r.conclude()
	return r, nil
}

// auditShard audits one shard, again while a replica cannot be compared yet. That is normal just after a split
// or a restart. It keeps a result that has a finding, because the next one might not show it.
func (p *patience) auditShard(ctx context.Context, admin nodev1.AdminServiceClient, run string, shard uint32) (res *nodev1.AuditShardResponse, err error) {
	err = p.repeat(ctx, func() (_ time.Duration, err error) {
		if res, err = admin.AuditShard(ctx, &nodev1.AuditShardRequest{Shard: shard, Lanes: true, Run: run}); err != nil {
			return 0, err
		}
		var own AuditReport
		own.addShard(res)
		if len(own.Unreachable) == 0 {
			p.spent = 0
		}
		if !own.Healthy() || len(own.Unreachable) == 0 {
			return 0, nil
		}
		cluster, _ := admin.Status(ctx, &nodev1.StatusRequest{}) // if this fails, the nodes count as down
		if slices.ContainsFunc(own.Unreachable, func(node string) bool { return answers(cluster, nil, node) }) {
			return p.limit, nil
		}
		return redialWithin, nil
	})
	return res, err
}

func countEvents(ctx context.Context, admin nodev1.AdminServiceClient) (*nodev1.CountEventsResponse, error) {
	return admin.CountEvents(ctx, &nodev1.CountEventsRequest{})
}

// addTotals adds the comparison of the cluster's totals. They include the events of the lanes that the shards
// have compared, so an event that both find counts once.
func (r *AuditReport) addTotals(t *nodev1.CountEventsResponse) {
	if t.Applied == nil && t.GetEmitted() == 0 {
		return
	}
	r.Totals = &Totals{t.GetAcknowledged(), t.Applied, t.GetEmitted()}
	if t.GetPhantoms() > r.Phantoms || t.GetLost() > r.Lost {
		r.Phantoms, r.Lost = max(r.Phantoms, t.GetPhantoms()), max(r.Lost, t.GetLost())
		r.Findings = slices.Insert(r.Findings, 0, t.GetFinding())
	}
}

func (r *AuditReport) conclude() {
	switch {
	case r.Keys > 0:
		r.Ratio = float64(r.Effects) / float64(r.Keys)
	case r.Effects == 0:
		r.Ratio = 1
	}
	r.OK = r.Healthy() && r.ReplicasEqual
}

// Healthy reports whether all data that was checked is consistent with the guarantee.
func (r *AuditReport) Healthy() bool {
	return r.Effects == r.Keys && r.Phantoms == 0 && r.Lost == 0 && len(r.Findings) == 0
}

func (r *AuditReport) addShard(s *nodev1.AuditShardResponse) {
	r.Keys += s.GetKeysLive() + s.GetKeysExpired()
	r.Effects += s.GetEffects()
	r.OutboxPending += s.GetRowsPending()
	r.Parked += s.GetLanesParked()
	r.Applied += s.GetApplied()
	r.Paused += s.GetLanes().GetPaused()
	r.Phantoms += s.GetLanes().GetPhantoms()
	r.Lost += s.GetLanes().GetLost()
	r.Findings = append(r.Findings, s.GetLanes().GetFindings()...)
	if more := s.GetLanes().GetUnlisted(); more > 0 {
		r.Findings = append(r.Findings, fmt.Sprintf("shard %d: source and destination disagree on %d more lanes", s.GetShard(), more))
	}
	if s.GetEffects() != s.GetKeysLive()+s.GetKeysExpired() {
		r.Findings = append(r.Findings, fmt.Sprintf("shard %d: effects %d, keys %d; the two counts must be equal", s.GetShard(), s.GetEffects(), s.GetKeysLive()+s.GetKeysExpired()))
	}
	for _, f := range s.GetFindings() {
		r.Findings = append(r.Findings, fmt.Sprintf("shard %d: %s", s.GetShard(), f))
	}
	if !s.GetReplicasEqual() {
		r.ReplicasEqual = false
		r.compareReplicas(s)
	}
}

// compareReplicas adds a finding for each replica that differs, and lists those that could not be compared.
func (r *AuditReport) compareReplicas(s *nodev1.AuditShardResponse) {
	var first *nodev1.ReplicaHash
	for _, h := range s.GetReplicas() {
		switch {
		case h.GetError() != "":
			if !slices.Contains(r.Unreachable, h.GetNode()) {
				r.Unreachable = append(r.Unreachable, h.GetNode())
			}
		case first == nil:
			first = h
		case h.GetIndex() != first.GetIndex() || !bytes.Equal(h.GetHash(), first.GetHash()):
			r.Findings = append(r.Findings, fmt.Sprintf("shard %d: replicas differ: at index %d the replica on %s has hash %x, and at index %d the replica on %s has %x",
				s.GetShard(), h.GetIndex(), h.GetNode(), h.GetHash(), first.GetIndex(), first.GetNode(), first.GetHash()))
		}
	}
	slices.Sort(r.Unreachable)
}

// AwaitDelivery waits until no active lane has undelivered events, or until the duration wait has passed.
//
// A listing reads one shard after another, so it misses an event that a handler emits in a shard that it has
// already read. An empty listing therefore counts only if no event was emitted meanwhile.
func AwaitDelivery(ctx context.Context, admin nodev1.AdminServiceClient, wait time.Duration) error {
	p := &patience{limit: wait}
	return p.repeat(ctx, func() (time.Duration, error) {
		before, err := countEvents(ctx, admin)
		if err != nil {
			return 0, err
		}
		if pending, err := countPending(ctx, admin, 1); err != nil {
			return 0, err
		} else if pending > 0 {
			return wait, nil
		}
		after, err := countEvents(ctx, admin)
		if err != nil || after.GetEmitted() == before.GetEmitted() {
			return 0, err
		}
		return wait, nil
	})
}

// awaitEqualTotals is [AwaitDelivery] for a token that may not list lanes. The totals do not show which events are
// in parked or paused lanes, so it waits for those too.
func awaitEqualTotals(ctx context.Context, admin nodev1.AdminServiceClient, wait time.Duration) error {
	p := &patience{limit: wait}
	return p.repeat(ctx, func() (time.Duration, error) {
		totals, err := countEvents(ctx, admin)
		if err != nil || totals.GetAcknowledged() == totals.GetEmitted() {
			return 0, err
		}
		return wait, nil
	})
}

// PendingEvents counts the unacknowledged events in all lanes that are neither parked nor paused.
func PendingEvents(ctx context.Context, admin nodev1.AdminServiceClient) (uint64, error) {
	return countPending(ctx, admin, math.MaxUint64)
}

// countPending is like [PendingEvents], but stops once it has found enough, because a sink that is down can have millions
// of lanes.
func countPending(ctx context.Context, admin nodev1.AdminServiceClient, enough uint64) (pending uint64, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	err := EachLane(ctx, admin, &nodev1.ListLanesRequest{}, func(l Lane) error {
		if l.Info.GetLane().GetStatus() == recordv1.Lane_ACTIVE {
			pending += l.Waiting()
		}
		if pending >= enough {
			return errEnough
		}
		return nil
	})
	if pending >= enough {
		return pending, nil
	}
	return pending, err
}
