package purge

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"writ/actors/entity"
	"writ/actors/internal/admission"
	"writ/actors/internal/config"
	"writ/actors/internal/ports"
	"writ/actors/internal/relay"
	"writ/internal/format"
	"writ/internal/util/pause"
	"writ/internal/util/protoref"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// A shard's leader removes idle lanes in sweeps (decision 0051). A sweep reads all lanes and then all
// marks, one page at a time:
//
//  1. It removes each drained lane that has been idle for the window of its source's kind. This needs
//     nothing from the destination.
//  2. It asks the sources' shards which lanes of its idle marks they have removed. The answer has a fence.
//  3. It removes those marks, and raises the fence.
//
// A sweep stores nothing about its progress. A new leader starts from the beginning. Time only selects the
// lanes, and removing one at any other time would be just as safe. Lanes to sinks are left alone.
const (
	// maxSwept is the number of lanes or marks that one page of a sweep reads.
	maxSwept = 8192
	// maxRewritten is the size of the entity records from which a removal record takes no more lanes.
	maxRewritten = 1 << 20
	// sweepsPerWindow is the number of sweeps that begin within the shortest window of any kind.
	sweepsPerWindow = 4
)

// sweeper is the progress of a leader's sweeps.
type sweeper struct {
	// cancel stops the running page. It is nil if no page is running.
	cancel context.CancelFunc
	// began is when the latest sweep began.
	began time.Time
	// next is the next page of the current sweep, or nil between two sweeps.
	next         *sweepPage
	failingSince time.Time
}

// sweepPage is one page of a sweep. It runs in its own goroutine.
type sweepPage struct {
	Shard
	cfg *config.Config

	marks    bool   // the sweep has reached the marks
	position string // where the page begins; after it has run, where the next one does
	// unreachable holds the shards that have failed to answer. The rest of the sweep does not wait for them.
	unreachable map[uint32]bool
	removed     int
	err         error // the first error of the sweep
}

// startSweepPage starts the next page of the current sweep, or a new sweep if one is due.
func (p *Purger) startSweepPage() {
	s := &p.sweeper
	if s.cancel != nil || p.cfg.Format() < format.IdleLanes {
		return
	}
	if s.next == nil {
		if time.Since(s.began) < p.sweepInterval() {
			return
		}
		s.began, s.next = time.Now(), &sweepPage{Shard: p.Shard, cfg: p.cfg, unreachable: map[uint32]bool{}}
	}
	ctx, cancel := context.WithCancel(p.Leadership.Context())
	page := s.next
	s.cancel = cancel
	p.system.Go(func() {
		defer cancel()
		page.err = cmp.Or(page.err, page.run(ctx))
		p.system.Send(p.Actor, &Message{from: p, sweep: page})
	})
}

func (p *Purger) sweepInterval() time.Duration {
	shortest := config.DefaultWindow
	for def := range p.cfg.Registry.All() {
		shortest = min(shortest, p.cfg.WindowOf(def))
	}
	return max(shortest/sweepsPerWindow, minPurgeRetry)
}

// endSweepPage continues after a page. If the page found little to remove, the next one waits for a tick,
// which bounds the cost of reading lanes that are in use.
func (p *Purger) endSweepPage(page *sweepPage) {
	s := &p.sweeper
	s.cancel = nil
	switch {
	case page.position == "" && page.marks:
		s.next = nil
		p.report(page.err, &s.failingSince, "idle lanes")
	case page.position == "":
		page.marks = true
		p.startSweepPage()
	case page.removed >= maxSwept/16:
		p.startSweepPage()
	}
}

// run reads the page, and removes what is idle in it.
func (s *sweepPage) run(ctx context.Context) (err error) {
	now, windows := s.Leadership.LogTime(), map[string]time.Duration{}
	for def := range s.cfg.Registry.All() {
		windows[def.Name()] = s.cfg.WindowOf(def)
	}
	otherWindow := windowOf(s.cfg, nil)
	idle := func(source, destination entity.Ref, usedAt int64) bool {
		_, toEntity := windows[destination.Kind]
		return toEntity && now-usedAt >= int64(cmp.Or(windows[source.Kind], otherWindow))
	}
	var batches [][]*recordv1.IdleLane
	var bytes int
	s.removed = 0
	s.position, err = s.Store.ScanIdle(s.marks, s.position, maxSwept, idle, func(lane *recordv1.IdleLane, rewritten int) {
		if len(batches) == 0 || len(batches[len(batches)-1]) == relay.MaxBatchLanes || rewritten > 0 && bytes >= maxRewritten {
			batches, bytes = append(batches, nil), 0
		}
		batches[len(batches)-1], bytes = append(batches[len(batches)-1], lane), bytes+rewritten
	})
	if err != nil {
		return err
	}
	if s.marks {
		return s.removeMarks(ctx, slices.Concat(batches...))
	}
	for _, lanes := range batches {
		if err := s.commit(ctx, &recordv1.Purge{Step: recordv1.Purge_REMOVE_IDLE_LANES, Lanes: lanes}, "source"); err != nil {
			return err
		}
	}
	return nil
}

