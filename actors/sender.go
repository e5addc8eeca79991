package actors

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

	"writ/actors/entity"
	"writ/internal/fault"
	"writ/internal/util/trace"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// Bounds of a batch, and of one lane's delivery in it. A larger row travels alone.
const (
	batchLanes = 256
	batchBytes = 1 << 20
	laneRows   = 512
	// laneBytesFew is what a lane may take of memory that is scarce: while it
	// is queued, and on a route whose unanswered rows have used up half of
	// their budget.
	laneBytesFew = 2 << 10
)

var (
	errRowGone  = errors.New("the event is no longer in the outbox")
	errNoAnswer = errors.New("the destination's node gave no answer for the lane")
)

// job is the delivery of one lane's next rows. The sender has it from queue until it
// sends it back to the relay, once; it never looks into lane.
type job struct {
	relay   *relay
	lane    *lane
	to      entity.Ref
	from    uint64
	attempt int             // 1, and one more for each failure and refusal since the lane's last success
	rows    []*recordv1.Row // nil: they are read when their batch is packed
	// outdated is set by the relay when an operator has changed the lane. The job is no longer
	// packed. If it has left, its answer tells how far the destination is, and counts nothing
	// against a row.
	outdated atomic.Bool

	stamp     []byte
	recipient *recipient
	bytes     int64
	spans     []trace.Span

	last   uint64 // that was sent; 0: none
	answer *nodev1.DeliverResponse
	err    error
}

// sender packs the deliveries of all relays of a node into batches by destination
// shard, and sends the batches for one node together. Each lane goes back to its relay as soon as its own answer is there. It is safe
// for concurrent use.
type sender struct {
	rt      *Runtime
	bundler Bundler         // nil if the transport is none
	life    context.Context //nolint:containedctx // ends the batches in flight at close
	cancel  context.CancelFunc
	wg      sync.WaitGroup

	mu     sync.Mutex
	routes map[routeKey]*route
	shared map[departureKey]*departure
}

// routeKey keeps apart the lanes that are likely to be slow: however many they are, the
// others do not queue behind them.
type routeKey struct {
	shard   uint32
	again   bool // they have failed or were refused
	outside bool // their destinations are of no kind of this program: sinks
}

// outsideTimeouts is how many times longer than an entity a sink is waited for.
const outsideTimeouts = 4

// unanswered counts deliveries in flight.
type unanswered struct {
	lanes int
	bytes int64
}

// route is what is sent to one shard. It takes half of the capacity that the
// shard has for deliveries, and a quarter of an entity's.
type route struct {
	unanswered
	key        routeKey
	timeout    time.Duration             // of a batch
	recipients map[entity.Ref]*recipient // those with jobs, queued or in flight
	ready      []*recipient              // those with queued jobs and room; they take turns
	open       int                       // batches in flight
	planned    bool                      // from when it joins a departure until its batch is packed
	alone      departure                 // for batches that share no call
}

// recipient is what is sent to one entity.
type recipient struct {
	unanswered
	jobs  []*job
	ready bool // it stands in route.ready, or a job of it is being packed
}

func newSender(rt *Runtime) *sender {
	life, cancel := context.WithCancel(context.Background())
	bundler, _ := rt.cfg.Courier.(Bundler)
	return &sender{rt: rt, bundler: bundler, life: life, cancel: cancel, routes: map[routeKey]*route{}, shared: map[departureKey]*departure{}}
}

// queue has a job travel with one of the next batches to its shard.
func (s *sender) queue(j *job) {
	key := routeKey{again: j.attempt > 1, outside: s.rt.cfg.Registry.Kind(j.to.Kind) == nil}
	key.shard = s.rt.shardOf(j.to)
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.routes[key]
	if r == nil {
		r = &route{key: key, recipients: map[entity.Ref]*recipient{}, timeout: s.rt.cfg.SendTimeout}
		if key.outside {
			r.timeout *= outsideTimeouts
		}
		s.routes[key] = r
	}
	j.recipient = r.recipients[j.to]
	if j.recipient == nil {
		j.recipient = &recipient{}
		r.recipients[j.to] = j.recipient
	}
	j.recipient.jobs = append(j.recipient.jobs, j)
	s.offer(r, j.recipient)
}

