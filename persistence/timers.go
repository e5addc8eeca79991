package persistence

import (
	"bytes"
	"encoding/binary"
	"strings"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/record"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/shardfile"
	recordv1 "writ/proto/writ/record/v1"
)

// EncodedTimer returns the stored bytes of an entity's timer, from which a recordv1.Mutation's patch must be made. It
// returns nil if there is no such timer.
func (s *Store) EncodedTimer(ref model.Ref, name string) (value []byte, err error) {
	key := string(codec.AppendPart(codec.AppendRef(nil, ref), name))
	err = s.read(func(v *shardfile.View) error {
		value = bytes.Clone(v.Get(codec.TimersBucket, key).Value)
		return nil
	})
	return value, err
}

// Timer returns an entity's timer with the given name, or nil.
func (s *Store) Timer(ref model.Ref, name string) (*recordv1.Timer, error) {
	owner, p := codec.AppendRef(nil, ref), &recordv1.Payload{}
	key := string(codec.AppendPart(owner, name))
	err := s.read(func(v *shardfile.View) error {
		if v.Dropped(s.machine.Header, codec.PurgeTimers, string(owner)) && codec.Cancelled(key) {
			return nil
		}
		found := v.Get(codec.TimersBucket, key)
		if !found.Exists() && record.RoleOf(name, nil).Finished() {
			found = v.Get(codec.FinishedBucket, key)
		}
		return proto.Unmarshal(found.Value, p)
	})
	if err != nil {
		return nil, err
	}
	return timerIn(p)
}

// timerIn decodes the timer in a payload. It returns nil if the payload has another type.
func timerIn(p *recordv1.Payload) (*recordv1.Timer, error) {
	if p.GetType() != codec.TimerType {
		return nil, nil
	}
	t := &recordv1.Timer{}
	return t, proto.Unmarshal(p.GetData(), t)
}

// TimerNames returns the names of up to limit timers of an entity, in the order in which they are stored.
// It includes timelines and claims, and timers that have not been removed yet after the entity was deleted.
func (s *Store) TimerNames(ref model.Ref, limit int) (names []string, err error) {
	prefix := string(codec.AppendRef(nil, ref))
	err = s.read(func(v *shardfile.View) error {
		names = nil
		c := v.Timers(prefix, true)
		for ok := c.Seek(prefix); ok && len(names) < limit; ok = c.Next() {
			name, _, err := codec.CutPart(c.Key()[len(prefix):])
			if err != nil {
				return err
			}
			names = append(names, name)
		}
		return nil
	})
	return names, err
}

// TimersAfter yields up to limit timers after a position, ordered by entity and name. The position "" is the
// start. The parameter "of" selects one entity's timers, or all timers if it is the zero Ref.
func (s *Store) TimersAfter(
	of model.Ref, after string, limit int,
	yield func(position string, ref model.Ref, name string, t *recordv1.Timer),
) error {
	_, err := s.TimersWhere(of, after, limit, nil, yield)
	return err
}

// maxTimersPassed limits the timers that one call of TimersWhere passes over, and maxTimerBytes what it reads of the file.
// Each call begins with small reads, so lower limits would make a scan less sequential.
const (
	maxTimersPassed = 16384
	maxTimerBytes   = 4 << 20
)

