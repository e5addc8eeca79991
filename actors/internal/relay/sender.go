package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/internal/actorsystem"
	"writ/actors/internal/config"
	"writ/actors/internal/small"
	"writ/actors/sink"
	"writ/base/fair"
	"writ/base/fault"
	"writ/base/fault/boundary"
	"writ/base/model"
	"writ/base/observe"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// These constants limit the size of a batch, and the size of one lane's delivery within a batch. An event that
// is larger than maxBatchBytes is sent alone.
const (
	MaxBatchLanes = 256
	maxBatchBytes = 1 << 20
	maxLaneEvents = 512
	// smallLaneBytes is a size limit that saves memory in two ways. First, a queued delivery keeps its event
	// in memory only if the event is no larger than this. Second, once the events in flight to a shard reach
	// a quarter of Limits.ShardBytes, each new delivery to that shard is limited to this size.
	smallLaneBytes = 2 << 10
	// minWindow is the number of deliveries that may be in flight even to a slow entity.
	minWindow = 16
)

var (
	errEventGone = errors.New("the event is no longer in the outbox")
	// ErrNoAnswer is the error of a lane whose batch has ended without an answer for it.
	ErrNoAnswer = errors.New("the destination's node gave no answer for the lane")
)

// job is one delivery of a lane's next events. A relay passes it to Sender.queue, and the Sender then owns it
// until it sends the job back to the relay, which happens once. Only the relay may access job.lane.
type job struct {
	relay   *relay
	lane    *Lane
	to      model.Ref
	from    uint64
	attempt int             // 1 plus the number of failures and refusals since the lane's last success
	events  []*recordv1.Row // if nil, the events are read when the batch is packed
	limit   int             // the most events to read
	awaited bool            // set if a caller or a saga waits for one of the events
	poll    bool            // set if a stand-in is sent for the event, because its call is running or queued
	polled  bool            // set for a poll, and for the event that a poll has asked for
	// outdated is set by the relay when an operator has changed the lane after this delivery was created. An
	// outdated delivery is not put into a batch. If it was already sent, its answer still advances
	// Lane.applied, but a refusal does not count as a failed attempt.
	outdated atomic.Bool

	inline    [1]*recordv1.Row // backs events if there is only one
	ordinal   []byte
	base      uint64 // the stored lane's sequence numbers begin at base+1
	recipient *recipient
	packed    time.Time
	inShares  bool // set if the shares of its route count the job
	bytes     int64
	spans     []observe.Span

	last   uint64 // the sequence of the last event that was sent, or 0
	answer *nodev1.DeliverResponse
	err    error
}

// Sender packs the deliveries (jobs) of all relays on a node into batches by destination shard, and sends the
// batches for one node together. It returns each job to its relay as soon as that job is answered, without
// waiting for the rest of the batch. A Sender is safe for concurrent use.
type Sender struct {
	cfg     *config.Config
	system  *actorsystem.System
	ticks   atomic.Uint64   // the counter in the ordinals that order deliveries; see ordinal.go
	bundler config.Bundler  // nil if the transport is not a Bundler
	life    context.Context //nolint:containedctx // ends the batches in flight at close
	cancel  context.CancelFunc
	wg      sync.WaitGroup

	// began holds the ordinal at which each current leadership has begun.
	began sync.Map

	mu     sync.Mutex
	routes map[routeKey]*route
	shared map[slotKey]*sendSlot
}

// routeKey identifies a route, which is a queue of deliveries to one shard. Lanes that are likely to be slow
// get separate routes, so that the other lanes never queue behind them.
type routeKey struct {
	shard   uint32
	retry   bool // set for lanes whose last delivery failed or was refused
	outside bool // set for lanes whose destination is a sink, or any other kind that this binary does not define
	polled  bool // set for lanes that poll, which must not wait behind the payloads of new calls
}

// outsideTimeouts is the factor by which the timeout of a batch to sinks exceeds Config.SendTimeout.
const outsideTimeouts = 4

