package persistence

import (
	"iter"
	"sort"

	"writ/persistence/internal/codec"
)

// recent remembers which entities have changed lately, and who is waiting for the next change. It is only a
// cache: each entity's record holds the number of its last change, so the changed entities can also be found
// by scanning all records.
type recent struct {
	// The field "first" is the number of the oldest change that is remembered. That change and all later ones
	// are stored in the two lists "older" and "newer".
	first        uint64
	older, newer changeList
	// waits holds an entry for each entity or kind whose next change someone is waiting for. The map key is
	// the key of the entity's record, the codec.KindKey of the kind, or the kind's name for all its tenants.
	waits map[string]*changeWait
}

// changeList is a list of changes. Its elements hold no pointers, so the garbage collector does not scan
// them.
type changeList struct {
	changes []change
	keys    []byte
}

type change struct {
	number   uint64
	from, to uint32 // position of the entity's key in changeList.keys
}

// recentBytes is the capacity of a changeList, as the total size of its keys. It is enough for a few thousand
// changes.
const recentBytes = 96 << 10

type changeWait struct {
	changed chan struct{}
	waiters int
	number  uint64 // number of the change that woke the waiters; 0 until then, or after wakeAll
}

// reset wakes all waiters and forgets all changes up to and including the given number.
func (r *recent) reset(number uint64) {
	r.wakeAll()
	*r = recent{first: number + 1, waits: map[string]*changeWait{}}
}

// add remembers a change of a state, and wakes those who wait for it.
func (r *recent) add(number uint64, key string) {
	r.addVersion(number, key)
	if len(r.waits) > 0 {
		kind, _ := codec.CutKind(key)
		r.wake(kind, number)
		r.wake(key, number)
	}
}

// addVersion remembers a commit that may have changed only the version, which only watchers of several tenants report.
func (r *recent) addVersion(number uint64, key string) {
	if len(r.newer.keys) >= recentBytes {
		r.first = r.newer.changes[0].number
		r.older, r.newer = r.newer, changeList{r.older.changes[:0], r.older.keys[:0]}
	}
	l := &r.newer
	l.changes = append(l.changes, change{number, uint32(len(l.keys)), uint32(len(l.keys) + len(key))})
	l.keys = append(l.keys, key...)
	if len(r.waits) > 0 {
		_, rest, _ := codec.CutPart(key) // cannot fail, because Apply has built the key
		kind, _, _ := codec.CutPart(rest)
		r.wake(kind, number)
	}
}

// from yields the number and key of each remembered change, starting at the given change number.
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

// mayHave reports whether a selected key may have changed at or after the given change number. It also
// returns true if changes that old are no longer remembered.
func (r *recent) mayHave(selects func(key []byte) bool, number uint64) bool {
	for _, key := range r.from(number) {
		if selects(key) {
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

// leave unregisters one goroutine that is waiting on w for a change. It returns false if the waiters on w
// have already been woken.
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
