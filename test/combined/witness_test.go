package combined

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	v1 "writ/test/proto/writ/combined/v1"
)

// witness knows what has really happened to the entities of the generated kinds. Each run of a handler is a
// numbered step, and writes its number into everything that it produces. A run alone proves nothing, because
// Writ may discard it. A step is confirmed when its number comes out of the cluster: in a reply, a read, an
// export or a call to the processor. That also confirms the steps on which it builds.
//
// Other files may use the fields and the methods only while they hold mu.
type witness struct {
	w *world

	mu       sync.Mutex
	steps    []*handlerRun // by number; the first is nil
	roots    map[string]*message
	entities map[entity.Ref]*history
}

// maxRuns is more than the runs that retries and discarded results can cause in a minute.
const maxRuns = 300

// history is what the witness knows of one entity.
type history struct {
	kind   *kind
	runs   []*handlerRun
	latest *handlerRun // the latest confirmed step
	// present is the step that the latest read has returned. It is nil if the entity did not exist.
	present *handlerRun
	// version is the highest one that the client of a node has read, and versioned is its step.
	version   uint64
	versioned *handlerRun
}

// handlerRun is one run of a handler, or one repair.
type handlerRun struct {
	number  uint64
	ref     entity.Ref
	at      time.Time     // by the true time
	skew    time.Duration // how far the handler's time was ahead
	message *message
	parent  *handlerRun // the step whose state it got, or nil if the entity did not exist
	// refused means that the handler has returned an error, or has exceeded a limit.
	refused bool
	// wrong is what the handler has seen that it should not have. It counts if the step is confirmed.
	wrong error

	state   *v1.Record // nil if it has deleted the entity
	fields  fieldValues
	rows    map[string]*v1.Mark
	journal []*handlerRun
	sent    []*message

	confirmedAt time.Time
	next        *handlerRun // the confirmed step that got its state
}

func (s *handlerRun) String() string {
	if s == nil {
		return "nothing"
	}
	return fmt.Sprintf("step %d (%s on %v at %s)", s.number, s.message.cause, s.ref, s.at.Format("4m5.000s"))
}

func (s *handlerRun) confirmed() bool { return !s.confirmedAt.IsZero() }

type messageType string

const (
	commandMessage messageType = "command"
	eventMessage   messageType = "event"
	timerMessage   messageType = "timer"
	callMessage    messageType = "call" // its runs are those of the answer's handler
)

// message is something that must take effect at most once, and exactly once if a confirmed step has sent it.
type message struct {
	is     messageType
	cause  string
	sender *handlerRun // nil for a command
	to     entity.Ref
	delay  time.Duration // of a timer
	key    string        // the sink's key of a call
	runs   []*handlerRun
	// writtenOff means that a forced recovery has taken its two ends from different moments, and has said so.
	writtenOff bool
}

func (m *message) String() string {
	return fmt.Sprintf("the %s %s from %v to %v", m.is, m.cause, m.sender, m.to)
}

// lanes returns the lanes through which a message passes.
func (m *message) lanes() []lane {
	switch m.is {
	case eventMessage:
		return []lane{laneBetween(m.sender.ref, m.to)}
	case callMessage:
		sink := entity.Ref{Tenant: m.to.Tenant, Kind: sinkName, ID: m.key}
		return []lane{laneBetween(m.to, sink), laneBetween(sink, m.to)}
	case commandMessage, timerMessage:
	}
	return nil
}

// lane names a lane as a recovery's report does.
type lane struct{ Tenant, Source, Destination string }

func laneBetween(from, to entity.Ref) lane {
	return lane{from.Tenant, from.Kind + "/" + from.ID, to.Kind + "/" + to.ID}
}

// step returns the step with a number, or nil if there is none.
func (t *witness) step(number uint64) *handlerRun {
	if number >= uint64(len(t.steps)) {
		return nil
	}
	return t.steps[number]
}

