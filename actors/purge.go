package actors

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"writ/actors/entity"
	"writ/actors/sink"
	"writ/internal/fault"
	"writ/internal/format"
	"writ/internal/util/protoref"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// A shard's leader removes deleted entities, and the lanes from and to them, in passes:
//
//  1. It asks the sources of a due entity's marks to queue their lanes for closing.
//  2. It closes its own drained lanes: those that are queued, and those of due entities.
//  3. It has their destinations remove the marks (fence.go), and then removes the lanes.
//  4. It removes each due entity that has nothing left, and reschedules the others.
//
// Each step is a record that Apply checks, and the queue is in the store, so a new leader carries
// on. Activations take no part. One that still holds a removed number has its next record refused,
// and is replaced.
const (
	// purgePage bounds the entities, and the queued lanes, of one pass.
	purgePage = 2048
	// purgePeers bounds the lanes and the marks that a pass takes of one entity.
	purgePeers = 256
	// fenceAge is how old a fence is when it takes effect, so that it stops few live deliveries.
	fenceAge = 500 * time.Millisecond
	// An entity that still has lanes is looked at again after a slice of its window, within these bounds.
	minPurgeRetry = 2 * time.Second
	maxPurgeRetry = time.Hour
)

// purged tells a shard actor that a pass is over.
type purged struct {
	leadership Leadership
	behind     laneName
	more       bool
}

// purger is the shard actor's side of the passes.
type purger struct {
	running bool
	// behind is where the next pass goes on among the queued lanes: those whose destination is
	// down must not keep the others from their turn.
	behind laneName
}

// purge starts a pass, unless one is running.
func (g *shardActor) purge() {
	cfg := &g.rt.cfg
	if g.purger.running || !g.shard.store.UsesPurge() || cfg.Format() < format.Purge {
		return
	}
	g.purger.running = true
	p := &purgePass{rt: g.rt, shard: g.shard, leadership: g.leadership, behind: g.purger.behind}
	g.rt.wg.Go(func() {
		ctx, cancel := context.WithCancel(p.leadership.Context())
		defer cancel()
		defer context.AfterFunc(p.rt.sender.life, cancel)()
		err := p.run(ctx)
		if err != nil && ctx.Err() == nil {
			p.rt.cfg.Metrics.Add(PurgeFailures, "", 1)
			p.rt.log.Debug("a purge pass failed", slog.Uint64("shard", uint64(p.shard.number)), errAttr(err))
		}
		p.rt.send(p.shard.shardActor, &purged{p.leadership, p.behind, p.more && err == nil})
	})
}

func (g *shardActor) passEnded(m *purged) {
	if m.leadership != g.leadership {
		return
	}
	g.purger = (purger{behind: m.behind})
	if m.more && g.leads() {
		g.purge()
	}
}

type purgePass struct {
	rt         *Runtime
	shard      *shard
	leadership Leadership
	behind     laneName
	more       bool // a page was full

	lanes    map[laneName]uint64 // to be closed, with what they have confirmed
	requests []*nodev1.DeliverRequest
	entities []*recordv1.Purge
	idle     []*call
}

func (p *purgePass) run(ctx context.Context) error {
	if err := p.plan(); err != nil {
		return err
	}
	// After the plan: whatever it has seen confirmed was sent with a lower stamp.
	fence := stampOf(p.leadership, p.rt.ticks.Add(1))
	p.expire(ctx)
	_, asked := p.send(ctx, p.requests)
	closed := p.closeLanes(ctx, fence)
	return errors.Join(asked, closed, p.propose(ctx, p.entities))
}

// plan reads what is due.
func (p *purgePass) plan() error {
	p.lanes = map[laneName]uint64{}
	store, queued := p.shard.store, 0
	err := store.QueuedLanes(p.behind.source, p.behind.destination, purgePage, func(source, destination entity.Ref) {
		p.behind, queued = laneName{source, destination}, queued+1
		p.lanes[p.behind] = 0
	})
	p.more = queued == purgePage
	if !p.more {
		p.behind = laneName{}
	}
	var due []entity.Ref
	// After a restore nothing expires before the waiting events have arrived. Queued lanes go on:
	// a closed one would keep its source from taking those events.
	if err == nil && !p.rt.cfg.timersHeld() {
		due, err = store.DueEntities(p.leadership.LogTime(), purgePage)
	}
	if err != nil {
		return err
	}
	p.more = p.more || len(due) == purgePage
	for _, ref := range due {
		if len(p.lanes)+len(p.requests) >= 2*purgePage {
			p.more = true
			break
		}
		if err := p.planEntity(ref); err != nil {
			return err
		}
	}
	for name := range p.lanes {
		lane, err := store.Lane(name.source, name.destination)
		if err != nil {
			return err
		}
		p.lanes[name] = lane.GetConfirmed()
	}
	return nil
}

