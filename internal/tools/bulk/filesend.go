package bulk

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"iter"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/client"
	"writ/base/rpc"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/exitcode"
)

// sender sends the lines of a file of commands. It sends each entity's lines in order, and those of different
// entities concurrently. The channel sender.capacity limits how many lines it holds in memory.
type sender struct {
	client  *client.Client
	clients int
	timeout time.Duration
	// keepGoing makes the sender continue with an entity's later input lines after one of its lines was
	// refused or rejected. Otherwise those later lines are not sent.
	keepGoing bool
	// answered is called for each line that gets an answer from the cluster.
	answered func()
	// stop ends the run, as an interrupt does.
	stop     func(error)
	arrivals *arrivals
	pace     func(context.Context)

	capacity chan struct{}
	// The channel order holds all input lines that have not been reported yet, in file order. The channel
	// ready holds the lines that can be sent because they wait for no other line.
	order, ready chan *sending

	mu   sync.Mutex
	last map[[2]string]*sending // each entity's latest line that is still in progress
	// failed maps the hash of an entity's name to the input line whose failure blocks that entity's later
	// lines. It stores hashes because the names might not fit in memory.
	failed map[uint64]blocker
	seed   maphash.Seed
	// These two fields hold the recent input lines, which may still be sending events. Any string in a line's
	// command could be the ID of an entity that the line sends events to, so later lines for that entity wait
	// for it. The slice lists the lines oldest first, and the map indexes them by those strings.
	naming []*sending
	named  map[string][]*sending
	ended  bool
}

const (
	// maxReserved and reservedBytes limit the memory for input lines that have been read but not yet
	// reported. The semaphore sender.capacity has maxReserved slots. Each line takes one slot, and one more
	// for every reservedBytes of its size.
	maxReserved   = 32 << 10
	reservedBytes = 512
	// maxNamed is the length above which a text in a command is not taken for the ID of an entity.
	maxNamed = 4 << 10
	// maxFailed limits the size of sender.failed. If more entities than this are blocked by a failed line,
	// the sender accepts no more lines.
	maxFailed = 1_000_000
	// namedFor is how long the events of an input line are assumed to be in transit after the line was
	// answered. During that time, the line stays in sender.named, and later lines for the entities that it
	// mentions wait for its events. Events take longer only if the destination's shard is unavailable.
	namedFor = 2 * time.Second
	// answeredWithin is how long the calls in flight get to finish after the run has been interrupted.
	answeredWithin = 2 * time.Second
)

// sending tracks one line from the time it is queued until its result is reported.
type sending struct {
	*commandLine
	// slots is the number of slots that it takes in sender.capacity. Of those, namingSlots are for its texts,
	// which stay in memory for namedFor after it has been reported.
	slots, namingSlots int
	// waits is the number of earlier input lines that this line still waits for. The field next lists the
	// later lines that wait for this one to finish.
	waits int
	next  []*sending
	// dependents are the later input lines that must wait until this line's events have been applied. The
	// field late is set if this line's own wait for an earlier line's events has timed out or failed. It
	// holds that earlier line's position in the input.
	dependents []*sending
	late       position

	done  chan struct{}
	ended time.Time
	// cutOff is set if the run ended before the line was sent.
	cutOff bool
	// These fields hold the outcome once done is closed.
	result   exitcode.Result
	accepted time.Time
	version  uint64
	attempts int
}

func newSender(cl *client.Client, cluster *adminclient.Cluster, c Config) *sender {
	return &sender{
		client: cl, clients: c.Clients, timeout: c.Timeout, keepGoing: c.KeepGoing, answered: cluster.Answered,
		capacity: make(chan struct{}, maxReserved), order: make(chan *sending, maxReserved), ready: make(chan *sending, maxReserved),
		last: map[[2]string]*sending{}, failed: map[uint64]blocker{}, seed: maphash.MakeSeed(), named: map[string][]*sending{},
		arrivals: newArrivals(cluster), pace: newPacer(c.Rate).wait,
	}
}

