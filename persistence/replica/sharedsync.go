package replica

import (
	"slices"
	"time"

	"writ/persistence/consensus"
)

// sharedSync makes a node whose commits queue write the entries of its own round and those of a peer with one sync:
//
//   - If the peer's entries come first, they begin the round, and the event loop waits for its entries.
//   - If the round comes first, its entries are sent at once, but not written until a peer sends entries or
//     acknowledges some. On such a peer, they begin a round in turn.
//
// Each wait is limited by rounds.peerWait. To Raft, it looks like a slow disk, so safety does not depend on it.
// Only the event loop's goroutine uses a sharedSync.
type sharedSync struct {
	wait     time.Duration // rounds.peerWait in this iteration of the event loop
	expected int           // the entries of a round that have not reached the event loop yet
	entries  bool          // set if a peer's entries have arrived in this iteration
	due      bool          // set if the writes must not wait beyond this iteration
	held     []groupWrite
	timer    *time.Timer // limits the wait
}

func newSharedSync() sharedSync { return sharedSync{timer: time.NewTimer(0)} }

// received notes a message from a peer.
func (s *sharedSync) received(m consensus.Message) {
	s.entries = s.entries || m.LastIndex() > 0
	s.due = s.due || s.entries || m.Acknowledged() > 0
}

// gather handles further events until all entries of a round that has just begun have reached the event loop.
func (s *sharedSync) gather(r *rounds, inbox <-chan func()) {
	var released int
	released, s.wait = r.expect(s.entries)
	s.expected += released
	if s.wait > 0 && s.expected > 0 {
		s.timer.Reset(s.wait)
	}
	for s.wait > 0 && s.expected > 0 {
		select {
		case f := <-inbox:
			f()
		case <-s.timer.C:
			s.expected, s.due = 0, true
		}
	}
	s.expected, s.entries = 0, false
}

// finishTurn takes the writes of an iteration of the event loop, and returns those that must be synced now.
func (s *sharedSync) finishTurn(writes []groupWrite) []groupWrite {
	waits := s.wait > 0 && !s.due && !slices.ContainsFunc(writes, func(w groupWrite) bool { return w.Vote != nil })
	s.due = false
	if waits {
		if len(s.held) == 0 && len(writes) > 0 {
			s.timer.Reset(s.wait)
		}
		s.held = append(s.held, writes...)
		return nil
	}
	s.timer.Stop()
	if len(s.held) > 0 {
		writes, s.held = append(s.held, writes...), nil
	}
	return writes
}