// outsideCopies is how many times its size a call to a sink reserves. Routes to sinks send that much less at once,
// because further deliveries would only wait for memory at their destination, and time out there.
const outsideCopies = 4

// unanswered counts deliveries in flight.
type unanswered struct {
	lanes int
	bytes int64
}

// route queues the deliveries to one destination shard. Its deliveries in flight may use up to half of that
// shard's limits (ShardCalls and ShardBytes). Those to any one entity may use up to a quarter of that entity's
// limits (EntityCalls and EntityBytes), and half of the route's bytes. Kinds and tenants share the route fairly.
type route struct {
	unanswered
	laneShares, byteShares fair.Shares
	key                    routeKey
	timeout                time.Duration            // for one batch
	recipients             map[model.Ref]*recipient // the recipients that have jobs queued or in flight
	ready                  fair.Queue[*recipient]   // the recipients that can send a queued job, in round-robin order
	open                   int                      // number of batches in flight
	queued                 int                      // number of queued jobs
	awaited                int                      // number of those that somebody waits for
	slot                   *sendSlot                // set while the route is scheduled for a network call
	alone                  sendSlot                 // schedules the route's batches when they are not bundled with those of other routes
}

// recipient holds the deliveries that are queued or in flight for one destination entity.
type recipient struct {
	unanswered
	owner fair.Owner
	// window limits the deliveries in flight. It shrinks while their answers are slow, so that the others wait here
	// instead of timing out at the entity.
	window int
	jobs   []*job
	ready  bool // set while the recipient is in route.ready, or while one of its jobs is being packed
}

// NewSender returns the sender of a runtime. Stop it with Close.
func NewSender(cfg *config.Config, system *actorsystem.System) *Sender {
	life, cancel := context.WithCancel(context.Background())
	bundler, _ := cfg.Transport.(config.Bundler)
	return &Sender{
		cfg: cfg, system: system, bundler: bundler, life: life, cancel: cancel,
		routes: map[routeKey]*route{}, shared: map[slotKey]*sendSlot{},
	}
}

// queue adds deliveries to the queues (the routes) of their destinations' shards.
func (s *Sender) queue(jobs []*job) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, j := range jobs {
		s.add(j)
	}
}

// add queues one delivery. The caller holds mu.
func (s *Sender) add(j *job) {
	key := routeKey{retry: j.attempt > 1, outside: s.cfg.Registry.Kind(j.to.Kind) == nil, polled: j.polled}
	key.shard = s.cfg.ShardOf(j.to)
	r := s.routes[key]
	if r == nil {
		r = &route{key: key, recipients: map[model.Ref]*recipient{}, timeout: s.cfg.SendTimeout}
		if key.outside {
			r.timeout *= outsideTimeouts
		}
		s.routes[key] = r
	}
	j.recipient = r.recipients[j.to]
	if j.recipient == nil {
		j.recipient = &recipient{owner: fair.Owner{Tenant: j.to.Tenant, Kind: j.to.Kind}, window: s.maxWindow()}
		r.recipients[j.to] = j.recipient
	}
	j.recipient.jobs = append(j.recipient.jobs, j)
	r.queued++
	if j.awaited {
		r.awaited++
	}
	s.offer(r, j.recipient)
}

// offer makes the destination entity t eligible for a batch, by adding it to the ready list of its shard's
// route r. It does so only if t has queued jobs and is below its limit of deliveries in flight. In either
// case it then schedules the route's next batch. The caller holds mu.
func (s *Sender) offer(r *route, t *recipient) {
	if !t.ready && len(t.jobs) > 0 && t.lanes < t.window && 4*t.bytes < min(s.cfg.Limits.EntityBytes, s.shardBytes(r)) {
		t.ready = true
		r.ready.Push(t, t.owner.Kind, t.owner.Tenant)
	}
	s.plan(r)
}