// reserve blocks until the sender has memory for a line.
func (s *sender) reserve(ctx context.Context, l *commandLine) (*sending, error) {
	const perText = 128
	texts, named := l.texts, 0
	l.texts = nil
	for _, t := range texts {
		if len(t.text) <= maxNamed {
			l.texts, named = append(l.texts, t), named+perText+len(t.text)
		}
	}
	size := len(l.kind) + len(l.id) + len(l.key) + len(l.command.GetTypeUrl()) + len(l.command.GetValue()) + named
	w := &sending{commandLine: l, slots: min(1+size/reservedBytes, maxReserved), done: make(chan struct{})}
	if named > maxNamed { // smaller lines must not limit the rate
		w.namingSlots = min(named/reservedBytes, w.slots)
	}
	for range w.slots {
		select {
		case s.capacity <- struct{}{}:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return w, nil
}

// free gives back slots of sender.capacity.
func (s *sender) free(slots int) {
	for range slots {
		<-s.capacity
	}
}

// take queues a line after the earlier ones. It blocks while the sender is full.
func (s *sender) take(ctx context.Context, l *commandLine) error {
	w, err := s.reserve(ctx, l)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.ended:
		return context.Cause(ctx)
	case len(s.failed) > maxFailed:
		return fmt.Errorf("lines of more than %d entities were not executed: nothing more is sent", maxFailed)
	}
	if before := s.last[s.queue(w)]; before != nil {
		before.next = append(before.next, w)
		w.waits++
	}
	s.last[s.queue(w)] = w
	s.addDependencies(ctx, w)
	if w.waits == 0 {
		s.ready <- w
	}
	s.order <- w
	return nil
}

// queue returns a key that is equal for lines that must be sent in order. Those are the lines of one entity,
// or all lines if there is only one client.
func (s *sender) queue(w *sending) [2]string {
	if s.clients == 1 {
		return [2]string{}
	}
	return w.entity()
}

// addDependencies makes a line wait for earlier lines that mention its entity. For example, a withdrawal from
// an account waits for an earlier transfer to that account.
func (s *sender) addDependencies(ctx context.Context, w *sending) {
	for len(s.naming) > 0 && !s.naming[0].ended.IsZero() && time.Since(s.naming[0].ended) > namedFor {
		for _, t := range s.naming[0].texts {
			if same := s.named[t.text]; len(same) > 1 && same[0] == s.naming[0] {
				s.named[t.text] = same[1:]
			} else if len(same) == 1 && same[0] == s.naming[0] {
				delete(s.named, t.text)
			}
		}
		s.naming[0], s.naming = nil, s.naming[1:]
	}
	for _, from := range s.named[w.id] {
		switch {
		case from.entity() == w.entity():
		case from.ended.IsZero():
			from.dependents = append(from.dependents, w)
			w.waits++
		case from.sends():
			w.waits++
			go s.arrive(ctx, from, w)
		}
	}
	delete(s.named, w.id)
	if len(w.texts) > 0 {
		s.naming = append(s.naming, w)
	}
	for _, t := range w.texts {
		s.named[t.text] = append(s.named[t.text], w)
	}
}

// sends reports whether an input line has been executed and its events may still be in flight. If an earlier
// run executed the line more than namedFor ago, its events are assumed to have arrived.
func (w *sending) sends() bool {
	return w.result.Executed == "yes" && (!w.result.Replayed || time.Since(w.accepted) < namedFor)
}

// arrive waits until the events of an earlier input line (parameter "from") have been applied by the entity
// of line w, or until the timeout. In both cases, it then records that w no longer waits for the earlier
// line.
func (s *sender) arrive(ctx context.Context, from, w *sending) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	there := s.arrivals.await(ctx, from.entity(), w.entity())
	s.mu.Lock()
	defer s.mu.Unlock()
	if !there {
		w.late = from.position
	}
	s.release(w)
}

// release records that one of the lines that w waits for has finished. If it was the last one, release queues
// w for sending. The caller holds s.mu.
func (s *sender) release(w *sending) {
	w.waits--
	if w.waits == 0 && !s.ended {
		s.ready <- w
	}
}

// refuse reports an invalid line in file order, without sending it.
func (s *sender) refuse(ctx context.Context, l *commandLine, why error) {
	if w, err := s.reserve(ctx, l); err == nil {
		w.result = exitcode.ResultOf(&exitcode.RefusedError{Err: why})
		close(w.done)
		s.order <- w
	}
}

// outcomes sends the queued lines, and yields each one with its result, in file order. It ends after the last
// line, or soon after ctx ends.
func (s *sender) outcomes(ctx context.Context) iter.Seq[*sending] {
	return func(yield func(*sending) bool) {
		// When the run is interrupted, calls in flight get a short time to finish.
		calls, cutOff := context.WithCancel(context.WithoutCancel(ctx))
		defer cutOff()
		defer context.AfterFunc(ctx, func() { time.AfterFunc(answeredWithin, cutOff) })()
		var workers sync.WaitGroup
		for range s.clients {
			workers.Go(func() {
				for w := range s.ready {
					s.send(ctx, calls, w)
					s.finish(ctx, w)
				}
			})
		}
		for w := s.oldest(ctx); w != nil; w = s.oldest(ctx) {
			<-w.done
			if !yield(w) {
				break
			}
			s.free(w.slots - w.namingSlots)
			if w.namingSlots > 0 {
				time.AfterFunc(namedFor, func() { s.free(w.namingSlots) })
			}
		}
		s.mu.Lock()
		// Stop sender.take from queuing more lines, because s.ready is about to be closed. If the input is a
		// pipe, the goroutine that reads it may still be calling that method.
		s.ended = true
		close(s.ready)
		s.mu.Unlock()
		workers.Wait()
	}
}

