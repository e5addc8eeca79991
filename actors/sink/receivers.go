package sink

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"writ/actors/sink/callstate"
	"writ/base/model"
	"writ/base/problem"
	"writ/base/syncutil"
	"writ/base/textutil"
	"writ/connectors"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
	writv1 "writ/proto/writ/v1"
)

// This file has the rules for a sink in which each id is a receiver of its own, such as a customer's endpoint. A
// receiver that fails then delays only its own calls, and is no fault of the sink.

const (
	// maxLine limits the turns that wait for one receiver. Lanes that find the line full back off.
	maxLine = maxPending
	// maxFailingReceivers limits the failing receivers that a node remembers for each sink, and namedReceivers those
	// that it names.
	maxFailingReceivers = 10_000
	namedReceivers      = 5
)

// HasManyReceivers reports whether each id of a sink is a receiver of its own.
func (s *Set) HasManyReceivers(name string) bool {
	k := s.view().sinks[name]
	return k != nil && k.promise.ReceiverByID
}

// lines holds the turns of each receiver, in their order of arrival. Only the first competes for a slot, so a receiver
// gets one call at a time, and one that hangs cannot take the slots of the others. The limiter's mutex guards it.
type lines map[model.Ref][]*Turn

// join adds a turn to its receiver's line, if it has a receiver. It returns false if the line is full.
func (l *lines) join(t *Turn) bool {
	switch {
	case t.receiver == model.Ref{}:
		return true
	case len((*l)[t.receiver]) >= maxLine:
		return false
	case *l == nil:
		*l = lines{}
	}
	(*l)[t.receiver] = append((*l)[t.receiver], t)
	return true
}

// leave removes a turn, and returns the one that has thereby become the first, or nil.
func (l *lines) leave(t *Turn) (next *Turn) {
	line := (*l)[t.receiver]
	at := slices.Index(line, t)
	switch {
	case at < 0:
		return nil
	case len(line) == 1:
		delete(*l, t.receiver)
		return nil
	case at == 0:
		next = line[1]
	}
	(*l)[t.receiver] = slices.Delete(line, at, at+1)
	return next
}

// isBehind reports whether a turn waits for another call to its receiver.
func (l *lines) isBehind(t *Turn) bool {
	line := (*l)[t.receiver]
	return len(line) > 0 && line[0] != t
}

func (t *Turn) isBehind() bool {
	t.limiter.mu.Lock()
	defer t.limiter.mu.Unlock()
	return t.limiter.lines.isBehind(t)
}

// awaitReceiver returns a transient error while the call's receiver backs off. The pause doubles with each call that has
// failed since the receiver's last answer. Attempts do not count, or one faulty request would hold up all the others.
func (c *pendingCall) awaitReceiver(now int64) error {
	k := c.sink
	if !k.promise.ReceiverByID || c.isBeyondLimit(now) { // a call's last attempt does not wait
		return nil
	}
	var answered int64
	for _, ended := range c.draft.Ended {
		if ended.GetStatus() != 0 {
			answered = max(answered, ended.GetLastAt())
		}
	}
	var latest callstate.Call
	failing := 0
	for _, stored := range c.draft.Pending {
		call := loadPending(stored)
		hasFailed := call.NotBefore != 0 && !call.Postponed() && call.Stage() != callstate.Sent
		if hasFailed && call.LastAt > answered && call.Revision == k.stored.GetRevision() {
			failing++
			if call.LastAt >= latest.LastAt {
				latest = call
			}
		}
	}
	if failing == 0 {
		return nil
	}
	pause := syncutil.Backoff(failing, firstBackoff, min(maxBackoff, cmp.Or(k.promise.GiveUpAfter/8, maxBackoff)))
	if wait := pause - time.Duration(now-latest.LastAt); wait > 0 && wait <= pause { // a longer one needs a wrong clock
		return postponedBy(c.delay(wait, waitingForReceiver+latest.Reason), wait)
	}
	return nil
}

// awaitTakeovers returns a transient error if an earlier leader's attempt at another call to the receiver may still run.
// The call must have its turn, so that the attempt cannot be one that this node has started.
func (c *pendingCall) awaitTakeovers(now int64) error {
	runs := func(stored *sinkv1.Call) bool {
		call := loadPending(stored)
		return call.Stage() == callstate.Sent && !sameEmitter(stored, c.call) && time.Duration(now-call.LastAt).Abs() < c.sink.timeout()
	}
	if !c.sink.promise.ReceiverByID || !slices.ContainsFunc(c.draft.Pending, runs) {
		return nil
	}
	return postponedBy(c.delay(elsewherePoll, "another call to its receiver may still run"), elsewherePoll)
}

// isFailure reports whether an attempt has got no answer from its receiver.
func isFailure(r *connectors.Result) bool { return !r.Outcome.Done() && r.Answer == nil && !r.NotYet }

// receiverFailures holds the receivers whose latest attempt on this node has failed. It is safe for concurrent use.
type receiverFailures struct {
	mu sync.Mutex
	by map[model.Ref]receiverFailure
}

type receiverFailure struct {
	since, latest time.Time
	reason        string
}

func (f *receiverFailures) record(row *recordv1.Row, r *connectors.Result) {
	f.mu.Lock()
	defer f.mu.Unlock()
	receiver, now := model.RefOf(row.GetDestination()), time.Now()
	switch earlier, known := f.by[receiver]; {
	case !isFailure(r):
		delete(f.by, receiver)
	case known:
		f.by[receiver] = receiverFailure{earlier.since, now, r.Reason}
	case f.by == nil:
		f.by = map[model.Ref]receiverFailure{receiver: {now, now, r.Reason}}
	case len(f.by) < maxFailingReceivers:
		f.by[receiver] = receiverFailure{now, now, r.Reason}
	}
}

// describe counts the failing receivers, and names those that have failed for the longest time. It forgets the ones that
// this node no longer calls.
func (f *receiverFailures) describe() (count int, text string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.by, func(_ model.Ref, r receiverFailure) bool { return time.Since(r.latest) > callFailureTTL })
	if len(f.by) == 0 {
		return 0, ""
	}
	oldest := slices.SortedFunc(maps.Keys(f.by), func(a, b model.Ref) int {
		return cmp.Or(f.by[a].since.Compare(f.by[b].since), strings.Compare(a.ID, b.ID))
	})
	var named []string
	for _, receiver := range oldest[:min(len(oldest), namedReceivers)] {
		named = append(named, fmt.Sprintf("%v (%s)", receiver, f.by[receiver].reason))
	}
	return len(oldest), fmt.Sprintf(`the calls to %s fail, such as those to %s; "writ lanes list --destination %s" lists those that wait`,
		textutil.Count(len(oldest), "receiver"), strings.Join(named, ", "), oldest[0].Kind)
}

// failingReceivers returns a problem for each sink that has failing receivers.
func (s *Set) failingReceivers() (list []*writv1.Problem) {
	sinks := s.latest.Load().sinks
	for _, name := range slices.Sorted(maps.Keys(sinks)) {
		if count, text := sinks[name].receivers.describe(); count > 0 {
			p := problem.New(problem.ReceiversFailing, &writv1.Subject{Node: s.cfg.Node, Sink: name}, "sink %s: %s", name, text)
			p.Count = uint64(count)
			list = append(list, p)
		}
	}
	return list
}
