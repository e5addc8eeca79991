package persistence

import (
	"errors"
	"fmt"

	"github.com/cespare/xxhash/v2"

	"writ/actors/entity"
	"writ/internal/format"
)

// applier is what Apply works with. Its buffers are used again for every entry.
type applier struct {
	entry  entry
	view   *view // while an entry is applied
	plan   plan
	digest *xxhash.Digest
	key    []byte
}

// Apply takes the entry of one Raft index into the store. It is a function of
// the content and the entry alone: no clock, no randomness, no order of a map,
// and it never waits for a flush. Each record takes effect as a whole or not at
// all, and the entry becomes visible to readers as a whole.
//
// results has one value per record: nil if it took effect, or an [*entity.Error]
// with reason NOT_EXECUTED and a detail "refused" that names the check it failed
// ("term", "version", "key" …). An index that is not above the stored one is
// skipped.
//
// The error says that the store cannot go on: the entry cannot be decoded, or
// the file cannot be read. Nothing of the entry will reach the file, and the
// replica must stop. It belongs to the state machine's goroutine.
func (s *Store) Apply(index, term uint64, entry []byte) (results []error, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.usable(); err != nil {
		return nil, fmt.Errorf("apply entry %d: %w", index, err)
	}
	if index <= s.meta.Index {
		return make([]error, countRecords(entry)), nil
	}
	if err = s.apply.entry.decode(entry); err == nil {
		err = guard(s.cfg.Path, func() error {
			results = s.applyEntry(index, term)
			return nil
		})
	}
	if err != nil {
		s.fail(err)
		return nil, fmt.Errorf("apply entry %d: %w", index, err)
	}
	s.active.logged += len(entry)
	if s.full() {
		s.askFlush()
	}
	return results, nil
}

func (s *Store) applyEntry(index, term uint64) []error {
	a := &s.apply
	a.view = s.view()
	defer a.view.release()
	sealed := s.meta.Seal != nil
	if a.entry.changes() && !sealed {
		s.meta.LogTime = max(s.meta.LogTime, a.entry.logTime)
	}
	// The file follows the log: it becomes newer than a reader only through an
	// entry that this reader has refused.
	if !sealed {
		s.meta.Format = max(s.meta.Format, a.entry.format)
	}
	for len(s.meta.Hashes) < len(bucketsOf(s.meta.Format)) {
		s.meta.Hashes = append(s.meta.Hashes, 0)
	}
	results := make([]error, len(a.entry.records))
	for i := range a.entry.records {
		results[i] = s.applyRecord(&a.entry.records[i], index, term)
	}
	s.meta.Index, s.meta.Term = index, term
	s.active.records += len(results)
	s.noteChange()
	s.remember(index)
	return results
}

// changes reports whether an entry holds a record that can change content. A
// TermStart, a checkpoint or a note does not, so it must not move the log time either:
// elections, restarts and reads leave the content as it is. Log time may be late
// by the idle time before a restart; it is never early.
func (e *entry) changes() bool {
	for i := range e.records {
		if b := e.records[i].body; b != bodyTermStart && b != bodyCheckpoint && b != bodyNote {
			return true
		}
	}
	return false
}

func (s *Store) applyRecord(r *record, index, term uint64) error {
	if s.meta.Seal != nil {
		return s.CheckSeal()
	}
	if r.body == bodyTermStart {
		term = 0 // it opens the term of its entry
	}
	if r.epoch != s.meta.Epoch || r.term != term {
		return refuse("term", "record of epoch %d, term %d in an entry of epoch %d, term %d", r.epoch, r.term, s.meta.Epoch, term)
	}
	switch r.body {
	case bodyTermStart:
		s.compare(&r.start)
	case bodyCommit:
		if err := s.check(&r.commit); err != nil {
			return err
		}
		s.commit(&r.commit)
	case bodyLane:
		return s.updateLane(&r.lane)
	case bodyReindex:
		return s.reindex(&r.reindex)
	case bodyPurge:
		return s.purge(&r.purge)
	case bodySeal:
		return s.applySeal(r.seal, index, term)
	case bodyExpire:
		return s.expire(r.through)
	case bodyCheckpoint:
		if len(r.audit) > 0 {
			s.audits.due = append(s.audits.due, string(r.audit))
		}
	case bodyNote:
	}
	return nil
}