// message returns the message that a step has sent, or the command if the number is 0.
func (t *witness) message(cause string, sender uint64) *message {
	if s := t.step(sender); s != nil {
		if i := slices.IndexFunc(s.sent, func(m *message) bool { return m.cause == cause }); i >= 0 {
			return s.sent[i]
		}
	}
	if sender != 0 {
		t.w.report(violated("every message was sent", "step %d has not sent %s", sender, cause))
	}
	if t.roots[cause] == nil {
		t.roots[cause] = &message{is: commandMessage, cause: cause}
	}
	return t.roots[cause]
}

// begin records a step that builds on a state.
func (t *witness) begin(ref entity.Ref, m *message, before *v1.Record) *handlerRun {
	s := &handlerRun{number: uint64(len(t.steps)), ref: ref, at: time.Now(), message: m, parent: t.step(before.GetStep())}
	if s.parent != nil {
		s.rows, s.journal = maps.Clone(s.parent.rows), slices.Clip(s.parent.journal)
	}
	s.wrong = t.checkState(ref, before)
	t.w.debugf("%v", s)
	t.steps, m.runs, t.entities[ref].runs = append(t.steps, s), append(m.runs, s), append(t.entities[ref].runs, s)
	if n := len(m.runs); n > maxRuns && time.Since(m.runs[n-maxRuns].at) < time.Minute {
		t.w.report(violated("a handler does not run in a loop", "%v has had %d runs within a minute, the last one %v", m, maxRuns, s))
	}
	return s
}

// checkState requires that a state is empty, or is exactly what a step of its entity has written.
func (t *witness) checkState(ref entity.Ref, state *v1.Record) error {
	if s := t.step(state.GetStep()); proto.Size(state) > 0 && (s == nil || s.ref != ref || !proto.Equal(s.state, state)) {
		return violated("a state is what was written", "%v has {%.200v} with %d bytes, which %v has not written", ref, state, proto.Size(state), s)
	}
	return nil
}

// confirm records that a step is committed.
func (t *witness) confirm(s *handlerRun) {
	if s == nil || s.confirmed() {
		return
	}
	s.confirmedAt = time.Now()
	t.confirm(s.parent)
	if sender := s.message.sender; sender != nil && !t.w.was(unrelatedCuts, sender.at, time.Now()) { // a lost step's call can still be answered
		t.confirm(sender)
	}
	h := t.entities[s.ref]
	if h.latest == nil || h.latest.number < s.number {
		h.latest = s
	}
	t.w.report(s.wrong)
	if s.refused {
		t.w.report(violated("a handler that fails changes nothing", "%v is committed", s))
	}
	if s.parent != nil && s.parent.next != nil {
		t.w.report(violated("an entity has one history", "%v and %v both follow %v", s.parent.next, s, s.parent))
	} else if s.parent != nil {
		s.parent.next = s
	}
}

// observe checks and confirms a state that was read. floor is the entity's latest confirmed step before the read.
func (t *witness) observe(ref entity.Ref, state *v1.Record, floor *handlerRun) *handlerRun {
	if err := t.checkState(ref, state); err != nil {
		t.w.report(err)
		return nil
	}
	s := t.step(state.GetStep())
	switch {
	case floor == nil:
	case s == nil:
		t.w.report(t.checkEnd(floor, time.Now()))
	case s.number < floor.number:
		t.w.report(violated("a read reflects the executed commands", "it has returned %v after %v", s, floor))
	}
	t.confirm(s)
	return s
}

// checkEnd requires a reason why an entity no longer existed at some time, although a step is committed.
func (t *witness) checkEnd(last *handlerRun, goneBy time.Time) error {
	h := t.entities[last.ref]
	for _, s := range h.runs {
		if s.state == nil && !s.refused && !s.at.After(goneBy) && s.follows(last) {
			return nil
		}
	}
	if !t.w.outlived(h.kind.expireIdle, last.at, goneBy) {
		return violated("no entity is lost or deleted early", "it is gone %v after %v", goneBy.Sub(last.at), last)
	}
	t.w.count(entityExpired)
	for s := last; s != nil; s = s.parent {
		for _, m := range s.sent {
			if !m.writtenOff && (len(m.runs) == 0 || !m.runs[0].at.Before(goneBy)) && !t.w.was(unrelatedCuts, s.at, goneBy) {
				return violated("an entity that waits does not expire", "it is gone before %v has arrived", m)
			}
		}
	}
	return nil
}

