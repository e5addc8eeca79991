package lsm

import (
	"bytes"
	"slices"

	"writ/persistence/internal/table"
)

// runIterator reads the entries of one run.
type runIterator struct {
	*table.Cursor
	run *run
	// table is the position of the cursor's table, or -1.
	table int
	// open opens a table in the cursor.
	open func(*table.Table)
	// passed is the size of the entries that merging.next has passed.
	passed int64
}

func newRunIterator(c *table.Cursor, r *run) *runIterator {
	return &runIterator{Cursor: c, run: r, table: -1, open: c.Open}
}

// seek moves to the first entry at or after a key, and reports whether there is one.
func (it *runIterator) seek(key string) bool {
	key = max(key, it.run.from)
	return it.seekIn(it.run.find(key), key)
}

func (it *runIterator) seekIn(i int, key string) bool {
	if i == len(it.run.tables) {
		return false
	}
	if i != it.table {
		it.open(it.run.tables[i])
		it.table = i
	}
	it.Seek(key)
	return true
}

func (it *runIterator) next() bool { return it.Next() || it.seekIn(it.table+1, "") }

// merging reads several runs in key order, and stops once at each key.
type merging struct {
	// runs holds the iterators that have entries left, newest first.
	runs []*runIterator
	// top is the iterator with the newest entry for the current key, or nil at the end.
	top *runIterator
	key []byte
}

// readAll returns an iterator at the first key of some runs, which are given oldest first.
func readAll(runs []*run, iterate func(*run) *runIterator) *merging {
	m := &merging{}
	for _, r := range slices.Backward(runs) {
		if it := iterate(r); it.seek("") {
			m.runs = append(m.runs, it)
		}
	}
	m.settle()
	return m
}

func (m *merging) settle() {
	m.top = nil
	for _, it := range m.runs {
		if m.top == nil || bytes.Compare(it.Key, m.top.Key) < 0 {
			m.top = it
		}
	}
}

// next moves to the next key. If "replaced" is not nil, it receives the older entries for the current one.
func (m *merging) next(replaced func(*table.Entry)) {
	m.key = append(m.key[:0], m.top.Key...)
	m.runs = slices.DeleteFunc(m.runs, func(it *runIterator) bool {
		if !bytes.Equal(it.Key, m.key) {
			return false
		}
		if replaced != nil {
			it.passed += entrySize(it.Entry)
			if it != m.top {
				replaced(it.Entry)
			}
		}
		return !it.next()
	})
	m.settle()
}

// skipTo moves forward to the first key at or after the given one.
func (m *merging) skipTo(key string) {
	m.runs = slices.DeleteFunc(m.runs, func(it *runIterator) bool { return string(it.Key) < key && !it.seek(key) })
	m.settle()
}
