package check

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// Folded is the result of one read of a read model's entity. All entries of a journal go to the same entity,
// and are numbered from 1.
type Folded struct {
	Entity     string
	Begin, End time.Time
	// Revisions lists the revisions whose functions have changed the state.
	Revisions []uint32
	// Entries has the entry numbers of each journal, in the order in which they were folded.
	Entries map[string]Heard
}

// Rebuilds is the history of a read model through its revisions.
type Rebuilds struct {
	// Entity maps each journal to the entity into which it is folded. Length has each journal's final length.
	Entity map[string]string
	Length map[string]int64
	// Before has, for each revision, the known length of each journal before any node ran that revision.
	Before map[uint32]map[string]int64
	Reads  []Folded
	// Final has one read of each entity after all work has finished. Revision must be serving by then.
	Final    []Folded
	Revision uint32
}

// Projection demands that
//
//   - each read is of one revision, which has folded a prefix of each journal once and in order;
//   - no revision is seen before it has the entries that predate it;
//   - an entity never goes back to an earlier revision, or within one to fewer entries;
//   - in the end the last revision has every entry.
func Projection(h Rebuilds) error {
	var f findings
	reads := slices.SortedFunc(slices.Values(slices.Concat(h.Reads, h.Final)), func(a, b Folded) int { return a.End.Compare(b.End) })
	for i, read := range reads {
		if len(read.Revisions) > 1 {
			f.add("%s has mixed the revisions %v", read.Entity, read.Revisions)
			continue
		}
		h.checkPrefixes(&f, read)
		for _, earlier := range reads[:i] {
			if earlier.Entity == read.Entity && earlier.End.Before(read.Begin) && read.precedes(earlier) {
				f.add("%s has gone back from revision %d with %v to revision %d with %v", read.Entity, earlier.revision(), earlier.Entries, read.revision(), read.Entries)
				break
			}
		}
	}
	for _, journal := range slices.Sorted(maps.Keys(h.Length)) {
		var last Folded
		if i := slices.IndexFunc(h.Final, func(read Folded) bool { return read.Entity == h.Entity[journal] }); i >= 0 {
			last = h.Final[i]
		}
		if want := Whole(h.Length[journal]); last.Entries[journal] != want || want != "" && last.revision() != h.Revision {
			f.add("in the end revision %d has %q of %s, want revision %d with %q", last.revision(), last.Entries[journal], journal, h.Revision, want)
		}
	}
	return f.err()
}

func (h Rebuilds) checkPrefixes(f *findings, read Folded) {
	for _, journal := range slices.Sorted(maps.Keys(read.Entries)) {
		if n := read.Entries[journal].Prefix(); n < 0 || n > h.Length[journal] || h.Entity[journal] != read.Entity {
			f.add("%s has folded %q of %s, which has %d entries for %s", read.Entity, read.Entries[journal], journal, h.Length[journal], h.Entity[journal])
		}
	}
	before := h.Before[read.revision()]
	for _, journal := range slices.Sorted(maps.Keys(before)) {
		if h.Entity[journal] == read.Entity && read.Entries[journal].Prefix() < before[journal] {
			f.add("%s has served revision %d with %q of %s, which had %d entries before the deploy", read.Entity, read.revision(), read.Entries[journal], journal, before[journal])
		}
	}
}

// revision returns the revision that produced the state, or 0 for an empty entity.
func (r Folded) revision() uint32 {
	if len(r.Revisions) == 0 {
		return 0
	}
	return r.Revisions[0]
}

// precedes reports whether the read has a lower revision than the other one, or the same revision with fewer
// entries.
func (r Folded) precedes(other Folded) bool {
	if order := cmp.Compare(r.revision(), other.revision()); order != 0 {
		return order < 0
	}
	for journal, heard := range other.Entries {
		if r.Entries[journal].Prefix() < heard.Prefix() {
			return true
		}
	}
	return false
}
