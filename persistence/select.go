package persistence

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strings"

	"writ/actors/entity"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/shardfile"
	"writ/persistence/internal/wire"
)

// Index names a secondary index of a kind.
type Index = codec.Index

// Selection says which entities of a kind are meant.
type Selection struct {
	Tenant, Kind string
	// Prefix is what their ids begin with.
	Prefix string
	// With an Index their value is at least From, and less than To unless that is empty.
	Index    Index
	From, To string
	Deleted  bool
}

// Place is where an entity stands in a selection. The zero value stands before all.
type Place struct{ Value, ID string }

// Compare is the order of the keys: by value, by the length of the id, and by id.
func (p Place) Compare(q Place) int {
	if len(p.ID) == len(q.ID) {
		return cmp.Or(strings.Compare(p.Value, q.Value), strings.Compare(p.ID, q.ID))
	}
	var a, b [binary.MaxVarintLen64]byte
	return cmp.Or(strings.Compare(p.Value, q.Value),
		bytes.Compare(binary.AppendUvarint(a[:0], uint64(len(p.ID))), binary.AppendUvarint(b[:0], uint64(len(q.ID)))))
}

// Selected is an entity in the hands of a [Visitor].
type Selected struct {
	Place
	Version uint64
	Deleted bool
	// Indexed is an encoded Indexed.
	Indexed []byte
	state   []byte
	// Changed is the shard's change number when the state was written.
	Changed uint64
}

// State is the name of the state's message, and its bytes.
func (e Selected) State() (message, data []byte) {
	return wire.BytesField(e.state, 1), wire.BytesField(e.state, 3)
}

// Visitor receives an entity and returns whether it wants another. Apply waits
// meanwhile, and the bytes are the store's: it copies what it needs and does no
// more.
type Visitor func(Selected) bool

// selected reads an entity's record. It is false for one that has never had a state.
func selected(at Place, record []byte) (Selected, bool, error) {
	v, err := codec.ParseEntity(record)
	return Selected{at, v.Version, v.Deleted, v.Indexed, v.State, v.Changed}, err == nil && (v.Deleted || v.State != nil), err
}

// Step is what one short read has found.
type Step struct {
	// Last is where the next step goes on, if there is More.
	Last Place
	More bool
	// Looked at are so many entities, of which Count were meant.
	Looked, Count int
	// Unindexed entities are missing in the selection's index, those that Failed among them.
	Unindexed, Failed int64
}

// Select visits the next few entities of a selection behind a place. Without a visitor it
// only counts, and all of a kind at once.
func (s *Store) Select(sel Selection, after Place, visit Visitor) (step Step, err error) {
	kind := codec.KindKey(sel.Tenant, sel.Kind)
	list := false
	count := func(*shardfile.View) error {
		switch n := s.machine.Stats.Kind(kind); {
		case n == nil:
		case sel.Index.Name != "":
			list, step.Unindexed, step.Failed = true, n.Live-n.Indexed[sel.Index], n.Failed[sel.Index]
		case visit == nil && sel.Prefix == "" && after == Place{}:
			step.Count = int(n.Live)
			if sel.Deleted {
				step.Count += int(n.Deleted)
			}
		default:
			list = true
		}
		return nil
	}
	if err = s.read(count); err != nil || !list {
		return step, err
	}
	// Count again, so that the counts and the entities are from the same moment.
	err = s.readDetached(count, func(v *shardfile.View) error {
		if sel.Index.Name != "" {
			return step.byIndex(v, kind, sel, after, visit)
		}
		return step.byID(v, kind, sel, after.ID, visit)
	}, codec.StateBucket, codec.IndexesBucket)
	return step, err
}

func (st *Step) byID(v *shardfile.View, kind string, sel Selection, after string, visit Visitor) error {
	c, from := v.Cursor(codec.StateBucket, kind), kind
	if after != "" {
		from = codec.PrefixEnd(string(codec.AppendPart([]byte(kind), after)))
	}
	st.More = c.Seek(from)
	for wantsMore := true; st.More && wantsMore && !stepFull(v, st.Looked); st.Looked++ {
		id, subkey, err := codec.CutPart(c.Key()[len(kind):])
		if err != nil {
			return err
		}
		st.Last.ID = id
		if !strings.HasPrefix(id, sel.Prefix) {
			// The ids of one length stand together, and among them those with the prefix.
			length := c.Key()[:len(c.Key())-len(id)-len(subkey)]
			if len(id) >= len(sel.Prefix) && id < sel.Prefix {
				st.More = c.Seek(length + sel.Prefix)
			} else {
				st.More = c.SeekPast(length)
			}
			continue
		}
		if subkey == "\x00" {
			e, ok, err := selected(st.Last, c.Value())
			if err != nil {
				return err
			}
			if ok && (sel.Deleted || !e.Deleted) {
				st.Count++
				wantsMore = visit == nil || visit(e)
			}
		}
		st.More = c.Next()
	}
	return nil
}

func (st *Step) byIndex(v *shardfile.View, kind string, sel Selection, after Place, visit Visitor) error {
	index := sel.Index.Prefix(kind)
	c, from := v.Cursor(codec.IndexesBucket, index), index+codec.ValueKey(sel.From)
	if after.ID != "" {
		from = max(from, codec.PrefixEnd(string(codec.AppendPart([]byte(index+codec.ValueKey(after.Value)), after.ID))))
	}
	wantsMore := true
	for ok := c.Seek(from); ok; ok = c.Next() {
		value, rest, _ := strings.Cut(c.Key()[len(index):], codec.ValueEnd)
		value = strings.ReplaceAll(value, codec.ValueZero, "\x00")
		if sel.To != "" && value >= sel.To {
			break
		}
		st.More = !wantsMore || stepFull(v, st.Looked)
		if st.More {
			break
		}
		id, _, err := codec.CutPart(rest)
		if err != nil {
			return err
		}
		st.Last = Place{value, id}
		st.Looked++
		if !strings.HasPrefix(id, sel.Prefix) {
			continue
		}
		st.Count++
		if visit != nil {
			e, ok, err := selected(st.Last, v.Get(codec.StateBucket, kind+rest).Value)
			if !ok {
				return cmp.Or(err, errors.New("an index refers to an entity that does not exist"))
			}
			wantsMore = visit(e)
		}
	}
	return nil
}

// KeysOf yields the encoded Keys of an entity with the versions that they have led to, until
// yield is false. yield copies what it keeps. Keys that will be forgotten last come first, but
// within a generation they are in no order of time: after each one, enough may end the walk.
func (s *Store) KeysOf(ref entity.Ref, yield func(version uint64, key []byte) bool, enough func() bool) error {
	name := codec.AppendRef(nil, ref)
	visit := func(record []byte) bool { return yield(codec.VersionOfKey(record), wire.BytesField(record, 1)) }
	return s.scanned(context.Background(), func(c *scan) error {
		for _, n := range slices.Backward(c.Numbers) {
			at := c.Cursor(codec.IdemBucket, codec.IdemKey(n, name))
			for ok := at.First(); ok; ok = at.Next() {
				if !visit(at.Value()) {
					return nil
				}
			}
			if !c.StoredKeysOf(n, name, visit) || enough() {
				break
			}
		}
		return nil
	})
}