func (p *purgePass) planEntity(ref entity.Ref) error {
	rec, err := p.shard.store.Entity(ref)
	if err != nil || rec.GetDue() == 0 || rec.GetDue() > p.leadership.LogTime() { // it was used meanwhile
		return err
	}
	def := p.rt.cfg.Registry.Kind(ref.Kind)
	step := &recordv1.Purge{Step: recordv1.Purge_RESCHEDULE, Entity: protoref.Of(ref), Number: rec.GetVersion(), Due: p.rt.purgeRetry(p.leadership, def)}
	ledger, _ := sink.LedgerOf(rec) // one that cannot be read is treated as any other state
	destinations, sources, err := p.shard.store.Peers(ref, purgePeers)
	switch {
	case err != nil:
		return err
	case def == nil && ledger != nil && len(sources) > 0:
		step.Due = 0 // a sink's entity is due again when its next mark is removed
	case def == nil && len(ledger.GetPending()) > 0: // it waits for its calls
	case def == nil && ledger != nil, rec.GetState() == nil && def != nil && def.PurgesDeleted():
		step.Step = recordv1.Purge_REMOVE_ENTITY
		for _, to := range destinations {
			p.lanes[laneName{ref, to}] = 0
		}
		for _, from := range sources {
			p.requests = append(p.requests, purgeRequest(&recordv1.Purge{Step: recordv1.Purge_QUEUE_LANE}, from, ref))
		}
	case def == nil: // a node with a newer version may know the kind
	case rec.GetState() != nil && def.IdleExpiry() > 0:
		// If the entity is deleted its version rises, and the step is refused.
		p.idle = append(p.idle, &call{ref: ref, work: &idleExpiry{rec.GetVersion()}})
	default:
		step.Due = 0 // the kind has dropped the option
	}
	p.entities = append(p.entities, step)
	return nil
}

// purgeRetry is the log time at which an entity is looked at again.
func (r *Runtime) purgeRetry(leadership Leadership, def *entity.Definition) int64 {
	window := defaultWindow
	if def != nil {
		window = r.cfg.window(def)
	} else if r.cfg.Window != nil {
		window = r.cfg.Window("")
	}
	return later(leadership.LogTime(), min(max(window/windowSlices, minPurgeRetry), maxPurgeRetry))
}

// closeLanes takes lanes through all their steps. Those that get stuck stay in the queue.
func (p *purgePass) closeLanes(ctx context.Context, fence []byte) error {
	if len(p.lanes) == 0 {
		return nil
	}
	select {
	case <-time.After(fenceAge):
	case <-ctx.Done():
		return ctx.Err()
	}
	names := slices.SortedFunc(maps.Keys(p.lanes), func(a, b laneName) int {
		return cmp.Or(compareRefs(&a.source, &b.source), compareRefs(&a.destination, &b.destination))
	})
	var steps []*recordv1.Purge
	for _, name := range names {
		steps = append(steps, &recordv1.Purge{
			Step: recordv1.Purge_CLOSE_LANE, Entity: protoref.Of(name.source), Other: protoref.Of(name.destination), Number: p.lanes[name],
		})
	}
	if err := p.propose(ctx, steps); err != nil {
		return err
	}
	var requests []*nodev1.DeliverRequest
	own := p.shard.store.Range()
	for _, name := range names {
		lane, err := p.shard.store.Lane(name.source, name.destination)
		if err != nil {
			return err
		}
		if lane.GetClosing() {
			step := &recordv1.Purge{Step: recordv1.Purge_REMOVE_MARK, Number: lane.GetConfirmed(), Fence: fence, SourceFirst: own.First, SourceLast: own.Last}
			requests = append(requests, purgeRequest(step, name.destination, name.source))
		}
	}
	// A deposed leader may have read a lane that its successor closed. Its own fence would be too low.
	if err := p.await(ctx, 1, func(_ int, done func(error)) { p.leadership.Barrier(done) }); err != nil {
		return err
	}
	if err := fault.Point(fault.LaneClosed); err != nil {
		return err
	}
	removed, failed := p.send(ctx, requests)
	if err := fault.Point(fault.MarkRemoved); err != nil {
		return err
	}
	steps = steps[:0]
	for _, req := range removed {
		row := req.GetRows()[0]
		steps = append(steps, &recordv1.Purge{Step: recordv1.Purge_REMOVE_LANE, Entity: row.GetSource(), Other: row.GetDestination()})
	}
	return errors.Join(failed, p.propose(ctx, steps))
}

// purgeRequest asks the shard of an entity for a step. It travels as a delivery of an empty row.
func purgeRequest(step *recordv1.Purge, to, from entity.Ref) *nodev1.DeliverRequest {
	return &nodev1.DeliverRequest{Purge: step, Rows: []*recordv1.Row{{Source: protoref.Of(from), Destination: protoref.Of(to), LaneSequence: 1}}}
}

