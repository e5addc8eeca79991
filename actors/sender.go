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
	"writ/internal/mutant"
	"writ/internal/trace"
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

// The pace of batches on one route.
const (
	// batchDelay is the minimum time that a row waits. It leaves the CPUs free
	// for the callers that have just been answered.
	batchDelay = time.Millisecond
	// Between two batches lies rowInterval for each row of the first, within these bounds.
	// Rows that travel together share a call, a record and a sync, which they would
	// otherwise take from commands. Few rows gain little by waiting, a backlog nothing.
	intervalLeast = 4 * time.Millisecond
	maxInterval   = 12 * time.Millisecond
	rowInterval   = time.Millisecond
	// Every open batch beyond batchesOpen adds batchSlowdown to the interval. A batch is
	// open until its slowest lane is answered, so a fixed bound would let lanes that hang
	// stop all others; with none they would use up the streams of a connection.
	batchesOpen   = 32
	batchSlowdown = 500 * time.Microsecond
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
// shard. Each lane goes back to its relay as soon as its own answer is there. It is safe
// for concurrent use.
type sender struct {
	rt     *Runtime
	life   context.Context //nolint:containedctx // ends the batches in flight at close
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu     sync.Mutex
	routes map[routeKey]*route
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
	timeout    time.Duration             // of a batch
	recipients map[entity.Ref]*recipient // those with jobs, queued or in flight
	ready      []*recipient              // those with queued jobs and room; they take turns
	open       int                       // batches in flight
	next       time.Time                 // the earliest for the next one
	timer      *time.Timer               // not nil from when a batch is planned until it is packed
}

// recipient is what is sent to one entity.
type recipient struct {
	unanswered
	jobs  []*job
	ready bool // it stands in route.ready, or a job of it is being packed
}

func newSender(rt *Runtime) *sender {
	life, cancel := context.WithCancel(context.Background())
	return &sender{rt: rt, life: life, cancel: cancel, routes: map[routeKey]*route{}}
}

// queue has a job travel with one of the next batches to its shard.
func (s *sender) queue(j *job) {
	key := routeKey{again: j.attempt > 1, outside: s.rt.cfg.Registry.Kind(j.to.Kind) == nil}
	key.shard = s.rt.shardOf(j.to)
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.routes[key]
	if r == nil {
		r = &route{recipients: map[entity.Ref]*recipient{}, timeout: s.rt.cfg.SendTimeout}
		if key.outside {
			r.timeout *= outsideTimeouts
		}
		s.routes[key] = r
	}
	if j.recipient = r.recipients[j.to]; j.recipient == nil {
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

// plan sets the time of a route's next batch. The caller holds mu.
func (s *sender) plan(r *route) {
	if r.timer != nil || !s.sendable(r) {
		return
	}
	slowdown := time.Duration(max(0, r.open-batchesOpen)) * batchSlowdown
	s.wg.Add(1)
	r.timer = time.AfterFunc(max(batchDelay, time.Until(r.next)+slowdown), func() {
		defer s.wg.Done()
		s.carry(r, s.pack(r))
	})
}

// pack takes the jobs of one batch and reads their rows.
func (s *sender) pack(r *route) (jobs []*job) {
	s.mu.Lock()
	defer s.mu.Unlock()
	rows, size := 0, int64(0)
	for len(jobs) < batchLanes && size < batchBytes && s.sendable(r) {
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
			r.bytes, t.bytes, size = r.bytes+j.bytes, t.bytes+j.bytes, size+j.bytes
			rows += len(j.rows)
			if size <= batchBytes {
				jobs = append(jobs, j)
			} else { // together they might be too large for a message
				r.open++
				s.wg.Go(func() { s.carry(r, []*job{j}) })
			}
		}
		t.ready = false
		s.offer(r, t)
	}
	interval := intervalLeast
	if rows < batchLanes && size < batchBytes/2 {
		interval = min(max(interval, time.Duration(rows)*rowInterval), maxInterval)
	}
	r.open++
	r.timer, r.next = nil, time.Now().Add(interval)
	s.plan(r)
	return jobs
}

// shift takes the first of a queue.
func shift[T any](queue *[]T) T {
	q := *queue
	first := q[0]
	clear(q[:1])
	if *queue = q[1:]; len(q) == 1 {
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

// carry sends one batch and finishes each of its jobs.
func (s *sender) carry(r *route, jobs []*job) {
	if len(jobs) > 0 {
		err := cmp.Or(s.deliver(r, jobs), errNoAnswer)
		for _, j := range jobs {
			switch {
			case j == nil:
			case mutant.Off(mutant.AnswerPerLane) && slices.Contains(jobs, nil):
				s.finish(r, j, &nodev1.DeliverResponse{Applied: j.last}, nil)
			default:
				s.finish(r, j, nil, err)
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r.open--
}

// deliver makes the call. Jobs that get an answer are finished and set to nil.
func (s *sender) deliver(r *route, jobs []*job) error {
	if err := fault.Point(fault.BeforeSend); err != nil {
		return err
	}
	// Lanes to one entity stand together, and so share its record. Their order does not
	// depend on which relay ran first, so that a simulation repeats.
	slices.SortFunc(jobs, func(a, b *job) int {
		if a.recipient != b.recipient {
			return compareRefs(&a.to, &b.to)
		}
		return compareRefs(&a.relay.ref, &b.relay.ref)
	})
	req, rows := &nodev1.DeliverBatchRequest{Lanes: make([]*nodev1.DeliverRequest, len(jobs))}, 0
	for i, j := range jobs {
		req.Lanes[i], j.spans = &nodev1.DeliverRequest{Rows: j.rows, Stamp: j.stamp}, s.rt.sendSpans(j, j.rows)
		rows += len(j.rows)
	}
	s.rt.cfg.Metrics.Add(RowsSent, "", rows)
	ctx, cancel := context.WithTimeout(s.life, r.timeout)
	defer cancel()
	return s.rt.cfg.Courier.DeliverBatch(ctx, req, func(lane int, answer *nodev1.DeliverResponse, err error) {
		if j := jobs[lane]; j != nil {
			jobs[lane] = nil
			s.finish(r, j, answer, cmp.Or(fault.Point(fault.AfterSend), err))
		}
	})
}

func compareRefs(a, b *entity.Ref) int {
	if byID := cmp.Compare(a.ID, b.ID); byID != 0 {
		return byID
	}
	return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Tenant, b.Tenant))
}

// finish frees a job's capacity and hands it back to its relay.
func (s *sender) finish(r *route, j *job, answer *nodev1.DeliverResponse, err error) {
	if j.err = err; err == nil {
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
		if r.timer != nil && r.timer.Stop() {
			s.wg.Done()
		}
	}
	s.mu.Unlock()
	s.wg.Wait()
}
