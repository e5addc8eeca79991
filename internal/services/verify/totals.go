package verify

import (
	"context"
	"fmt"
	"time"

	"writ/base/metastate"
	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// CountEvents adds up the event counters of all shards. Unlike the comparison of lanes, it covers the lanes
// that have been removed. An event is emitted, applied and acknowledged in that order, and the counters only
// rise, so it reads them in the opposite order.
func (a *Auditor) CountEvents(ctx context.Context) (*nodev1.CountEventsResponse, error) {
	var sums [3]uint64
	var skipped uint64
	for i, counter := range [...]func(*recordv1.Counters) uint64{
		(*recordv1.Counters).GetConfirmed, (*recordv1.Counters).GetApplied, (*recordv1.Counters).GetNumbered,
	} {
		answers, err := route.AllShards(ctx, a.cluster.Map(), func(ctx context.Context, shard uint32) (*nodev1.LookupLanesResponse, error) {
			return a.cluster.LookupLanes(ctx, &nodev1.LookupLanesRequest{Shard: shard})
		})
		if err != nil {
			return nil, err
		}
		skipped = 0
		for _, answer := range answers {
			skipped += answer.GetCounters().GetSkipped()
			sums[i] += counter(answer.GetCounters())
		}
	}
	totals := &nodev1.CountEventsResponse{Acknowledged: sums[0], Emitted: sums[2], Skipped: &skipped}
	surplus, known := metastate.AppliedSurplus(a.cluster.Meta())
	if !known {
		return totals, nil
	}
	applied := int64(sums[1]) - surplus
	totals.Applied = new(uint64(max(applied, 0)))
	totals.Phantoms, totals.Lost = uint64(max(applied-int64(sums[2]), 0)), uint64(max(int64(sums[0])-applied, 0))
	if totals.GetPhantoms() > 0 {
		totals.Finding = fmt.Sprintf("totals: the cluster has applied more events than it has emitted, by at least %d", totals.GetPhantoms())
	} else if totals.GetLost() > 0 {
		totals.Finding = fmt.Sprintf("totals: the cluster has acknowledged more events than it has applied, by at least %d", totals.GetLost())
	}
	return totals, nil
}

// checkTotals compares the cluster's totals if the shard is the first one, so that only one leader does it. It
// rests while that shard's state hash is unchanged, so that an idle cluster stays quiet.
//
// Events in flight can hide a difference, so a finding stays until the totals are equal.
func (p *pass) checkTotals(ctx context.Context, hash string) {
	s := p.known
	if p.store.Range().First != 0 || hash == s.totalsHash && len(s.totals) == 0 && time.Since(s.totalsAt) < maxAuditAge {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	totals, err := p.CountEvents(ctx)
	if err != nil {
		return // a shard without a leader has its own alert, and the next round tries again
	}
	s.totalsHash, s.totalsAt = hash, time.Now()
	finding := totals.GetFinding()
	if finding != "" && len(s.totals) == 0 {
		p.count(p.replica.Shard(), Totals, finding)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if finding != "" {
		s.totals = []string{finding}
	} else if totals.GetAcknowledged() == totals.GetEmitted() {
		s.totals = nil
	}
}
