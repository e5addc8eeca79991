package persistence

import (
	"encoding/binary"

	"writ/actors/entity"
	"writ/internal/format"
)

// A command whose reply is deferred has no stored key yet. A timer of its entity stands for it,
// named after the key, and the commit that completes the reply replaces the timer by the key. The
// entity's record counts these timers, so that an entity without any pays for no lookup.

// completion is a key that a commit stores for an earlier command.
type completion struct {
	key     idemKey
	outcome []byte
	// As in the plan, set by the check.
	tuple      []byte
	generation uint64
}

func (c *completion) decode(b []byte) (err error) {
	s := scanner{rest: b}
	for s.next() && err == nil {
		switch s.number {
		case 1:
			err = c.key.decode(s.bytes())
		case 2:
			c.outcome = s.bytes()
		default:
			s.unknown()
		}
	}
	if err != nil {
		return err
	}
	return s.err
}

// checkReplies: a key is pending or stored, never both, and only a pending one is completed.
func (s *Store) checkReplies(c *commit) error {
	p := &s.apply.plan
	if c.hasKey && p.value.replies > 0 && s.hasTimer(replyTimer(&c.key)) {
		return refuse("key", "the idempotency key is pending")
	}
	if len(c.completed) == 0 {
		return nil
	}
	removed := map[string]bool{}
	for i := range c.mutations {
		if m := &c.mutations[i]; m.bucket == timersBucket {
			removed[string(m.subkey)] = m.delete
		}
	}
	for i := range c.completed {
		done := &c.completed[i]
		name := replyTimer(&done.key)
		if s.meta.Format < format.Replies || !removed[name] || !s.hasTimer(name) {
			return refuse("key", "completion %d does not end a pending reply", i)
		}
		delete(removed, name)
		if err := s.checkKey(&commit{key: done.key, outcome: done.outcome}); err != nil {
			return err
		}
		done.tuple, done.generation = clone(p.tuple), p.generation
	}
	return nil
}

func replyTimer(k *idemKey) string { return entity.ReplyTimer(string(k.commandType), string(k.key)) }

// hasTimer looks for a timer of the entity in the plan.
func (s *Store) hasTimer(name string) bool {
	s.apply.key = appendPart(append(s.apply.key[:0], s.apply.plan.name...), name)
	return s.apply.view.get(timersBucket, string(s.apply.key)).exists()
}

// countReply keeps the entity's count. It is called before the mutation of a timer is carried out.
func (s *Store) countReply(v *entityValue, m *mutation) {
	if len(m.subkey) != entity.ReplyTimerLength || !entity.IsReplyTimer(string(m.subkey)) {
		return
	}
	switch had := s.hasTimer(string(m.subkey)); {
	case had && m.delete:
		v.replies--
	case !had && !m.delete:
		v.replies++
	}
}

// putCompleted stores the completed keys. It overwrites the plan of the commit's own key.
func (s *Store) putCompleted(c *commit, v *entityValue) {
	p, n := &s.apply.plan, s.meta.Counters
	for i := range c.completed {
		done := &c.completed[i]
		v.decided++
		n.Decided++
		n.KeysLive++
		p.tuple, p.generation = append(p.tuple[:0], done.tuple...), done.generation
		s.putKey(&commit{key: done.key, outcome: done.outcome})
	}
}

// ReplyTimers are the names of the timers that hold an entity's pending replies. The leader has
// bounded their number.
func (s *Store) ReplyTimers(ref entity.Ref) (names []string, err error) {
	// Timers are ordered by the length of their names first, so these stand together.
	head := binary.AppendUvarint(appendRef(nil, ref), uint64(entity.ReplyTimerLength))
	err = s.read(func(v *view) error {
		c := v.cursor(timersBucket, string(head)+entity.ReplyPrefix)
		for ok := c.first(); ok; ok = c.next() {
			names = append(names, c.key[len(head):])
		}
		return nil
	})
	return names, err
}

// isReplyKey reports whether a key of the bucket timers is that of a pending reply.
func isReplyKey(key string) bool {
	_, rest, _ := cutRef(key)
	name, _, _ := cutPart(rest)
	return entity.IsReplyTimer(name)
}

// replies compares the entities' counts with the timers.
func (a *auditor) replies() error {
	if a.repliesCounted != a.replyTimers {
		a.find("pending replies: %d timers hold one, the entities count %d", a.replyTimers, a.repliesCounted)
	}
	return nil
}
