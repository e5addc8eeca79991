package auditlog

import (
	"context"
	"log/slog"
	"maps"
	"math/bits"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	nodev1 "writ/proto/writ/node/v1"
)

const (
	// shareFor is the period within which similar calls share one audit log entry. maxRequests is the maximum
	// number of request texts that such an entry keeps.
	shareFor    = time.Minute
	maxRequests = 8
	// writeFor limits how long the response to an admin operation waits for its audit log entry to be stored.
	// Entries that nobody waits for are stored in the background, and writePause is the pause between two
	// background writes.
	writeFor   = time.Second
	writePause = 5 * time.Second
	// maxLines limits how many client calls are also written to the node's own log. The limit applies to each
	// caller and method, and starts over every minute (shareFor).
	maxLines = 600
	// maxNamed limits the recent entries of refused callers. Further ones share the entry of unknown callers, because
	// anybody who can log in at an identity provider has a name.
	maxNamed = 100
	// allowed is the outcome that is recorded for a client call. The real outcome is not known yet, because
	// the call is recorded before it runs.
	allowed = "ALLOWED"
)

// Log is one node's part of the audit log. It is safe for concurrent use.
type Log struct {
	node   string
	clock  func() time.Time
	write  func(context.Context, []*nodev1.Order) error
	logger *slog.Logger
	wake   chan struct{} // wakes Run

	mu sync.Mutex
	// recent holds the audit log entries in which further similar calls can still be counted. An entry is
	// replaced, never modified, because readers share it.
	recent    map[call]*nodev1.Order
	unwritten nodev1.AuditLog
	last      int64 // the newest entry's time
	tallies   map[call]*tally
}

// tally counts one caller's calls to one method of the client API. Counting is cheaper than updating an entry
// for each call, and an operator's token may send such calls at a high rate.
type tally struct {
	since      time.Time
	seen       int
	unrecorded uint64 // the number of calls that have not been added to an entry yet
	from       string
}

// call is a map key that groups similar calls. Calls with the same key share one audit log entry.
type call struct{ who, from, method, outcome string }

// New returns the audit log of a node. The function write must store the entries in the meta state, using
// [Add].
func New(node string, clock func() time.Time, write func(context.Context, []*nodev1.Order) error, logger *slog.Logger) *Log {
	return &Log{
		node: node, clock: clock, write: write, logger: logger, wake: make(chan struct{}, 1),
		recent: map[call]*nodev1.Order{}, tallies: map[call]*tally{},
	}
}

// Begin records an admin operation that is about to run. Call the returned function with its outcome.
func (l *Log) Begin(who, from, method string, request proto.Message) (end func(outcome string)) {
	text := describe(request)
	logger := l.about(who, from, method, text)
	logger.Info("order given")
	return func(outcome string) {
		logger.Info("order ended", slog.String("outcome", outcome))
		if l.note(call{who, from, method, outcome}, from, method, text) <= maxRequests {
			_ = l.Flush(context.Background()) // Run tries again
		}
	}
}

// Refused records an admin operation that the caller was not allowed to run. Even a flood of refusals causes
// only a few lines per minute in the node's log, and one write to the meta group per writePause. If the
// caller is not authenticated, or is one of very many, its name and the text of its request are left out.
func (l *Log) Refused(who, from, method string, request proto.Message, reason string) {
	like, text := call{outcome: reason}, ""
	if named := (call{who: who, method: method, outcome: reason}); who != "" && l.hasPlaceFor(named) {
		like, text = named, describe(request)
	}
	if count := l.note(like, from, method, text); count <= maxRequests || bits.OnesCount64(count) == 1 {
		l.about(who, from, method, text).Warn("order refused", slog.String("outcome", reason), slog.Uint64("count", count))
	}
}

// hasPlaceFor reports whether a refusal may have an entry under its caller's name.
func (l *Log) hasPlaceFor(like call) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.forgetOld(l.clock().UnixNano())
	similar := 0
	for other := range l.recent {
		if other.outcome == like.outcome {
			similar++
		}
	}
	return similar < maxNamed || l.recent[like] != nil
}