// commit carries out a checked commit as it stands in the plan.
func (s *Store) commit(c *commit) {
	p, n := &s.apply.plan, s.meta.Counters
	v := p.value
	v.version += 1 + c.further
	v.sequence += uint64(len(c.rows))
	statePut := false
	for i := range c.mutations {
		m := &c.mutations[i]
		if m.bucket == stateBucket && len(m.subkey) == 0 {
			v.state, v.indexed, statePut = m.value, m.indexed, m.present
			continue
		}
		if m.bucket == timersBucket {
			s.countReply(&v, m)
		}
		s.mutate(m)
	}
	if c.hasKey {
		v.decided++
		n.Decided++
		n.KeysLive++
		s.putKey(c)
	}
	s.putCompleted(c, &v)
	if c.tombstone {
		v.state = nil
		s.dropTables()
	}
	v.deleted = c.tombstone || (v.deleted && !statePut)
	if (statePut || c.tombstone) && s.meta.Format >= format.Catalog {
		v.changed = changeNumber(s.meta) + 1 + c.further
		s.recent.add(v.changed, p.key)
	}
	v.due = s.dueAfter(c, v)
	s.putEntity(v)
	for i := range c.rows {
		row := &c.rows[i]
		// No row has this number: even one of a removed lane between the same entities is deleted.
		s.put(outboxBucket, s.rowKey(p.lanes[p.laneOf[i]].key, row.lane), clone(row.raw), found{})
	}
	for i := range p.lanes {
		s.put(lanesBucket, p.lanes[i].key, p.lanes[i].value.encode(), p.lanes[i].old)
	}
	for i := range p.marks {
		s.put(appliedBucket, p.marks[i].key, p.marks[i].value.encode(), p.marks[i].old)
	}
	n.Changes += 1 + c.further
	n.Numbered += uint64(len(c.rows))
	n.RowsPending += uint64(len(c.rows))
	n.Applied += uint64(len(c.marks))
}

// mutate changes a value beside the entity's own state.
func (s *Store) mutate(m *mutation) {
	name := append(s.apply.key[:0], s.apply.plan.name...)
	if m.bucket == tablesBucket {
		s.apply.key = append(name, m.subkey...) // a length would spoil the order of ranges
	} else {
		s.apply.key = appendPart(name, m.subkey)
	}
	key := string(s.apply.key)
	old := s.apply.view.get(m.bucket, key)
	if m.bucket == timersBucket {
		s.indexTimer(key, old.value, m.value)
	}
	if m.delete {
		s.delete(m.bucket, key, old)
		return
	}
	s.put(m.bucket, key, clone(m.value), old)
}

// putKey remembers an idempotency key and its outcome in its generation.
func (s *Store) putKey(c *commit) {
	p := &s.apply.plan
	g := s.generations.at(p.generation)
	s.apply.key = append(appendNumber(s.apply.key[:0], p.generation), p.tuple...)
	g.hash += s.put(idemBucket, string(s.apply.key), encodeKeyRecord(c.key.raw, c.outcome), found{})
	if g.keys == 0 {
		g.acceptedLast = c.key.acceptedAt
	}
	g.keys++
	g.acceptedLast = max(g.acceptedLast, c.key.acceptedAt)
	s.active.addGeneration(p.generation)
	if !s.file.packed {
		s.generations.addSeen(g, p.tuple)
	}
}

// put writes a pair over what was found under its key, and returns its hash.
func (s *Store) put(b bucket, key string, value []byte, old found) uint64 {
	hash := pairHash(s.apply.digest, b, key, value)
	s.meta.Hashes[b-1] += hash - s.oldHash(b, key, old)
	if old.origin == inActive {
		s.active.change(b, key, old.item, value, hash)
		return hash
	}
	// A caller that knows that the key does not exist has not looked for a deletion of it.
	if it, deleted := s.active.put(b, key, item{value: value, hash: hash, fresh: old.origin == absent}); deleted != nil {
		it.fresh = deleted.fresh
	}
	return hash
}

// delete removes a pair that was found.
func (s *Store) delete(b bucket, key string, old found) {
	if !old.exists() {
		return
	}
	s.meta.Hashes[b-1] -= s.oldHash(b, key, old)
	switch {
	case old.origin != inActive:
		s.active.put(b, key, item{})
	case old.item.fresh:
		s.active.forget(b, key)
	default:
		s.active.change(b, key, old.item, nil, 0)
	}
}

func (s *Store) oldHash(b bucket, key string, old found) uint64 {
	switch {
	case !old.exists():
		return 0
	case old.item != nil:
		return old.item.hash
	}
	return pairHash(s.apply.digest, b, key, old.value)
}

// rowKey is the key of a row in the outbox.
func (s *Store) rowKey(lane string, sequence uint64) string {
	s.apply.key = appendNumber(append(s.apply.key[:0], lane...), sequence)
	return string(s.apply.key)
}

// clone copies bytes out of the entry. It is never nil: nil means deleted.
func clone(b []byte) []byte { return append(make([]byte, 0, len(b)), b...) }

// refuse is the result of a record that takes no effect.
func refuse(check, format string, args ...any) error {
	return entity.Errorf(entity.NotExecuted, format, args...).With("refused", check)
}

// Refused is the name of the check that a record's result failed; "" if it was
// not refused by Apply.
func Refused(result error) string {
	var e *entity.Error
	if !errors.As(result, &e) || e.Reason != entity.NotExecuted {
		return ""
	}
	return e.Details["refused"]
}
