package persistence

import (
	"bytes"
	"context"
	"sync"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/machine"
	"writ/persistence/internal/memtable"
	"writ/persistence/internal/shardfile"
	recordv1 "writ/proto/writ/record/v1"
)

// FirstEntry returns the first entry of an entity's tables with from ≤ key < to, or nil.
func (s *Store) FirstEntry(ref model.Ref, from, to string) (e *model.Entry, err error) {
	err = s.read(func(v *shardfile.View) (err error) {
		if name := string(codec.AppendRef(make([]byte, 0, codec.KeyCapacity), ref)); !v.Dropped(s.machine.Header, codec.PurgeTables, name) {
			e, err = firstEntry(v, name, from, to)
		}
		return err
	})
	return e, err
}

func firstEntry(v *shardfile.View, prefix, from, to string) (*model.Entry, error) {
	if to == from+"\x00" { // a lookup reads one run, and a cursor all that hold some of the entity's entries
		return decodeEntry(from, v.Get(codec.TablesBucket, prefix+from).Value)
	}
	c := v.Cursor(codec.TablesBucket, prefix)
	c.End = prefix + to
	if !c.Seek(prefix + from) {
		return nil, nil
	}
	return decodeEntry(c.Key()[len(prefix):], c.Value())
}

// decodeEntry returns nil if the value is nil.
func decodeEntry(key string, value []byte) (*model.Entry, error) {
	if value == nil {
		return nil, nil
	}
	p := &recordv1.Payload{}
	if err := proto.Unmarshal(value, p); err != nil {
		return nil, err
	}
	return &model.Entry{Key: key, Type: p.GetType(), Data: p.GetData()}, nil
}

// CountEntries counts the stored entries of an entity's tables, up to limit. The count includes entries that
// have not been removed yet after the entity was deleted.
func (s *Store) CountEntries(ref model.Ref, limit int) (n int, err error) {
	name := string(codec.AppendRef(nil, ref))
	err = s.inSteps(codec.TablesBucket, name, "", func(_ *shardfile.View, c *shardfile.Cursor) (string, error) {
		n++
		if n >= limit {
			return "", nil
		}
		return c.Key() + "\x00", nil
	})
	return n, err
}

// DroppedEntities returns deleted entities whose table entries or timers are not all removed yet: up to limit
// for each of the two.
func (s *Store) DroppedEntities(limit int) (refs []model.Ref, err error) {
	err = s.readPurge(func(v *shardfile.View) error {
		refs = nil
		for _, tag := range [...]string{codec.PurgeTables, codec.PurgeTimers} {
			c := v.Cursor(codec.PurgeBucket, tag)
			for n, ok := 0, c.First(); ok && n < limit; n, ok = n+1, c.Next() {
				ref, _, err := codec.CutRef(c.Key()[len(tag):])
				if err != nil {
					return err
				}
				refs = append(refs, ref)
			}
		}
		return nil
	})
	return refs, err
}

// Dropped reports whether an entity's deletion has left table entries or timers that are not removed yet.
func (s *Store) Dropped(ref model.Ref) (dropped bool, err error) {
	err = s.readPurge(func(v *shardfile.View) error {
		name := string(codec.AppendRef(nil, ref))
		dropped = v.Dropped(s.machine.Header, codec.PurgeTables, name) || v.Dropped(s.machine.Header, codec.PurgeTimers, name)
		return nil
	})
	return dropped, err
}

// prefetchTables warms the page cache with the table entries that Apply is about to remove. It reads them
// without holding mu, so that Apply need not wait for the disk while it holds mu.
func (c *contents) prefetchTables(drop machine.Drop) {
	needed := !drop.IfDropped
	if drop.IfDropped {
		_ = c.read(func(v *shardfile.View) error { // Apply will get the same error and report it
			needed = v.Dropped(c.machine.Header, codec.PurgeTables, drop.Name)
			return nil
		})
	}
	if !needed {
		return
	}
	v, err := c.detach(nil, (*memtable.Level).SnapshotTables)
	if err != nil {
		return // ignore the error, because Apply will get the same one and report it
	}
	defer v.Close()
	_ = shardfile.Guard(c.cfg.Path, func() error {
		at := v.Cursor(codec.TablesBucket, drop.Name)
		for n, ok := 0, at.First(); ok && n < drop.Entries; n++ {
			ok = at.Next()
		}
		return nil
	})
}

// PinEntity returns an entity's record and its tables as of one moment. Apply continues meanwhile, but does
// not affect the result. The tables can be read until ctx ends, and are then released even if the handler
// that reads them hangs. The caller must end ctx soon, because the shard file cannot be reopened or closed
// until then.
func (s *Store) PinEntity(ctx context.Context, ref model.Ref) (*recordv1.EntityRecord, model.Entries, error) {
	s.scans.RLock()
	var record []byte
	p := &pinnedTables{store: s, name: string(codec.AppendRef(make([]byte, 0, codec.KeyCapacity), ref))}
	v, err := s.detach(func(v *shardfile.View) error {
		record = bytes.Clone(v.Get(codec.StateBucket, codec.StateKey(ref)).Value)
		p.dropped = v.Dropped(s.machine.Header, codec.PurgeTables, p.name)
		return nil
	}, (*memtable.Level).SnapshotTables)
	if err != nil {
		s.scans.RUnlock()
		return nil, nil, err
	}
	p.view = v
	context.AfterFunc(ctx, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.ended = context.Cause(ctx)
		v.Close()
		s.scans.RUnlock()
	})
	rec := &recordv1.EntityRecord{}
	return rec, p, proto.Unmarshal(record, rec)
}

// pinnedTables reads the tables of one entity from a fixed view of the store, which later changes do not
// affect.
type pinnedTables struct {
	store   *Store
	name    string // the entity's encoded name
	dropped bool   // the stored entries are left from a deletion

	mu    sync.Mutex
	view  *shardfile.View
	ended error
}

func (p *pinnedTables) read(access func() error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ended != nil {
		return p.ended
	}
	return shardfile.Guard(p.store.cfg.Path, access)
}

func (p *pinnedTables) First(from, to string) (e *model.Entry, err error) {
	err = p.read(func() (err error) {
		if !p.dropped {
			e, err = firstEntry(p.view, p.name, from, to)
		}
		return err
	})
	return e, p.store.failIfCorrupt(err)
}
