package persistence

import (
	"bytes"
	"iter"
	"sort"

	"writ/persistence/internal/codec"
)

// recent is which entities have changed lately, and who waits for the next change. It only
// saves work: the records carry their change numbers, and tell the same to who reads them all.
type recent struct {
	// first is the change number from which on nothing is missing.
	first        uint64
	older, newer changeList
	// waits are by the key of an entity's record, or by what those of a kind begin with.
	waits map[string]*changeWait
}

// changeList holds no pointers, so the garbage collector does not look through it.
type changeList struct {
	changes []change
	keys    []byte
}

type change struct {
	number   uint64
	from, to uint32 // in keys
}

// recentBytes of keys fill one list: some thousand changes.
const recentBytes = 96 << 10

type changeWait struct {
	changed chan struct{}
	waiters int
	number  uint64 // of the change that has ended it, if one has
}

// reset begins again behind a change number.
func (r *recent) reset(number uint64) {
	r.wakeAll()
	*r = recent{first: number + 1, waits: map[string]*changeWait{}}
}

func (r *recent) add(number uint64, key string) {
	if len(r.newer.keys) >= recentBytes {
		r.first = r.newer.changes[0].number
		r.older, r.newer = r.newer, changeList{r.older.changes[:0], r.older.keys[:0]}
	}
	l := &r.newer
	l.changes = append(l.changes, change{number, uint32(len(l.keys)), uint32(len(l.keys) + len(key))})
	l.keys = append(l.keys, key...)
	if len(r.waits) > 0 {
		kind, _ := codec.CutKind(key)
		r.wake(kind, number)
		r.wake(key, number)
	}
}

// from yields the numbers and keys of the changes from a number on.
func (r *recent) from(number uint64) iter.Seq2[uint64, []byte] {
	return func(yield func(uint64, []byte) bool) {
		for _, l := range [...]changeList{r.older, r.newer} {
			at := sort.Search(len(l.changes), func(i int) bool { return l.changes[i].number >= number })
			for _, c := range l.changes[at:] {
				if !yield(c.number, l.keys[c.from:c.to]) {
					return
				}
			}
		}
	}
}

func (r *recent) wake(key string, number uint64) {
	if w := r.waits[key]; w != nil {
		w.number = number
		close(w.changed)
		delete(r.waits, key)
	}
}

func (r *recent) wakeAll() {
	for key := range r.waits {
		r.wake(key, 0)
	}
}

// mayHave is false if no key with the prefix has changed from a number on.
func (r *recent) mayHave(prefix []byte, number uint64) bool {
	for _, key := range r.from(number) {
		if bytes.HasPrefix(key, prefix) {
			return true
		}
	}
	return number < r.first
}

func (r *recent) join(key string) *changeWait {
	if r.waits[key] == nil {
		r.waits[key] = &changeWait{changed: make(chan struct{})}
	}
	r.waits[key].waiters++
	return r.waits[key]
}

// leave reports whether the wait was still on.
func (r *recent) leave(key string, w *changeWait) bool {
	if r.waits[key] != w {
		return false
	}
	w.waiters--
	if w.waiters == 0 {
		delete(r.waits, key)
	}
	return true
}
