package lsm

import (
	"slices"

	"writ/persistence/internal/codec"
)

const (
	// All runs of a tree are merged when more than one part in maxWaste of it is obsolete.
	maxWaste = 4
	// reclaimedWaste replaces maxWaste for [File.Reclaim].
	reclaimedWaste = 64
	// A tree is congested if it has more than maxRuns runs, or if more than half of it and at least maxWasteBytes are
	// obsolete. Each run costs a lookup a filter test, and a scan a read.
	maxRuns       = 40
	maxWasteBytes = 64 << 20
	// A merge of states spares the newest runs, up to one part in sparedShare of its bytes.
	sparedShare = 8
)

// tiering decides when the newest runs of a tree are merged. A merge combines at least minRuns, and the oldest of
// them may be at most maxRatio times as large as the others together. That limits how often an entry is rewritten.
type tiering struct {
	minRuns  int
	maxRatio float64
}

// tiering returns a rule that merges four runs of about the same size. A key generation that has stopped growing
// ends up with one run instead, because each new key is tested against the runs of all generations.
//
// Tiered merges rewrite a record about half as often as leveled ones. The additional runs cost little, because their
// filters pass very few absent keys.
func (t *tree) tiering() tiering {
	if t.settled {
		return tiering{minRuns: 2, maxRatio: 32}
	}
	return tiering{minRuns: 4, maxRatio: 0.4}
}

// first returns the position of the oldest run to merge with all later ones, or len(runs) if no merge is due.
func (p tiering) first(runs []*run) int {
	first, newer := len(runs), int64(0)
	for i, r := range slices.Backward(runs) {
		if len(runs)-i >= p.minRuns && float64(r.stored) <= p.maxRatio*float64(newer) {
			first = i
		}
		newer += r.stored
	}
	return first
}

// newestMerge returns the position of the output of the newest merge in progress, or -1.
func (t *tree) newestMerge() int {
	for i, r := range slices.Backward(t.runs) {
		if r.inputs > 0 {
			return i
		}
	}
	return -1
}

// firstFreeRun returns the position after all runs that take part in a merge.
func (t *tree) firstFreeRun() int {
	if i := t.newestMerge(); i >= 0 {
		return i + 1 + t.runs[i].inputs
	}
	return 0
}

// waste returns the bytes that a merge of all runs could free, and the total that they are a part of.
func (t *tree) waste() (waste, total int64) {
	size, _ := t.sizes()
	return t.obsolete + t.blobWaste, size + t.blobWaste
}

// wasteful reports whether a merge of all runs pays. Large values count with their stored size in the total, so that
// those which compress well cannot hide obsolete ones which do not.
func (t *tree) wasteful() bool {
	waste, total := t.waste()
	return waste*maxWaste > total-t.blobSaved
}

// reclaimable is like wasteful, when every byte counts. Only a merge shows how well the obsolete data was compressed,
// so it assumes that it was not.
func (t *tree) reclaimable() bool {
	_, stored := t.sizes()
	return t.wasteful() || t.obsolete*reclaimedWaste > stored+t.blobUsed
}

// step says which merge takes the next step.
type step struct {
	tree *tree
	// first is the position of the output of a merge in progress, or that of the first input of a new one.
	first int
	// spared is the number of the newest runs that a new merge leaves out.
	spared int
}

// nextStep returns the tree's next step, if a merge is due. Newer runs go first, so that a long merge of old ones does
// not let them pile up.
func (t *tree) nextStep(mergesAll func(*tree) bool) (_ step, due bool) {
	free := t.firstFreeRun()
	if free == 0 && mergesAll(t) {
		return step{tree: t}, true
	}
	if first := free + t.tiering().first(t.runs[free:]); first < len(t.runs) {
		return step{tree: t, first: first, spared: t.spared(first)}, true
	}
	return step{tree: t, first: t.newestMerge()}, free > 0
}

// spared returns how many of the newest runs stay out of a merge that begins at a position. Otherwise a stream that is
// a few seconds behind would have to read the whole output, however large.
func (t *tree) spared(first int) (count int) {
	if t.id.bucket != codec.StateBucket {
		return 0
	}
	var left int64
	for _, r := range t.runs[first:] {
		left += r.stored / sparedShare
	}
	for _, r := range slices.Backward(t.runs[first+t.tiering().minRuns-1:]) {
		left -= r.stored
		if left < 0 {
			break
		}
		count++
	}
	return count
}

// dueBytes returns the size of the tables that the tree's merges have yet to read.
func (t *tree) dueBytes(next step) (bytes int64) {
	inputs := 0
	for i, r := range t.runs[:len(t.runs)-next.spared] {
		if inputs > 0 || i >= next.first && t.runs[next.first].inputs == 0 {
			bytes += r.stored
		}
		inputs = max(inputs-1, r.inputs)
	}
	return bytes
}

// plan holds what follows from the sizes of a version's runs.
type plan struct {
	// next is the most urgent step. Its tree is nil if no merge is due.
	next              step
	behind, congested bool
	// dueBytes is the size of all runs that are due for a merge, and wasteBytes estimates the obsolete part of all extents.
	dueBytes, wasteBytes int64
	tables               int
}

// planFor returns the plan of a version. The function says whether all runs of a tree are due for a merge.
func planFor(v *version, mergesAll func(*tree) bool) (p plan) {
	highest := 0
	for t := range v.trees() {
		size, stored := t.sizes()
		p.wasteBytes += t.blobWaste + int64(float64(stored+t.blobUsed)*float64(t.obsolete)/float64(max(size, 1)))
		for _, r := range t.runs {
			p.tables += len(r.tables)
		}
		next, due := t.nextStep(mergesAll)
		if !due {
			continue
		}
		p.dueBytes += t.dueBytes(next)
		urgency := len(t.runs)
		waste, total := t.waste()
		p.behind = p.behind || len(t.runs) > maxRuns/2 || waste > max(total/3, maxWasteBytes/2)
		if len(t.runs) > maxRuns || waste > max(total/2, maxWasteBytes) {
			p.congested = true
			urgency += maxRuns
		}
		if urgency > highest {
			p.next, highest = next, urgency
		}
	}
	return p
}

// tidy removes the runs that have become empty, and returns the tree.
func (t *tree) tidy() *tree {
	t.runs = slices.DeleteFunc(t.runs, func(r *run) bool { return len(r.tables) == 0 && r.inputs == 0 })
	// The count depends on what callers say about the values that they replace. Correct it where that is possible,
	// because one that stays too high would have the tree merged for ever.
	if t.obsolete < 0 || len(t.runs) == 1 {
		t.obsolete = 0
	}
	return t
}