// sendable reports whether a route has a delivery ready, and is below its limits on deliveries in flight. The
// caller holds mu.
func (s *Sender) sendable(r *route) bool {
	if r.ready.Len() == 0 || s.life.Err() != nil {
		return false
	}
	return !s.contended(r) || r.ready.HasReady(func(t *recipient) bool { return s.fits(r, t) })
}

// contended reports whether a route has so much in flight that it matters for whom. The caller holds mu.
func (s *Sender) contended(r *route) bool {
	lanes, bytes := s.limitsOf(r)
	return fair.Contended(int64(r.lanes), lanes) || fair.Contended(r.bytes, bytes)
}

// fits reports whether a route has room for a delivery to t. The caller holds mu.
func (s *Sender) fits(r *route, t *recipient) bool {
	lanes, bytes := s.limitsOf(r)
	return r.laneShares.Allows(t.owner, int64(r.lanes), lanes) && r.byteShares.Allows(t.owner, r.bytes, bytes)
}

// limitsOf returns the limits on a route's deliveries in flight. The caller holds mu.
func (s *Sender) limitsOf(r *route) (lanes, bytes int64) {
	return int64(s.cfg.Limits.ShardCalls+1) / 2, (s.shardBytes(r) + 1) / 2
}

func (s *Sender) maxWindow() int { return (s.cfg.Limits.EntityCalls + 3) / 4 }

// shardBytes returns Limits.ShardBytes, or less if the node's memory does not suffice for that many bytes on
// each route. The caller holds mu.
func (s *Sender) shardBytes(r *route) int64 {
	share := max(4*maxBatchBytes, s.cfg.WorkLimit()/int64(max(1, len(s.routes))))
	if r.key.outside {
		share /= outsideCopies
	}
	return min(s.cfg.Limits.ShardBytes, share)
}

// batch holds the jobs of one route that are sent together.
type batch struct {
	route   *route
	jobs    []*job // a job is set to nil when it has its answer
	bytes   int64
	events  int
	partial bool // set if deliveries have stayed in the route's queue
}

// pack builds one batch from the deliveries that are queued in the route r, and reads their events from the
// store. The caller holds mu, which pack releases during each read.
func (s *Sender) pack(r *route) *batch {
	p, now := &batch{route: r}, time.Now()
	for len(p.jobs) < MaxBatchLanes && p.bytes < maxBatchBytes && s.sendable(r) {
		t, ok := r.ready.PopFunc(func(t *recipient) bool { return s.fits(r, t) })
		if !ok { // the budget has just shrunk
			break
		}
		j, limit := small.Shift(&t.jobs), maxBatchBytes
		r.queued--
		if j.awaited {
			r.awaited--
		}
		if 4*r.bytes >= s.shardBytes(r) {
			limit = smallLaneBytes
		}
		r.lanes, t.lanes, j.packed = r.lanes+1, t.lanes+1, now
		s.mu.Unlock() // the store may have to wait for the disk
		err := j.read(limit)
		if err != nil {
			s.finish(r, j, nil, err)
		}
		s.mu.Lock()
		if err == nil {
			r.bytes, t.bytes, p.bytes = r.bytes+j.bytes, t.bytes+j.bytes, p.bytes+j.bytes
			p.events += len(j.events)
			if s.contended(r) {
				j.inShares = true
				r.laneShares.Add(t.owner, 1)
				r.byteShares.Add(t.owner, j.bytes)
			}
			if p.bytes <= maxBatchBytes {
				p.jobs = append(p.jobs, j)
			} else { // send this job alone, or the batch could exceed the message size limit
				r.open++
				s.wg.Go(func() { s.send("", &batch{route: r, jobs: []*job{j}}) })
			}
		}
		t.ready = false
		s.offer(r, t)
	}
	r.open++
	p.partial = r.queued > 0
	return p
}