// send returns the requests that were carried out, and the error of one that was not.
func (p *purgePass) send(ctx context.Context, requests []*nodev1.DeliverRequest) (done []*nodev1.DeliverRequest, failed error) {
	byShard := map[uint32][]int{}
	results := make([]error, len(requests))
	for i, req := range requests {
		shard := p.rt.shardOf(protoref.Entity(req.GetRows()[0].GetDestination()))
		byShard[shard], results[i] = append(byShard[shard], i), errNoAnswer
	}
	ctx, cancel := context.WithTimeout(ctx, p.rt.cfg.SendTimeout)
	defer cancel()
	var shards sync.WaitGroup
	for _, all := range byShard {
		shards.Go(func() {
			for places := range slices.Chunk(all, batchLanes) {
				batch := &nodev1.DeliverBatchRequest{}
				for _, i := range places {
					batch.Lanes = append(batch.Lanes, requests[i])
				}
				if p.rt.cfg.Courier.DeliverBatch(ctx, batch, func(lane int, _ *nodev1.DeliverResponse, err error) { results[places[lane]] = err }) != nil {
					return
				}
			}
		})
	}
	shards.Wait()
	for i, err := range results {
		failed = cmp.Or(failed, err)
		if err == nil {
			done = append(done, requests[i])
		}
	}
	return done, failed
}

// propose commits steps. A step that Apply refuses is out of date, which is no error.
func (p *purgePass) propose(ctx context.Context, steps []*recordv1.Purge) error {
	for page := range slices.Chunk(steps, batchLanes) { // commands get in between
		if err := p.await(ctx, len(page), func(i int, done func(error)) {
			p.leadership.Propose(&recordv1.Record{Body: &recordv1.Record_Purge{Purge: page[i]}}, func(err error) {
				if err == nil {
					p.rt.cfg.Metrics.Add(PurgeSteps, page[i].GetStep().String(), 1)
				} else if e, ok := errors.AsType[*entity.Error](err); ok && e.Details["refused"] == "version" {
					err = nil
				}
				done(err)
			})
		}); err != nil {
			return err
		}
	}
	return nil
}

// await starts n pieces of work, and returns the first of their errors.
func (p *purgePass) await(ctx context.Context, n int, start func(i int, done func(error))) (failed error) {
	results := make(chan error, n)
	for i := range n {
		start(i, func(err error) { results <- err })
	}
	for range n {
		select {
		case err := <-results:
			failed = cmp.Or(failed, err)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return failed
}

// expire has idle entities deleted by their activations, which may be answering reads. One that
// fails is rescheduled with the others.
func (p *purgePass) expire(ctx context.Context) {
	for page := range slices.Chunk(p.idle, maxFiring/2) {
		_ = p.await(ctx, len(page), func(i int, done func(error)) {
			c := page[i]
			c.shard, c.metrics, c.done = &p.shard.timers, p.rt.cfg.Metrics, func(a answer) { done(a.err) }
			c.shard.items.Add(1)
			p.rt.send(p.shard.shardActor, c)
		})
	}
}

// idleExpiry deletes an entity that is still at a version.
type idleExpiry struct{ version uint64 }

func (a *activation) expireIdle(c *call, x *idleExpiry) {
	timers, err := a.shard.store.TimerNames(a.ref, 1)
	if err != nil || len(timers) > 0 || a.current.version != x.version { // one that waits for a timer is not idle
		c.answer(nil, err)
		return
	}
	a.deleteWithoutHandler(c, func() { a.rt.cfg.Metrics.Add(EntitiesExpired, "", 1) })
}

// schedulePurge has a commit say when its entity is due, and where a new entity's events begin.
func (a *activation) schedulePurge(commit *recordv1.Commit) {
	if commit.GetBaseVersion() == 0 {
		commit.SequenceFloor = a.floor
	}
	if a.def == nil || !a.def.PurgesDeleted() && a.def.IdleExpiry() == 0 || a.rt.cfg.Format() < format.Purge {
		return
	}
	if a.def.PurgesDeleted() {
		commit.PurgeAt = a.expiry()
	}
	if idle := a.def.IdleExpiry(); idle > 0 {
		commit.ExpireAt = expiry(a.leadership.LogTime(), idle) // in slices, so that few commits move it
	}
}

// takePurge commits a step that another shard asks for.
func (g *shardActor) takePurge(c *call, d *delivery) {
	step := &recordv1.Purge{Step: d.purge.GetStep(), Entity: protoref.Of(c.ref), Other: protoref.Of(d.source)}
	switch step.GetStep() { //nolint:exhaustive // a shard takes the others by itself
	case recordv1.Purge_QUEUE_LANE:
	case recordv1.Purge_REMOVE_MARK:
		step.Number, step.Fence = d.purge.GetNumber(), d.purge.GetFence()
		step.SourceFirst, step.SourceLast = d.purge.GetSourceFirst(), d.purge.GetSourceLast()
		step.Due = g.rt.purgeRetry(g.leadership, nil)
	default:
		c.refuse(entity.Errorf(entity.Invalid, "a delivery cannot ask for the step %v", step.GetStep()))
		return
	}
	g.leadership.Propose(&recordv1.Record{Body: &recordv1.Record_Purge{Purge: step}}, func(err error) { c.answer(&nodev1.DeliverResponse{}, err) })
}
