package persistence

import (
	"context"
	"sync"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	recordv1 "writ/proto/writ/record/v1"
)

// FirstEntry is the first entry of an entity's tables in from ≤ key < to, nil if there is none.
func (s *Store) FirstEntry(ref entity.Ref, from, to string) (e *entity.Entry, err error) {
	err = s.read(func(v *view) (err error) {
		e, err = v.firstEntry(ref, from, to)
		return err
	})
	return e, err
}

func (v *view) firstEntry(ref entity.Ref, from, to string) (*entity.Entry, error) {
	prefix := string(appendRef(make([]byte, 0, keyCapacity), ref))
	c := v.cursor(tablesBucket, prefix)
	c.end = prefix + to
	if !c.seek(prefix + from) {
		return nil, nil
	}
	p := &recordv1.Payload{}
	if err := proto.Unmarshal(c.value, p); err != nil {
		return nil, err
	}
	return &entity.Entry{Key: c.key[len(prefix):], Type: p.GetType(), Data: p.GetData()}, nil
}

// CountEntries counts the entries of an entity's tables, up to most.
func (s *Store) CountEntries(ref entity.Ref, maximum int) (n int, err error) {
	err = s.inSteps(tablesBucket, string(appendRef(nil, ref)), "", func(_ *view, c *cursor) (string, error) {
		n++
		if n >= maximum {
			return "", nil
		}
		return c.key + "\x00", nil
	})
	return n, err
}

// PinEntity is an entity's record and its tables at one moment, while Apply goes on. The
// tables can be read until ctx ends, which must be soon: until then the file cannot be
// mapped again or closed. The release does not wait for the reader, which may be a handler
// that hangs.
func (s *Store) PinEntity(ctx context.Context, ref entity.Ref) (*recordv1.EntityRecord, entity.Entries, error) {
	c, err := s.scan(ctx)
	if err != nil {
		return nil, nil, s.noticed(err)
	}
	if err := s.checkReadable(); err != nil {
		c.close()
		return nil, nil, err
	}
	p := &pinnedEntity{store: s, ref: ref, scan: c}
	context.AfterFunc(ctx, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.ended = context.Cause(ctx)
		c.close()
	})
	rec := &recordv1.EntityRecord{}
	return rec, p, s.noticed(p.read(func() error { return proto.Unmarshal(c.get(stateBucket, stateKey(ref)).value, rec) }))
}

type pinnedEntity struct {
	store *Store
	ref   entity.Ref

	mu    sync.Mutex
	scan  *scan
	ended error
}

func (p *pinnedEntity) read(access func() error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ended != nil {
		return p.ended
	}
	return guard(p.scan.path, access)
}

func (p *pinnedEntity) First(from, to string) (e *entity.Entry, err error) {
	err = p.read(func() (err error) {
		e, err = p.scan.firstEntry(p.ref, from, to)
		return err
	})
	return e, p.store.noticed(err)
}

// dropTables removes all entries of the entity whose tombstone is applied. The leader has
// bounded their number.
func (s *Store) dropTables() {
	v := s.apply.view
	var keys []string // first: a cursor does not survive a change of its level
	c := v.cursor(tablesBucket, string(s.apply.plan.name))
	for ok := c.first(); ok; ok = c.next() {
		keys = append(keys, c.key)
	}
	for _, key := range keys {
		s.delete(tablesBucket, key, v.get(tablesBucket, key))
	}
}