// read loads the events to deliver from the store, unless the job already has them. All events of a delivery
// must have been emitted in the same cluster epoch, so read stops before the first event of another epoch.
func (j *job) read(bytes int) error {
	// Take the delivery's ordinal, which orders it relative to purges (see ordinal.go), before
	// checking that the relay is running. A relay must never send with an ordinal that was taken after it
	// stopped.
	j.ordinal = ordinalOf(j.relay.Leadership, j.relay.sender.ticks.Load())
	if j.relay.stopped() {
		return context.Canceled
	}
	// Check in the store, after taking the ordinal, that the first event is still unacknowledged. If it is
	// acknowledged, a purge may already have removed the destination's applied mark. The destination then
	// recognizes a duplicate only if its ordinal is older than the purge. This delivery's ordinal could be newer,
	// so the event would be applied a second time.
	stored, err := j.relay.Store.Lane(j.relay.Ref, j.to)
	if err != nil {
		return fmt.Errorf("read the lane: %w", err)
	}
	if j.from <= stored.GetConfirmed() || j.from > stored.GetNumbered() {
		return errEventGone
	}
	j.base = stored.GetBase()
	if j.events == nil {
		events, err := j.relay.Store.Rows(j.relay.Ref, j.to, j.from, j.limit, bytes)
		if err != nil {
			return fmt.Errorf("read events: %w", err)
		}
		if len(events) == 0 || events[0].GetLaneSequence() != j.from {
			return errEventGone
		}
		if err := markWithdrawn(j.relay.Store, j.relay.Ref, events); err != nil {
			return fmt.Errorf("read a saga: %w", err)
		}
		j.events = events
	}
	// Check whether an operator has changed the lane, but only after reading the events. Otherwise an event
	// that was emitted after the operator paused the lane could be sent.
	if j.outdated.Load() {
		return context.Canceled
	}
	if err := j.relay.sender.checkDirect(j.relay.Leadership, j.events[0]); err != nil {
		j.relay.Errors.giveUpDirect(j.relay.Ref, j.to, j.events[0])
		return err
	}
	if j.poll && j.events[0].GetEvent() != nil { // a poll would not carry an operator's skip
		j.events = []*recordv1.Row{sink.Poll(j.events[0])}
	}
	j.events = withOpening(j.events, stored)
	for i, event := range j.events {
		if event.GetEpoch() != j.events[0].GetEpoch() {
			j.events = j.events[:i]
			break
		}
		j.last, j.bytes = event.GetLaneSequence(), j.bytes+int64(proto.Size(event))
	}
	return nil
}

// send delivers batches in one call, and returns each of their jobs to its relay with the result. The
// parameter "node" names the receiving node, and is used only if there are several batches.
func (s *Sender) send(node string, batches ...*batch) {
	boundary.Reach(boundary.BeforeSend)
	if err := fault.Point(fault.BeforeSend); err != nil {
		for _, p := range batches {
			s.end(p, err)
		}
		return
	}
	requests := make([]*nodev1.DeliverBatchRequest, len(batches))
	for i, p := range batches {
		requests[i] = s.request(p)
	}
	answered := func(batch, lane int, answer *nodev1.DeliverResponse, err error) {
		if p := batches[batch]; p.jobs[lane] != nil {
			j := p.jobs[lane]
			p.jobs[lane] = nil
			if err == nil && answer.GetApplied() > 0 {
				boundary.Reach(boundary.BeforeAck)
			}
			s.finish(p.route, j, answer, cmp.Or(fault.Point(fault.AfterSend), err))
		}
	}
	ctx, cancel := context.WithTimeout(s.life, batches[0].route.timeout)
	defer cancel()
	if len(batches) > 1 {
		s.bundler.DeliverBundle(ctx, node, requests, answered, func(batch int, err error) { s.end(batches[batch], err) })
		return
	}
	s.end(batches[0], s.cfg.Transport.DeliverBatch(ctx, requests[0],
		func(lane int, answer *nodev1.DeliverResponse, err error) {
			answered(0, lane, answer, err)
		}))
}

