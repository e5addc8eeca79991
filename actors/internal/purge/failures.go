package purge

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"writ/actors/internal/relay"
	"writ/base/model"
	"writ/base/textutil"
)

// maxFailures limits, per shard, the number of lanes for which a failed removal is remembered.
const maxFailures = 1024

// Failures remembers, for operators, why the purge could not remove some of a shard's lanes. The purge first
// closes a lane at its emitter and then removes it at its destination. These are failures of the second step.
// The zero value is empty. It is safe for concurrent use.
type Failures struct {
	mu     sync.Mutex
	byLane map[laneName]string
}

// Of returns the reason why the latest attempt to remove a lane failed, or "".
func (f *Failures) Of(source, destination model.Ref) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.byLane[laneName{source, destination}]
}

// Lanes calls yield for each lane that could not be removed, in a fixed order, until yield returns false.
func (f *Failures) Lanes(yield func(source, destination model.Ref) bool) {
	f.mu.Lock()
	names := slices.SortedFunc(maps.Keys(f.byLane), compareLanes)
	f.mu.Unlock()
	for _, name := range names {
		if !yield(name.source, name.destination) {
			return
		}
	}
}

// note records the result of a request to remove the applied mark of a lane.
func (f *Failures) note(name laneName, err error, maxText int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.byLane, name)
	if err == nil || len(f.byLane) >= maxFailures {
		return
	}
	if f.byLane == nil {
		f.byLane = map[laneName]string{}
	}
	f.byLane[name] = textutil.Truncate("the lane is closed, but cannot be purged at its destination: "+err.Error(), maxText)
}

func (f *Failures) clear() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.byLane = nil
}

func compareLanes(a, b laneName) int {
	return cmp.Or(relay.CompareRefs(&a.source, &b.source), relay.CompareRefs(&a.destination, &b.destination))
}