// forgetOld ends the sharing of entries that are older than shareFor. The caller must hold l.mu.
func (l *Log) forgetOld(now int64) {
	maps.DeleteFunc(l.recent, func(_ call, o *nodev1.Order) bool { return time.Duration(now-o.GetFirst()).Abs() >= shareFor })
}

// Allowed records that a caller has called a method of the client API. It counts every call, but records the
// request only for the first calls in each minute. It calls describe to get the caller's address and the
// request's text. It never waits for the meta group.
func (l *Log) Allowed(who, method string, describe func() (from, request string)) {
	like, now := call{who: who, method: method, outcome: allowed}, time.Now()
	l.mu.Lock()
	t := l.tallies[like]
	if t == nil || now.Sub(t.since) >= shareFor {
		l.noteTallies()
		t = &tally{since: now}
		l.tallies[like] = t
	}
	t.seen++
	seen := t.seen
	if seen > maxRequests {
		t.unrecorded++
	}
	l.mu.Unlock()
	l.wakeUp()
	if seen > maxLines {
		return
	}
	from, request := describe()
	l.about(who, from, method, request).Info("operator call")
	if seen <= maxRequests {
		l.mu.Lock()
		defer l.mu.Unlock()
		t.from = from
		l.add(like, from, method, request, 1)
	}
}

// noteTallies records the client calls that have been counted in l.tallies but are not in the audit log yet.
func (l *Log) noteTallies() {
	for like, t := range l.tallies {
		if t.unrecorded > 0 {
			l.add(like, t.from, like.method, "", t.unrecorded)
			t.unrecorded = 0
		}
		if time.Since(t.since) >= shareFor {
			delete(l.tallies, like)
		}
	}
}

func (l *Log) about(who, from, method, request string) *slog.Logger {
	return l.logger.With(slog.String("who", who), slog.String("from", from), slog.String("method", method), slog.String("request", request))
}

// note counts one call in the audit log entry that it shares with similar calls, and returns the entry's new
// count.
func (l *Log) note(like call, from, method, request string) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.add(like, from, method, request, 1)
}

// add counts the given number of calls in the audit log entry that they share with similar calls, and returns
// the entry's new count. The caller must hold l.mu.
func (l *Log) add(like call, from, method, request string, calls uint64) uint64 {
	now := l.clock().UnixNano()
	l.forgetOld(now)
	o := proto.CloneOf(l.recent[like])
	if o == nil {
		if time.Duration(l.last-now) > shareFor {
			l.last = 0 // the clock has been set back; do not give new entries times in the future
		}
		l.last = max(now, l.last+1)
		o = &nodev1.Order{First: l.last, Node: l.node, Who: like.who, From: from, Method: method, Outcome: like.outcome}
	}
	o.Last, o.Count = now, o.GetCount()+calls
	if request != "" && len(o.GetRequests()) < maxRequests {
		o.Requests = append(o.Requests, request)
	}
	l.recent[like] = o
	Add(&l.unwritten, o)
	l.wakeUp()
	return o.GetCount()
}

func (l *Log) wakeUp() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// Unwritten returns the entries that might not have reached the meta state yet. The caller must not modify
// them.
func (l *Log) Unwritten() []*nodev1.Order {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.noteTallies()
	return slices.Clone(l.unwritten.GetOrders())
}

// Flush writes the audit log entries that are not stored yet to the meta group. It gives up after a second.
func (l *Log) Flush(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, writeFor)
	defer cancel()
	entries := l.Unwritten()
	if len(entries) == 0 {
		return nil
	}
	if err := l.write(ctx, entries); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unwritten.Orders = slices.DeleteFunc(l.unwritten.GetOrders(), func(o *nodev1.Order) bool { return slices.Contains(entries, o) })
	return nil
}

// Run periodically writes the unwritten audit log entries to the meta group, until the context ends.
func (l *Log) Run(ctx context.Context) {
	wake := l.wake
	var due <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-wake:
		case <-due:
			if l.Flush(ctx) == nil {
				wake, due = l.wake, nil
				continue
			}
		}
		wake, due = nil, time.After(writePause)
	}
}
