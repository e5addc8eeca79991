package persistence

import (
	"context"
	"sync"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/shardfile"
	recordv1 "writ/proto/writ/record/v1"
)

// FirstEntry is the first entry of an entity's tables in from ≤ key < to, nil if there is none.
func (s *Store) FirstEntry(ref entity.Ref, from, to string) (e *entity.Entry, err error) {
	err = s.read(func(v *shardfile.View) (err error) {
		e, err = firstEntry(v, ref, from, to)
		return err
	})
	return e, err
}

func firstEntry(v *shardfile.View, ref entity.Ref, from, to string) (*entity.Entry, error) {
	prefix := string(codec.AppendRef(make([]byte, 0, codec.KeyCapacity), ref))
	c := v.Cursor(codec.TablesBucket, prefix)
	c.End = prefix + to
	if !c.Seek(prefix + from) {
		return nil, nil
	}
	p := &recordv1.Payload{}
	if err := proto.Unmarshal(c.Value(), p); err != nil {
		return nil, err
	}
	return &entity.Entry{Key: c.Key()[len(prefix):], Type: p.GetType(), Data: p.GetData()}, nil
}

// CountEntries counts the entries of an entity's tables, up to most.
func (s *Store) CountEntries(ref entity.Ref, limit int) (n int, err error) {
	err = s.inSteps(codec.TablesBucket, string(codec.AppendRef(nil, ref)), "", func(_ *shardfile.View, c *shardfile.Cursor) (string, error) {
		n++
		if n >= limit {
			return "", nil
		}
		return c.Key() + "\x00", nil
	})
	return n, err
}

// PinEntity is an entity's record and its tables at one moment, while Apply goes on. The
// tables can be read until ctx ends, which must be soon: until then the file cannot be
// mapped again or closed. The release does not wait for the reader, which may be a handler
// that hangs.
func (s *Store) PinEntity(ctx context.Context, ref entity.Ref) (*recordv1.EntityRecord, entity.Entries, error) {
	c, err := s.beginScan(ctx)
	if err != nil {
		return nil, nil, s.failIfCorrupt(err)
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
	return rec, p, s.failIfCorrupt(p.read(func() error { return proto.Unmarshal(c.Get(codec.StateBucket, codec.StateKey(ref)).Value, rec) }))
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
	return shardfile.Guard(p.store.cfg.Path, access)
}

func (p *pinnedEntity) First(from, to string) (e *entity.Entry, err error) {
	err = p.read(func() (err error) {
		e, err = firstEntry(&p.scan.View, p.ref, from, to)
		return err
	})
	return e, p.store.failIfCorrupt(err)
}