// removeMarks removes those of the marks whose lanes have been removed.
func (s *sweepPage) removeMarks(ctx context.Context, marks []*recordv1.IdleLane) (failed error) {
	byShard := map[uint32][]*recordv1.IdleLane{}
	for _, mark := range marks {
		shard := s.cfg.ShardOf(protoref.Entity(mark.GetSource()))
		byShard[shard] = append(byShard[shard], mark)
	}
	var steps []*recordv1.Purge
	for _, shard := range slices.Sorted(maps.Keys(byShard)) {
		for lanes := range slices.Chunk(byShard[shard], relay.MaxBatchLanes) {
			if s.unreachable[shard] {
				break
			}
			step, err := s.ask(ctx, shard, lanes)
			s.unreachable[shard], failed = err != nil, cmp.Or(failed, err)
			if len(step.GetLanes()) > 0 {
				steps = append(steps, step)
			}
		}
	}
	if len(steps) > 0 && !pause.For(ctx, fenceAge) {
		return ctx.Err()
	}
	for _, step := range steps {
		if err := s.commit(ctx, step, "destination"); err != nil {
			return err
		}
	}
	return failed
}

// ask asks a shard which of some lanes it has removed, and returns the step that removes their marks.
func (s *sweepPage) ask(ctx context.Context, shard uint32, lanes []*recordv1.IdleLane) (*recordv1.Purge, error) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.SendTimeout)
	defer cancel()
	question := &recordv1.Purge{Step: recordv1.Purge_FIND_REMOVED_LANES, Lanes: lanes}
	req := requestFor(question, protoref.Entity(lanes[0].GetSource()), protoref.Entity(lanes[0].GetDestination()))
	req.Shard = shard
	answer, err := relay.DeliverOne(ctx, s.cfg.Courier, req)
	return answer.GetPurge(), err
}

// commit proposes a step and waits for its result, so that commands are committed between two steps.
func (s *sweepPage) commit(ctx context.Context, step *recordv1.Purge, end string) error {
	result := make(chan error, 1)
	s.Leadership.Propose(&recordv1.Record{Body: &recordv1.Record_Purge{Purge: step}}, func(err error) { result <- err })
	select {
	case err := <-result:
		if err == nil {
			s.removed += len(step.GetLanes())
			s.cfg.Metrics.Add(ports.IdleLanesRemoved, end, len(step.GetLanes()))
		}
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// findRemoved answers a destination's shard with those of the lanes that this shard has removed, and with a
// fence above every delivery of their events. It may run in any goroutine.
func (p *Purger) findRemoved(c *admission.Call, lanes []*recordv1.IdleLane) {
	own := p.Store.Range()
	step := &recordv1.Purge{Step: recordv1.Purge_REMOVE_IDLE_MARKS, SourceFirst: own.First, SourceLast: own.Last}
	var err error
	for _, lane := range lanes {
		source := protoref.Entity(lane.GetSource())
		if !own.Contains(sharding.Hash(source)) { // the asking node has missed a split
			continue
		}
		stored, unread := p.Store.Lane(source, protoref.Entity(lane.GetDestination()))
		err = cmp.Or(err, unread)
		if stored == nil {
			step.Lanes = append(step.Lanes, lane)
		}
	}
	if err == nil {
		step.RemovedThrough, err = p.Store.LanesRemovedThrough()
	}
	if err != nil {
		c.Refuse(entity.Errorf(entity.NotExecuted, "shard %d cannot read its lanes: %v", p.Number, err))
		return
	}
	step.Fence = p.sender.NewFence(p.Leadership)
	// A deposed leader may have missed a lane, or seen its successor remove one. Its fence would be too low.
	p.Leadership.Barrier(func(err error) {
		if err != nil {
			c.Refuse(err)
			return
		}
		c.Answer(&nodev1.DeliverResponse{Purge: step}, nil)
	})
}
