package keyindex

import (
	"encoding/binary"
	"errors"
	"slices"
	"sync/atomic"

	"writ/internal/base/fault"
	"writ/persistence/internal/ribbon"
)

// maxRun limits the number of entries in a merged run, and therefore the memory that a merge needs. A run of
// this size takes 32 MiB.
const maxRun = 1 << 21

// mergePolicy decides when the newest runs (sorted indexes) of a key generation are merged. The field "runs"
// is the fewest runs that a merge combines. The oldest of those runs may be at most maxSizeRatio times as
// large as the others together, which limits how often an entry is rewritten.
type mergePolicy struct {
	runs         int
	maxSizeRatio float64
}

// growing returns the merge policy for a key generation that still receives keys. The policy merges runs once
// there are four of about the same size.
func growing() mergePolicy { return mergePolicy{runs: 4, maxSizeRatio: 0.5} }

// finished returns the merge policy for a key generation that receives no more keys. The policy aims for a
// single run, because a lookup must test the filter of every run.
func finished() mergePolicy { return mergePolicy{runs: 2, maxSizeRatio: 32} }

// from returns the index of the oldest run to merge when the given number of new entries is added. That run,
// all later runs and the new entries become one run. The result is len(runs) if no merge is due.
func (p mergePolicy) from(runs []*run, entries int) int {
	from, count := len(runs), min(entries, 1)
	for i, r := range slices.Backward(runs) {
		if entries+r.entries > maxRun {
			break
		}
		count++
		if count >= p.runs && float64(r.entries) <= p.maxSizeRatio*float64(entries) {
			from = i
		}
		entries += r.entries
	}
	return from
}

// addRun merges new entries with x.runs[from:], and writes the result as one run that replaces those runs.
func (x *Index) addRun(p parts, entries []runEntry, from int) error {
	w := runWriter{parts: p, run: &run{}}
	if n := len(x.runs); n > 0 {
		w.run.id = x.runs[n-1].id + 1
	}
	slices.SortFunc(entries, compareEntries)
	fresh := make(segment, 0, len(entries)*entrySize)
	for _, e := range entries {
		fresh = fresh.with(e)
	}
	readers := []*runReader{{left: fresh}}
	for _, r := range x.runs[from:] {
		readers = append(readers, &runReader{parts: p, id: r.id, segments: len(r.fences)})
		x.replacedRuns = append(x.replacedRuns, r.id)
	}
	readers = slices.DeleteFunc(readers, func(r *runReader) bool { return !r.next() })
	for len(readers) > 0 {
		least := 0
		for i, r := range readers {
			if r.entry.hash < readers[least].entry.hash {
				least = i
			}
		}
		if err := w.add(readers[least].entry); err != nil {
			return err
		}
		if !readers[least].next() {
			readers = slices.Delete(readers, least, least+1)
		}
	}
	if from < len(x.runs) {
		if err := fault.Point(fault.MergeRuns); err != nil {
			return err
		}
	}
	x.runs = append(x.runs[:from:from], w.run)
	return w.end()
}

type runReader struct {
	parts
	id             uint32
	read, segments int
	left           segment
	entry          runEntry
}

func (r *runReader) next() bool {
	if len(r.left) == 0 {
		if r.read == r.segments {
			return false
		}
		r.left = r.get(segmentPart, r.id, uint32(r.read))
		r.read++
	}
	r.entry, r.left = r.left.at(0), r.left[entrySize:]
	return true
}

type runWriter struct {
	parts
	run     *run
	segment segment
}

func (w *runWriter) add(e runEntry) error {
	w.segment = w.segment.with(e)
	if w.segment.len() < segmentEntries {
		return nil
	}
	return w.endSegment()
}

func (w *runWriter) endSegment() error {
	s, r := w.segment, w.run
	if len(s) == 0 {
		return nil
	}
	n := uint32(len(r.fences))
	r.fences, r.entries, w.segment = append(r.fences, s.at(0).hash), r.entries+s.len(), s[:0]
	return errors.Join(
		w.put(partKey(filterPart, r.id, n), s.filter(ribbon.ProbeOf)),
		w.put(partKey(secondFilterPart, r.id, n), s.filter(secondProbeOf)),
		w.put(partKey(segmentPart, r.id, n), s))
}

func (w *runWriter) end() error {
	if err := w.endSegment(); err != nil {
		return err
	}
	r := w.run
	r.filters = make([]atomic.Pointer[cachedFilter], len(r.fences))
	b := binary.BigEndian.AppendUint64(nil, uint64(r.entries))
	for _, fence := range r.fences {
		b = binary.BigEndian.AppendUint64(b, fence)
	}
	return w.put(partKey(fencesPart, r.id, 0), b)
}