// oldest returns the first line that is not reported yet, or nil if there are no more.
func (s *sender) oldest(ctx context.Context) *sending {
	select {
	case w := <-s.order:
		return w
	case <-ctx.Done():
	}
	select {
	case w := <-s.order:
		return w
	default:
		return nil
	}
}

// send sends a line, unless ctx has ended or an earlier line blocks it. The request itself uses the second
// context, which ends later, so that it can finish after an interruption.
func (s *sender) send(ctx, calls context.Context, w *sending) {
	if by, held := s.holder(w); held {
		w.result = heldBack("not sent, because " + by.describe())
		return
	}
	s.pace(ctx)
	if ctx.Err() != nil {
		w.result, w.cutOff = heldBack("not sent, because the run was interrupted"), true
		return
	}
	if w.late.line > 0 && !s.keepGoing {
		w.result = heldBack(fmt.Sprintf("not sent, because what %v sends to this entity has not arrived yet", w.late))
		w.result.Status = exitcode.NotExecuted
		return
	}
	calls, cancel := context.WithTimeout(calls, s.timeout)
	defer cancel()
	out, err := Submit(calls, s.client, w.kind, w.id, w.key, w.command, w.issuedAt)
	w.result = exitcode.ResultOf(adminclient.Readable(err))
	if r, ok := errors.AsType[*client.RejectedError](err); ok {
		w.accepted, w.version, w.attempts = r.AcceptedAt, r.Version, r.Attempts
	} else if err == nil {
		w.result.Replayed, w.result.NotCompared = out.Replayed, out.NotCompared
		w.accepted, w.version, w.attempts = out.AcceptedAt, out.Version, out.Attempts
	} else if details := w.result.Details; details[rpc.ExpectedTenantDetail] != "" {
		s.stop(errTenantChanged(details[rpc.ExpectedTenantDetail], details[rpc.TenantDetail]))
	}
	if w.result.Unfinished || w.result.Status != exitcode.NotExecuted && w.result.Status != exitcode.Unknown {
		s.answered()
	}
}

// errTenantChanged ends a run whose token has moved to another tenant, where the lines' keys are unknown.
func errTenantChanged(first, now string) error {
	err := fmt.Errorf("the token now acts for the tenant %q, so get one for %q and add --tenant %s", now, first, adminclient.ShellWord(first))
	return &exitcode.StatusError{Err: err, Status: exitcode.Refused}
}

// reasonHeld is the reason code in the result of an input line that was not sent.
const reasonHeld = "HELD"

// heldBack returns the result of an input line that was not sent, with the given message for the user. If the
// cause is an earlier line that failed, the run's exit status comes from that failure, not from this result.
func heldBack(why string) exitcode.Result {
	return exitcode.Result{Executed: "no", Reason: reasonHeld, Message: why, Status: exitcode.Rejected}
}

// holds reports whether a line's result blocks the later lines of its entity. By default, every result except
// success does. With keepGoing, a final result such as a rejection does not block, because sending the line
// again would not change it.
func holds(v exitcode.Result, keepGoing bool) bool {
	decided := v.Status == exitcode.Rejected || v.Status == exitcode.Refused || v.Unfinished
	return v.Executed != "yes" && (!keepGoing || !decided)
}

// blocker is a line that keeps its entity's later lines from being sent.
type blocker struct {
	at      position
	unknown bool // the line may have taken effect
}

func (b blocker) describe() string {
	if b.unknown {
		return fmt.Sprintf("the outcome of %v of the same entity is unknown", b.at)
	}
	return fmt.Sprintf("%v of the same entity was not executed", b.at)
}

// holder returns the line that blocks w, if there is one.
func (s *sender) holder(w *sending) (blocker, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, held := s.failed[maphash.Comparable(s.seed, w.entity())]
	return at, held
}

// finish records that an input line is done, and releases the lines that have waited for it.
func (s *sender) finish(ctx context.Context, w *sending) {
	s.mu.Lock()
	defer s.mu.Unlock()
	about := maphash.Comparable(s.seed, w.entity())
	if _, held := s.failed[about]; !held && holds(w.result, s.keepGoing) {
		s.failed[about] = blocker{w.position, w.result.Status == exitcode.Unknown}
	}
	if s.last[s.queue(w)] == w {
		delete(s.last, s.queue(w))
	}
	for _, next := range w.next {
		s.release(next)
	}
	for _, dependent := range w.dependents {
		if w.sends() {
			go s.arrive(ctx, w, dependent)
		} else {
			s.release(dependent)
		}
	}
	w.next, w.dependents, w.ended = nil, nil, time.Now()
	w.command = &anypb.Any{TypeUrl: w.command.GetTypeUrl()} // sender.naming may keep the line for a while
	close(w.done)
}