// end fails a batch's unanswered jobs, and stops counting the batch as in flight.
func (s *Sender) end(p *batch, err error) {
	for _, j := range p.jobs {
		if j != nil {
			s.finish(p.route, j, nil, cmp.Or(err, ErrNoAnswer))
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	p.route.open--
}

// request sorts the jobs of a batch and builds its request.
func (s *Sender) request(p *batch) *nodev1.DeliverBatchRequest {
	jobs := p.jobs
	// Group the lanes by destination entity, so that each destination can commit their events in one record.
	// Sort by emitter within a group, so that the order does not depend on which relay ran first and
	// simulations are repeatable.
	slices.SortFunc(jobs, func(a, b *job) int {
		if a.recipient != b.recipient {
			return CompareRefs(&a.to, &b.to)
		}
		return CompareRefs(&a.relay.Ref, &b.relay.Ref)
	})
	req, events := &nodev1.DeliverBatchRequest{Shard: p.route.key.shard, Lanes: make([]*nodev1.DeliverRequest, len(jobs))}, 0
	lanes := make([]nodev1.DeliverRequest, len(jobs))
	for i, j := range jobs {
		lanes[i].Rows, lanes[i].Stamp = j.events, j.ordinal
		req.Lanes[i], j.spans = &lanes[i], s.sendSpans(j, j.events)
		events += len(j.events)
	}
	s.cfg.Metrics.Add(config.RowsSent, "", events)
	boundary.Count(boundary.Sent, events)
	return req
}

// CompareRefs orders entities by id, kind and tenant.
func CompareRefs(a, b *model.Ref) int {
	if byID := cmp.Compare(a.ID, b.ID); byID != 0 {
		return byID
	}
	return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Tenant, b.Tenant))
}

// finish stores the answer or the error in j, stops counting j against the limits of its route and its
// recipient, and sends j back to its relay.
func (s *Sender) finish(r *route, j *job, answer *nodev1.DeliverResponse, err error) {
	j.err = err
	if err == nil {
		j.answer = answer
	}
	endSends(j.spans, j.events, answer, err)
	t := j.recipient
	s.mu.Lock()
	r.lanes, r.bytes, t.lanes, t.bytes = r.lanes-1, r.bytes-j.bytes, t.lanes-1, t.bytes-j.bytes
	if j.inShares {
		r.laneShares.Add(t.owner, -1)
		r.byteShares.Add(t.owner, -j.bytes)
	}
	if r.key.outside || time.Since(j.packed) < r.timeout/4 {
		t.window = min(t.window+1, s.maxWindow())
	} else if t.window > minWindow {
		t.window--
	}
	if t.lanes == 0 && len(t.jobs) == 0 {
		delete(r.recipients, j.to)
	}
	s.offer(r, t)
	s.mu.Unlock()
	if !j.relay.stopped() {
		j.relay.tell(j)
	}
}

// Close drops the queued jobs, cancels the batches in flight, and waits for them to end.
func (s *Sender) Close() {
	s.mu.Lock()
	s.cancel()
	for _, r := range s.routes {
		s.cancelSlot(&r.alone)
	}
	for _, d := range s.shared {
		s.cancelSlot(d)
	}
	s.mu.Unlock()
	s.wg.Wait()
}

// withOpening returns the given events, with the Opens flag set in the first one if it starts a lane whose
// numbering does not begin at 1. The flag tells the destination that no earlier events are missing. The flag
// is set in a copy, because other code may hold the same events.
func withOpening(events []*recordv1.Row, lane *recordv1.Lane) []*recordv1.Row {
	if lane.GetBase() == 0 || events[0].GetLaneSequence() != lane.GetBase()+1 {
		return events
	}
	events = slices.Clone(events)
	events[0] = proto.CloneOf(events[0])
	events[0].Opens = true
	return events
}
