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
)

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
	return bytesField(e.state, 1), bytesField(e.state, 3)
}

// Visitor receives an entity and returns whether it wants another. Apply waits
// meanwhile, and the bytes are the store's: it copies what it needs and does no
// more.
type Visitor func(Selected) bool

// selected reads an entity's record. It is false for one that has never had a state.
func selected(at Place, record []byte) (Selected, bool, error) {
	v, err := parseEntity(record)
	return Selected{at, v.version, v.deleted, v.indexed, v.state, v.changed}, err == nil && (v.deleted || v.state != nil), err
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

func kindKey(tenant, kind string) string { return string(appendPart(appendPart(nil, tenant), kind)) }

// Select visits the next few entities of a selection behind a place. Without a visitor it
// only counts, and all of a kind at once.
func (s *Store) Select(sel Selection, behind Place, visit Visitor) (step Step, err error) {
	kind := kindKey(sel.Tenant, sel.Kind)
	err = s.read(func(v *view) error {
		switch n := s.indexStats.byKey[kind]; {
		case n == nil:
			return nil
		case sel.Index.Name != "":
			step.Unindexed, step.Failed = n.Live-n.Indexed[sel.Index], n.Failed[sel.Index]
			return step.byIndex(v, kind, sel, behind, visit)
		case visit == nil && sel.Prefix == "" && behind == Place{}:
			step.Count = int(n.Live)
			if sel.Deleted {
				step.Count += int(n.Deleted)
			}
			return nil
		}
		return step.byID(v, kind, sel, behind.ID, visit)
	})
	return step, err
}

func (st *Step) byID(v *view, kind string, sel Selection, behind string, visit Visitor) error {
	c, from := v.cursor(stateBucket, kind), kind
	if behind != "" {
		from = after(string(appendPart([]byte(kind), behind)))
	}
	st.More = c.seek(from)
	for wantsMore := true; st.More && wantsMore && st.Looked < stepLength; st.Looked++ {
		id, subkey, err := cutPart(c.key[len(kind):])
		if err != nil {
			return err
		}
		st.Last.ID = id
		if !strings.HasPrefix(id, sel.Prefix) {
			// The ids of one length stand together, and among them those with the prefix.
			length := c.key[:len(c.key)-len(id)-len(subkey)]
			if len(id) >= len(sel.Prefix) && id < sel.Prefix {
				st.More = c.seek(length + sel.Prefix)
			} else {
				st.More = c.behind(length)
			}
			continue
		}
		if subkey == "\x00" {
			e, ok, err := selected(st.Last, c.value)
			if err != nil {
				return err
			}
			if ok && (sel.Deleted || !e.Deleted) {
				st.Count++
				wantsMore = visit == nil || visit(e)
			}
		}
		st.More = c.next()
	}
	return nil
}

func (st *Step) byIndex(v *view, kind string, sel Selection, behind Place, visit Visitor) error {
	index := sel.Index.prefix(kind)
	c, from := v.cursor(indexesBucket, index), index+valueKey(sel.From)
	if behind.ID != "" {
		from = max(from, after(string(appendPart([]byte(index+valueKey(behind.Value)), behind.ID))))
	}
	wantsMore := true
	for ok := c.seek(from); ok; ok = c.next() {
		value, rest, _ := strings.Cut(c.key[len(index):], valueEnd)
		value = strings.ReplaceAll(value, valueZero, "\x00")
		if sel.To != "" && value >= sel.To {
			break
		}
		st.More = !wantsMore || st.Looked == stepLength
		if st.More {
			break
		}
		id, _, err := cutPart(rest)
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
			e, ok, err := selected(st.Last, v.get(stateBucket, kind+rest).value)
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
	name := appendRef(nil, ref)
	visit := func(record []byte) bool { return yield(versionOfKey(record), bytesField(record, 1)) }
	return s.scanned(context.Background(), func(c *scan) error {
		for _, n := range slices.Backward(c.numbers) {
			at := c.cursor(idemBucket, idemKeyOf(n, name))
			for ok := at.first(); ok; ok = at.next() {
				if !visit(at.value) {
					return nil
				}
			}
			if stored := c.file.index(n); stored != nil && !c.storedKeysOf(stored, name, visit) || enough() {
				break
			}
		}
		return nil
	})
}

// versionOfKey reads outcome.version of a KeyRecord.
func versionOfKey(record []byte) uint64 {
	s := scanner{rest: bytesField(record, 2)}
	for s.next() {
		if s.number == 6 {
			return s.uint()
		}
	}
	return 0
}
