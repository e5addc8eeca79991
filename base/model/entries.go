package model

import (
	"slices"
	"strings"
)

// Entry is an entry of an entity.Table, or the removal of one. It is immutable.
type Entry struct {
	// Key is the table's name, a zero byte and the key within the table.
	Key string
	// Type is the full name of the message; "" for a removal.
	Type string
	Data []byte
}

// EntriesEnd sorts after the key of every [Entry].
const EntriesEnd = "\xff"

// Entries gives ordered access to all tables of one entity, or to a set of changes to them.
type Entries interface {
	// First returns the entry with the smallest key in from ≤ key < to, or nil.
	First(from, to string) (*Entry, error)
}

// FirstOver returns the first entry with from ≤ key < to that a table would have after the given changes. The
// second argument holds the table's entries before the changes, and may be nil. An entry that a change
// replaces or removes is never read.
func FirstOver(changes, below Entries, from, to string) (*Entry, error) {
	return firstOver(changes, below, from, to, func(deleted string) string { return deleted + "\x00" })
}

// firstOver is [FirstOver] with a function that says where to continue after a deleted key.
func firstOver(changes, below Entries, from, to string, after func(deleted string) string) (*Entry, error) {
	for from < to {
		change, err := changes.First(from, to)
		if err != nil {
			return nil, err
		}
		end := to
		if change != nil {
			end = change.Key
		}
		if below != nil && from < end {
			if e, err := below.First(from, end); e != nil || err != nil {
				return e, err
			}
		}
		if change == nil || change.Type != "" {
			return change, nil
		}
		from = after(change.Key)
	}
	return nil, nil
}

// changedEntries holds the entries that one handler has put or deleted, sorted by key.
type changedEntries []*Entry

func (l *changedEntries) find(key string) (int, bool) {
	return slices.BinarySearchFunc(*l, key, func(e *Entry, key string) int { return strings.Compare(e.Key, key) })
}

func (l *changedEntries) set(e *Entry) {
	if i, found := l.find(e.Key); found {
		(*l)[i] = e
	} else {
		*l = slices.Insert(*l, i, e)
	}
}

func (l *changedEntries) First(from, to string) (*Entry, error) {
	if i, _ := l.find(from); i < len(*l) && (*l)[i].Key < to {
		return (*l)[i], nil
	}
	return nil, nil
}

// SetTables sets the stored table entries that the handler can read. By default there are none.
func (r *Run) SetTables(tables Entries) {
	r.tables = tables
	if r.rare != nil {
		r.rare.gaps = nil
	}
}

// Entries returns the table entries that the handler has put or deleted, sorted by key.
func (r *Run) Entries() []*Entry { return r.entries }

// Tables returns the stored table entries, or nil.
func (r *Run) Tables() Entries { return r.tables }

// FirstEntry returns the first entry of the entity's tables in the given key range, as [Entries.First] does.
// It also sees the changes that the handler has made so far.
func (r *Run) FirstEntry(from, to string) (*Entry, error) {
	start := from
	if r.rare != nil {
		start = r.rare.gaps.after(from)
	}
	return firstOver(&r.entries, r.tables, start, to, func(deleted string) string {
		next := deleted + "\x00"
		if deleted == from && next == to { // a lookup
			return to
		}
		empty := &r.writeRare().gaps
		empty.add(from, next)
		return empty.after(next)
	})
}

// Loader is implemented by [Entries] that are fetched from elsewhere.
type Loader interface {
	// Load fetches the entries of one table under several keys at once.
	Load(table string, keys []string) error
}

// SetEntry puts or removes the table entry e directly, without the checks that entity.Table makes on its name and
// key.
func (r *Run) SetEntry(e *Entry) {
	r.entries.set(e)
	if r.rare != nil && e.Type != "" {
		r.rare.gaps.fill(e.Key)
	}
}
