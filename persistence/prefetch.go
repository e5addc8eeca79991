package persistence

import (
	"errors"
	"iter"
	"sync"
	"sync/atomic"

	"writ/persistence/internal/layout"
	"writ/persistence/internal/logentry"
	"writ/persistence/internal/machine"
	"writ/persistence/internal/shardfile"
)

const (
	// parallelFetches limits the reads of the disk that one store has under way for Apply.
	parallelFetches = 32
	// maxRounds limits how many reads of the disk, one after the other, are made for one lookup. Apply makes the rest.
	maxRounds = 256
)

// prefetcher reads what log entries need from the disk before they are applied. Apply would make these reads one at a
// time, and hold mu meanwhile. Only the goroutine that applies entries uses it.
type prefetcher struct {
	*contents
	needs machine.Needs
	entry logentry.Entry
	// cold is true if the disk was needed since the last call of Store.Prefetch.
	cold bool
}

// Prefetch prepares Apply for several entries at once, so that all their reads of the disk overlap. That helps a
// replica that is catching up. Prefetch does nothing while the shard's entries find their data in memory.
func (s *Store) Prefetch(entries iter.Seq[[]byte]) {
	p := &s.prefetcher
	if !p.cold {
		return
	}
	p.cold = false
	for entry := range entries {
		if p.entry.Decode(entry) == nil { // Apply reports the error
			p.needs.Add(&p.entry)
		}
	}
	p.entry.Release()
	p.fetchNeeds()
}

func (p *prefetcher) fetch(entry *logentry.Entry) {
	p.needs.Add(entry)
	p.fetchNeeds()
	for drop := range machine.Drops(entry) {
		p.prefetchTables(drop)
	}
}

// fetchNeeds makes all lookups. Those that need the disk are repeated once it has answered all of them.
func (p *prefetcher) fetchNeeds() {
	defer p.needs.Reset()
	left := p.needs.All()
	for round := 0; len(left) > 0 && round < maxRounds; round++ {
		var misses map[layout.MissError]bool
		left, misses = p.lookUp(left)
		p.cold = p.cold || len(misses) > 0
		if !p.fetchAll(misses) {
			return
		}
	}
}

// lookUp returns the needs that are not satisfied from memory, and what they miss.
func (p *prefetcher) lookUp(needs []machine.Need) (left []machine.Need, misses map[layout.MissError]bool) {
	for next := 0; next < len(needs); next++ {
		err := p.readLocked(layout.NonBlocking, func(v *shardfile.View) error {
			for ; next < len(needs); next++ {
				p.machine.Fetch(v, &needs[next])
			}
			return nil
		})
		miss, missed := errors.AsType[*layout.MissError](err)
		if !missed {
			break // ignore an error, because Apply gets the same one and reports it
		}
		if misses == nil {
			misses = map[layout.MissError]bool{}
		}
		misses[*miss] = true
		left = append(left, needs[next])
	}
	return left, misses
}

// fetchAll reports whether all reads have succeeded. It begins none after the first error.
func (p *prefetcher) fetchAll(misses map[layout.MissError]bool) bool {
	if len(misses) == 0 {
		return true
	}
	var fetching sync.WaitGroup
	var failed atomic.Bool
	slots := make(chan struct{}, parallelFetches)
	for miss := range misses {
		slots <- struct{}{}
		if failed.Load() {
			break
		}
		fetching.Go(func() {
			if p.fetchMissed(&miss) != nil {
				failed.Store(true)
			}
			<-slots
		})
	}
	fetching.Wait()
	return !failed.Load()
}
