package entity

import (
	"slices"
	"strings"
)

// Entry is an entry of a [Table], or the removal of one. It is immutable.
//
// Deprecated: Only Writ's runtime uses this.
type Entry struct {
	// Key is the table's name, a zero byte and the key within the table.
	Key string
	// Type is the full name of the message; "" for a removal.
	Type string
	Data []byte
}

// EntriesEnd sorts after the key of every [Entry].
//
// Deprecated: Only Writ's runtime uses this.
const EntriesEnd = "\xff"

// Entries gives ordered access to all tables of one entity, or to a set of changes to them.
//
// Deprecated: Only Writ's runtime uses this.
type Entries interface {
	// First returns the entry with the smallest key in from ≤ key < to, or nil.
	First(from, to string) (*Entry, error)
}

// FirstOver returns the first entry with from ≤ key < to that a table would have after the given changes. The
// second argument holds the table's entries before the changes, and may be nil. An entry that a change
// replaces or removes is never read.
//
// Deprecated: Only Writ's runtime uses this.
func FirstOver(changes, below Entries, from, to string) (*Entry, error) {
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
		from = change.Key + "\x00"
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
//
// Deprecated: Only Writ's runtime uses this.
func (c *Context) SetTables(tables Entries) { c.tables = tables }

// Entries returns the table entries that the handler has put or deleted, sorted by key.
//
// Deprecated: Only Writ's runtime uses this.
func (c *Context) Entries() []*Entry { return c.entries }

// Failure returns the error with which a [Table] method aborted the handler by panicking. The handler fails
// with this error even if it recovered from the panic, because the handler could otherwise mistake an
// unreadable entry for a missing one.
//
// Deprecated: Only Writ's runtime uses this.
func (c *Context) Failure() error { return c.failure }

func (c *Context) fail(err error) {
	c.failure = err
	panic(err)
}

func (c *Context) first(from, to string) *Entry {
	e, err := FirstOver(&c.entries, c.tables, from, to)
	if err != nil {
		c.fail(err)
	}
	return e
}