// TimersWhere is like TimersAfter, but decodes only the timers whose names have a wanted role, or all if that function is
// nil. It touches the bucket of finished work only if that is wanted.
// It may yield fewer than limit timers. It returns the position after which to continue, or "" at the end.
func (s *Store) TimersWhere(
	of model.Ref, after string, limit int, wanted func(record.TimerRole) bool,
	yield func(position string, ref model.Ref, name string, t *recordv1.Timer),
) (next string, err error) {
	prefix, from := "", codec.PrefixEnd(codec.TimerDuePrefix) // skip the index of due times, which sorts first
	if of != (model.Ref{}) {
		prefix = string(codec.AppendRef(nil, of))
		from = prefix
	}
	if after != "" {
		from = after + "\x00"
	}
	buckets := []codec.Bucket{codec.TimersBucket, codec.PurgeBucket}
	withFinished := wanted == nil || wanted(record.EndedSaga) || wanted(record.KeyClaim)
	if withFinished {
		buckets = append(buckets, codec.FinishedBucket)
	}
	err = s.readDetached(nil, func(v *shardfile.View) error {
		n, passed, anyDropped := 0, 0, v.Cursor(codec.PurgeBucket, codec.PurgeTimers).First()
		counted := func(position string, ref model.Ref, name string, t *recordv1.Timer) {
			n++
			yield(position, ref, name, t)
		}
		c := v.Timers(prefix, withFinished)
		for ok := c.Seek(from); ok; ok = c.Next() {
			if n >= limit || passed == maxTimersPassed || wanted != nil && next != "" && v.BytesRead() >= maxTimerBytes {
				return nil
			}
			next = c.Key()
			if wanted != nil && !wanted(codec.RoleOf(next)) {
				passed++
				continue
			}
			if anyDropped && droppedTimer(v, c.Key()) {
				continue
			}
			if err := yieldTimer(c.Key(), c.Value(), counted); err != nil {
				return err
			}
		}
		next = ""
		return nil
	}, buckets...)
	return next, err
}

// droppedTimer reports whether the timer with the given key was cancelled by the deletion of its entity.
func droppedTimer(v *shardfile.View, key string) bool {
	_, rest, _ := codec.CutRef(key)
	return v.Get(codec.PurgeBucket, codec.PurgeTimers+key[:len(key)-len(rest)]).Exists() && codec.Cancelled(key)
}

// yieldTimer decodes a key and value from the timers bucket. If they hold a timer, it yields that timer.
func yieldTimer(key string, value []byte, yield func(string, model.Ref, string, *recordv1.Timer)) error {
	ref, rest, err := codec.CutRef(key)
	if err != nil {
		return err
	}
	name, _, err := codec.CutPart(rest)
	if err != nil {
		return err
	}
	p := &recordv1.Payload{}
	if err := proto.Unmarshal(value, p); err != nil {
		return err
	}
	t, err := timerIn(p)
	if err != nil || t == nil {
		return err
	}
	yield(key, ref, name, t)
	return nil
}

// ReplyTimers returns the names of the timers that hold an entity's deferred replies. It needs no limit,
// because the leader caps the number of such timers.
func (s *Store) ReplyTimers(ref model.Ref) (names []string, err error) {
	return s.TimersNamed(ref, model.ReplyPrefix, model.ReplyTimerLength)
}

// TimersNamed returns the names of an entity's timers that have the given prefix and length. They are adjacent,
// because timers are ordered by the length of their names first.
func (s *Store) TimersNamed(ref model.Ref, prefix string, length int) (names []string, err error) {
	name := binary.AppendUvarint(codec.AppendRef(nil, ref), uint64(length))
	err = s.read(func(v *shardfile.View) error {
		names = nil
		c := v.Timers(string(name)+prefix, prefix == model.ClaimPrefix || prefix == model.EndedSagaPrefix)
		for ok := c.Seek(""); ok; ok = c.Next() {
			names = append(names, c.Key()[len(name):])
		}
		return nil
	})
	return names, err
}

// TenantHasTimer reports whether any entity of a tenant has a timer whose name has the given prefix and length.
func (s *Store) TenantHasTimer(tenant, prefix string, length int) (found bool, err error) {
	name := string(binary.AppendUvarint(nil, uint64(length))) + prefix
	err = s.readDetached(nil, func(v *shardfile.View) error {
		c := v.Cursor(codec.TimersBucket, string(codec.AppendPart(nil, tenant)))
		for ok := c.First(); ok && !found; ok = c.Next() {
			_, rest, err := codec.CutRef(c.Key())
			if err != nil {
				return err
			}
			found = strings.HasPrefix(rest, name)
		}
		return nil
	}, codec.TimersBucket)
	return found, err
}
