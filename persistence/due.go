package persistence

import (
	"encoding/binary"
	"slices"
	"strings"

	"writ/base/model"
	"writ/base/record"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/shardfile"
)

// maxDueLocked limits the entries of an index of due times that are read while the store is locked. A longer read keeps one
// cursor, which reads ahead.
const maxDueLocked = 1024

// DueTimers returns up to limit entries of the index of timers that follow a position, and are due by the given time.
// It reads no timer, and includes those that wait to be removed after a deletion. If no further entry is due, it also
// returns the time of the next one, or 0 if there is none.
func (s *Store) DueTimers(after record.Position, until int64, limit int) (due []record.DueTimer, next int64, err error) {
	return s.readDue(codec.TimersBucket, after, until, limit)
}

// DueFinished is like DueTimers, for the timelines and claims that are stored apart.
func (s *Store) DueFinished(after record.Position, until int64, limit int) (due []record.DueTimer, next int64, err error) {
	return s.readDue(codec.FinishedBucket, after, until, limit)
}

// DueTimersOf returns the entries of DueTimers for a tenant and a kind, either of which may be "" for all. It seeks to their
// timers instead of scanning the index, and reports false if it would have to visit more than limit keys.
func (s *Store) DueTimersOf(tenant, kind string, limit int) (due []record.DueTimer, complete bool, err error) {
	prefix := ""
	if tenant != "" {
		prefix = string(codec.AppendPart(nil, tenant))
	}
	err = s.readDetached(nil, func(v *shardfile.View) error {
		c := v.Cursor(codec.TimersBucket, prefix)
		more := c.Seek(max(prefix, codec.PrefixEnd(codec.TimerDuePrefix)))
		for visited := 0; more && visited < limit && v.BytesRead() < maxTimerBytes; visited++ {
			key := strings.Clone(c.Key())
			entry, err := parseDue(codec.TimersBucket, codec.DueKey(codec.NextOf(c.Value()), key), nil)
			if err != nil {
				return err
			}
			if kind != "" && entry.Entity.Kind != kind {
				otherKind, _ := codec.CutKind(key)
				more = c.Seek(codec.PrefixEnd(otherKind))
				continue
			}
			if entry.At > 0 {
				due = append(due, entry)
			}
			more = c.Next()
		}
		complete = !more
		return nil
	}, codec.TimersBucket)
	slices.SortFunc(due, func(a, b record.DueTimer) int { return a.Compare(b.Position) })
	return due, complete, err
}

func (s *Store) readDue(b codec.Bucket, after record.Position, until int64, limit int) (due []record.DueTimer, next int64, err error) {
	read := s.read
	if limit > maxDueLocked {
		read = func(access func(*shardfile.View) error) error { return s.readDetached(nil, access, b) }
	}
	err = read(func(v *shardfile.View) error {
		c := v.Cursor(b, codec.TimerDuePrefix)
		for ok := c.Seek(codec.DueKey(after.At, after.Key+"\x00")); ok; ok = c.Next() {
			if b == codec.TimersBucket && !codec.IsTimerDue(c.Key(), c.Value()) {
				continue
			}
			entry, err := parseDue(b, c.Key(), c.Value())
			if entry.At > until {
				next = entry.At
			}
			if err != nil || next != 0 || len(due) == limit {
				return err
			}
			due = append(due, entry)
			after = entry.Position // a repeated read continues here
		}
		return nil
	})
	return due, next, err
}

func parseDue(b codec.Bucket, key string, value []byte) (d record.DueTimer, err error) {
	d.At = int64(codec.ReadNumber(key[1:]))
	d.Key = key[1+codec.NumberSize:]
	var rest string
	if d.Entity, rest, err = codec.CutRef(d.Key); err != nil {
		return d, err
	}
	if d.Name, _, err = codec.CutPart(rest); err != nil || b == codec.TimersBucket {
		return d, err
	}
	digest, err := codec.ParseDigest(value)
	d.SetAt = digest.SetAt
	return d, err
}

// HasFinished reports whether any timeline or claim is stored apart.
func (s *Store) HasFinished() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return codec.HashOf(s.machine.Header, codec.FinishedBucket) != 0
}

// Timelines returns when one of an entity's timelines that are stored apart is due, or 0 if it has none. It also returns
// a log time after which none was removed.
func (s *Store) Timelines(ref model.Ref) (due, removedAt int64, err error) {
	name := binary.AppendUvarint(codec.AppendRef(nil, ref), uint64(len(model.EndedSagaPrefix)+model.SagaIDLength))
	err = s.read(func(v *shardfile.View) error {
		due = 0
		if c := v.Cursor(codec.FinishedBucket, string(name)+model.EndedSagaPrefix); c.First() {
			due = codec.NextOf(c.Value())
		}
		removedAt = int64(max(v.PurgeNumber(codec.PurgeIdleSince+codec.StateKey(ref)), v.PurgeNumber(codec.PurgeKindIdleSince+ref.Kind)))
		return nil
	})
	return due, removedAt, err
}