// offer has a recipient take its turn if it may. The caller holds mu.
func (s *sender) offer(r *route, t *recipient) {
	if limits := &s.rt.cfg.Limits; !t.ready && len(t.jobs) > 0 && 4*t.lanes < limits.EntityCalls && 4*t.bytes < limits.EntityBytes {
		t.ready = true
		r.ready = append(r.ready, t)
	}
	s.plan(r)
}

// sendable reports whether a route has a job that may go. The caller holds mu.
func (s *sender) sendable(r *route) bool {
	limits := &s.rt.cfg.Limits
	return len(r.ready) > 0 && 2*r.lanes < limits.ShardCalls && 2*r.bytes < limits.ShardBytes && s.life.Err() == nil
}

// parcel is one batch of a route.
type parcel struct {
	route *route
	jobs  []*job // those that have an answer are nil
	rows  int
	bytes int64
}

// pack takes the jobs of one batch and reads their rows. The caller holds mu.
func (s *sender) pack(r *route) *parcel {
	p := &parcel{route: r}
	for len(p.jobs) < batchLanes && p.bytes < batchBytes && s.sendable(r) {
		t := shift(&r.ready)
		j, most := shift(&t.jobs), batchBytes
		if 4*r.bytes >= s.rt.cfg.Limits.ShardBytes {
			most = laneBytesFew
		}
		r.lanes, t.lanes = r.lanes+1, t.lanes+1
		s.mu.Unlock() // the store may have to wait for the disk
		err := j.read(most)
		if err != nil {
			s.finish(r, j, nil, err)
		}
		s.mu.Lock()
		if err == nil {
			r.bytes, t.bytes, p.bytes = r.bytes+j.bytes, t.bytes+j.bytes, p.bytes+j.bytes
			p.rows += len(j.rows)
			if p.bytes <= batchBytes {
				p.jobs = append(p.jobs, j)
			} else { // together they might be too large for a message
				r.open++
				s.wg.Go(func() { s.carry("", &parcel{route: r, jobs: []*job{j}}) })
			}
		}
		t.ready = false
		s.offer(r, t)
	}
	r.open++
	return p
}

// shift takes the first of a queue.
func shift[T any](queue *[]T) T {
	q := *queue
	first := q[0]
	clear(q[:1])
	*queue = q[1:]
	if len(q) == 1 {
		*queue = q[:0] // keeps its room
	}
	return first
}

// read fetches a job's rows, all of one epoch.
func (j *job) read(bytes int) error {
	j.stamp = stampOf(j.relay.leadership, j.relay.rt.ticks.Load()) // first: while the relay still runs
	if j.relay.stopped() {
		return context.Canceled
	}
	if j.rows == nil {
		most := laneRows
		if j.attempt > 1 {
			most = 1 // a probe: what is sent in vain should be little
		}
		rows, err := j.relay.shard.store.Rows(j.relay.ref, j.to, j.from, most, bytes)
		if err != nil {
			return fmt.Errorf("read rows: %w", err)
		}
		if len(rows) == 0 || rows[0].GetLaneSequence() != j.from {
			return errRowGone
		}
		j.rows = rows
	}
	if j.outdated.Load() { // after the reading, so that no row younger than a pause leaves
		return context.Canceled
	}
	for i, row := range j.rows {
		if row.GetEpoch() != j.rows[0].GetEpoch() {
			j.rows = j.rows[:i]
			break
		}
		j.last, j.bytes = row.GetLaneSequence(), j.bytes+int64(proto.Size(row))
	}
	return nil
}