// follows reports whether s is the other step, or builds on it.
func (s *handlerRun) follows(other *handlerRun) bool {
	for s != nil && s.number > other.number {
		s = s.parent
	}
	return s == other
}

// possible reports whether a step may be committed. That can stay open if its entity was deleted before anybody
// read it. It relies on a read of the entity since the step.
func (t *witness) possible(s *handlerRun) bool {
	h := t.entities[s.ref]
	if s.confirmed() || s.refused || !h.kind.deletes {
		return s.confirmed()
	}
	for s != nil && !s.confirmed() {
		s = s.parent
	}
	return s == nil || s.next == nil && s != h.present
}

// effects returns the least and the most times that a message has taken effect.
func (t *witness) effects(m *message) (least, most int64) {
	for _, s := range m.runs {
		if s.confirmed() {
			least++
		}
		if t.possible(s) {
			most++
		}
	}
	return least, most
}

// outstanding returns the messages of confirmed steps that have not taken effect.
func (t *witness) outstanding() (all []*message) {
	for _, s := range t.steps[1:] {
		for _, m := range s.sent {
			cancelled := m.is == timerMessage && (t.entities[s.ref].present == nil || !t.entities[s.ref].present.follows(s))
			if _, most := t.effects(m); s.confirmed() && most == 0 && !cancelled && !m.writtenOff {
				all = append(all, m)
			}
		}
	}
	return all
}

// checkHistories checks the confirmed steps of each entity.
func (t *witness) checkHistories() {
	for _, ref := range slices.SortedFunc(maps.Keys(t.entities), func(a, b entity.Ref) int { return cmp.Compare(a.String(), b.String()) }) {
		var previous *handlerRun
		heard := map[entity.Ref]*handlerRun{} // the sender of the latest event from each entity
		for _, s := range t.entities[ref].runs {
			if !s.confirmed() {
				continue
			}
			if s.parent == nil && previous != nil {
				t.w.report(t.checkEnd(previous, s.at))
			}
			t.w.report(t.checkOnce(s))
			if sender := s.message.sender; s.message.is == eventMessage {
				if before := heard[sender.ref]; before != nil && before.number > sender.number {
					t.w.report(violated("a lane keeps its order", "%v has arrived after the event of %v", s.message, before))
				} else if before != nil && sender.at.Sub(before.at) > 2*t.entities[sender.ref].kind.longestWindow(t.w, before.at) {
					t.w.count(laneReopened)
				}
				heard[sender.ref] = sender
			}
			previous = s
		}
	}
}

// checkOnce requires that no earlier run of a confirmed step's message is confirmed too.
func (t *witness) checkOnce(s *handlerRun) error {
	for _, earlier := range s.message.runs {
		switch {
		case earlier.number >= s.number || !earlier.confirmed():
		case isWebhook(s.message) && s.at.Sub(earlier.at) >= t.entities[s.ref].kind.shortestWindow(t.w, earlier.at): // it has no issued_at
		case isOccurrence(s.message) && earlier.skew > clockTolerance: // an operator has reset the timer
		case s.message.is == callMessage && t.w.anyRecovery(func(r *restoreReport) bool {
			forgotten := r.LanesMayBeIncomplete || slices.Contains(r.Lanes, reportedLane{s.message.lanes()[1], "source"}) // the sink's answer
			return earlier.at.Before(r.at) && r.at.Before(s.at) && forgotten
		}):
		default:
			return violated("a message takes effect at most once", "%v has taken effect in %v and in %v", s.message, earlier, s)
		}
	}
	return nil
}

// rewind forgets the confirmations that a restore may have undone.
func (t *witness) rewind(losses []*period) {
	for ref, h := range t.entities {
		h.latest, h.present = nil, nil
		for _, s := range h.runs {
			s.next = nil
			if undoes(losses, ref, s.confirmedAt, s.confirmedAt) {
				s.confirmedAt = time.Time{}
			}
			if s.confirmed() {
				h.latest = s
			}
			if s.confirmed() && s.parent != nil {
				s.parent.next = s
			}
		}
	}
}
