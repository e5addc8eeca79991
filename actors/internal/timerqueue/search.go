package timerqueue

import (
	"slices"
	"sort"

	"writ/base/record"
	"writ/base/task"
)

const (
	// keysPerRead limits the entries of the index that are read at once.
	keysPerRead = 8192
	// A search records a gap once it has passed minGap timers in a row.
	minGap  = 64
	maxGaps = 1024
)

// gap is a part of the index of due times that has no timer for a pass. The pass reads another one's backlog only once.
type gap struct{ after, through record.Position }

// gaps is sorted, and its elements do not overlap.
type gaps []gap

// before returns the gaps that remain when wanted timers have been set for the given time or later.
func (all gaps) before(at int64) (left gaps) {
	for _, g := range all {
		if g.through.At >= at {
			g.through = record.Position{At: at}
		}
		if g.after.Before(g.through) {
			left = append(left, g)
		}
	}
	return left
}

// firstBeyond returns the index of the first gap that ends after a position.
func (all gaps) firstBeyond(p record.Position) int {
	return sort.Search(len(all), func(i int) bool { return p.Before(all[i].through) })
}

// with adds a gap in the place of those that it overlaps.
func (all gaps) with(g gap) gaps {
	first := all.firstBeyond(g.after)
	end := first
	for end < len(all) && all[end].after.Before(g.through) {
		end++
	}
	if end == first && len(all) == maxGaps {
		return all
	}
	return slices.Replace(all, first, end, g)
}

// search finds the wanted entries in the index of due times.
type search struct {
	store    Store
	tasks    *task.Runner
	wants    filter
	position record.Position
	gaps     gaps

	// next is the time of the first timer that is not due, if the search has come that far.
	next int64
	// sawFinished is set if it has met a timeline or a claim.
	sawFinished bool

	// It has passed so many unwanted timers since the position lastFound.
	passed    int
	lastFound record.Position
}

// find returns up to limit entries that are due by the given time, and moves past them.
func (s *search) find(until int64, limit int) (found []record.DueTimer, _ error) {
	s.lastFound = s.position
	defer s.endGap()
	for size := limit; ; size = min(2*size, keysPerRead) {
		if s.skipGap() {
			size = limit
		}
		entries, next, err := s.readIndex(until, size)
		for _, due := range entries {
			if s.visit(due) {
				found = append(found, due)
			}
			if len(found) == limit {
				return found, err
			}
		}
		if err != nil || len(entries) < size {
			s.next = next
			return found, err
		}
	}
}

// readIndex returns the next entries of the index. The long reads of all shards take turns.
func (s *search) readIndex(until int64, limit int) (due []record.DueTimer, next int64, err error) {
	if limit <= waveSize {
		return s.store.DueTimers(s.position, until, limit)
	}
	s.tasks.Scan(func() { due, next, err = s.store.DueTimers(s.position, until, limit) })
	return due, next, err
}

// visit moves to an entry, and reports whether it is wanted.
func (s *search) visit(due record.DueTimer) bool {
	role := due.Role()
	s.sawFinished = s.sawFinished || role.Finished()
	wanted := s.wants(due.Entity, role)
	if wanted {
		s.endGap()
		s.lastFound = due.Position
	} else {
		s.passed++
	}
	s.position = due.Position
	return wanted
}

// skipGap moves to the end of the gap in which the search stands, and reports whether there is one.
func (s *search) skipGap() bool {
	i := s.gaps.firstBeyond(s.position)
	if i == len(s.gaps) || s.position.Before(s.gaps[i].after) {
		return false
	}
	s.position = s.gaps[i].through
	s.passed += minGap
	return true
}

func (s *search) endGap() {
	if s.passed >= minGap {
		s.gaps = s.gaps.with(gap{s.lastFound, s.position})
	}
	s.passed = 0
}
