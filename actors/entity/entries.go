package entity

import (
	"slices"
	"strings"
)

// Entry is for the runtime: an entry of a [Table], or its removal. It is never changed.
type Entry struct {
	// Key is the table's name, a zero byte and the key within the table.
	Key string
	// Type is the full name of the message; "" for a removal.
	Type string
	Data []byte
}

// EntriesEnd is for the runtime: it sorts after the key of every [Entry].
const EntriesEnd = "\xff"

// Entries is for the runtime: all tables of one entity, or changes to them.
type Entries interface {
	// First returns the entry with the smallest key in from ≤ key < to, or nil.
	First(from, to string) (*Entry, error)
}

// FirstOver is for the runtime: it is [Entries.First] on the result of applying
// changes to the underlying entries, which may be nil. It does not read
// underlying entries that a change hides.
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

// changedEntries are what one handler has put and deleted, in the order of their keys.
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

// SetTables is for the runtime: the entries that the handler finds. Without it there are none.
func (c *Context) SetTables(tables Entries) { c.tables = tables }

// Entries is for the runtime: what was put and deleted, in the order of the keys.
func (c *Context) Entries() []*Entry { return c.entries }

// Failure is for the runtime: it returns the error with which a [Table] method
// aborted the handler by panicking. The error counts even if the handler
// recovered, because the handler could otherwise mistake an unreadable entry
// for a missing one.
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