// carry sends batches in one call, to the given node if there are several, and finishes each
// of their jobs.
func (s *sender) carry(node string, parcels ...*parcel) {
	if err := fault.Point(fault.BeforeSend); err != nil {
		for _, p := range parcels {
			s.end(p, err)
		}
		return
	}
	batches := make([]*nodev1.DeliverBatchRequest, len(parcels))
	for i, p := range parcels {
		batches[i] = s.request(p)
	}
	answered := func(batch, lane int, answer *nodev1.DeliverResponse, err error) {
		if p := parcels[batch]; p.jobs[lane] != nil {
			j := p.jobs[lane]
			p.jobs[lane] = nil
			s.finish(p.route, j, answer, cmp.Or(fault.Point(fault.AfterSend), err))
		}
	}
	ctx, cancel := context.WithTimeout(s.life, parcels[0].route.timeout)
	defer cancel()
	if len(parcels) > 1 {
		s.bundler.DeliverBundle(ctx, node, batches, answered, func(batch int, err error) { s.end(parcels[batch], err) })
		return
	}
	s.end(parcels[0], s.rt.cfg.Courier.DeliverBatch(ctx, batches[0], func(lane int, answer *nodev1.DeliverResponse, err error) {
		answered(0, lane, answer, err)
	}))
}

// end finishes the jobs of a batch that got no answer.
func (s *sender) end(p *parcel, err error) {
	for _, j := range p.jobs {
		switch {
		case j == nil:
		default:
			s.finish(p.route, j, nil, cmp.Or(err, errNoAnswer))
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	p.route.open--
}

// request puts the jobs of a batch in order, and makes its message.
func (s *sender) request(p *parcel) *nodev1.DeliverBatchRequest {
	jobs := p.jobs
	// Lanes to one entity stand together, and so share its record. Their order does not
	// depend on which relay ran first, so that a simulation repeats.
	slices.SortFunc(jobs, func(a, b *job) int {
		if a.recipient != b.recipient {
			return compareRefs(&a.to, &b.to)
		}
		return compareRefs(&a.relay.ref, &b.relay.ref)
	})
	req, rows := &nodev1.DeliverBatchRequest{Shard: p.route.key.shard, Lanes: make([]*nodev1.DeliverRequest, len(jobs))}, 0
	for i, j := range jobs {
		req.Lanes[i], j.spans = &nodev1.DeliverRequest{Rows: j.rows, Stamp: j.stamp}, s.rt.sendSpans(j, j.rows)
		rows += len(j.rows)
	}
	s.rt.cfg.Metrics.Add(RowsSent, "", rows)
	return req
}

func compareRefs(a, b *entity.Ref) int {
	if byID := cmp.Compare(a.ID, b.ID); byID != 0 {
		return byID
	}
	return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Tenant, b.Tenant))
}

// finish frees a job's capacity and hands it back to its relay.
func (s *sender) finish(r *route, j *job, answer *nodev1.DeliverResponse, err error) {
	j.err = err
	if err == nil {
		j.answer = answer
	}
	endSends(j.spans, j.rows, answer, err)
	t := j.recipient
	s.mu.Lock()
	r.lanes, r.bytes, t.lanes, t.bytes = r.lanes-1, r.bytes-j.bytes, t.lanes-1, t.bytes-j.bytes
	if t.lanes == 0 && len(t.jobs) == 0 {
		delete(r.recipients, j.to)
	}
	s.offer(r, t)
	s.mu.Unlock()
	if !j.relay.stopped() {
		s.rt.send(j.relay.self, j)
	}
}

// close drops what is queued, breaks off what is in flight, and waits for it.
func (s *sender) close() {
	s.mu.Lock()
	s.cancel()
	for _, r := range s.routes {
		s.callOff(&r.alone)
	}
	for _, d := range s.shared {
		s.callOff(d)
	}
	s.mu.Unlock()
	s.wg.Wait()
}
