package lsm

import (
	"slices"

	"writ/base/fault"
	"writ/persistence/internal/boltcheck"
)

// A step ends when it has written one extent, or read stepReads times as much. It then takes about as long as a flush.
const stepReads = 4

// MergeSpace is the free disk space with which a step of a merge certainly succeeds, unless it moves a value that is
// larger than an extent. The step frees as much as it writes, but only later transactions can reuse that.
const MergeSpace = 16 << 20

// Merge takes one step of the most urgent merge, if any is due. Readers see the same data afterwards.
func (f *File) Merge() (*File, error) {
	if f.plan.next.tree == nil {
		return f, nil
	}
	c := f.newChange()
	t, at := c.next.edit(f.plan.next.tree.id), f.plan.next.first
	if t.runs[at].inputs == 0 {
		inputs := t.runs[at : len(t.runs)-f.plan.next.spared]
		t.runs = slices.Insert(t.runs, at, &run{id: f.newID(), inputs: len(inputs), summary: summaryOf(inputs)})
	}
	c.mergeStep(t, at)
	c.next.put(t.tidy())
	if err := fault.Point(fault.MergeRuns); err != nil {
		return nil, err
	}
	return c.publish(f, false, func(*boltcheck.Bucket) error { return nil })
}

// Reclaim returns the file with a merge due for each tree that may hold a noticeable amount of obsolete data. That lasts
// until the next write, but a merge that has begun always ends.
func (f *File) Reclaim() *File {
	next := *f
	next.plan = planFor(f.version, (*tree).reclaimable)
	return &next
}

// mergeStep moves the next entries into the run at a position of a tree, from the inputs that follow it.
func (c *change) mergeStep(t *tree, at int) {
	output := new(*t.runs[at])
	inputs := t.runs[at+1:][:output.inputs]
	out := &runWriter{change: c, tree: t, run: output, older: t.runs[:at], newer: t.runs[at+1+len(inputs):]}
	for _, r := range inputs {
		out.expected += r.stored
	}
	m := readAll(inputs, func(r *run) *runIterator { return newRunIterator(c.reader.NewCursor(true), r) })
	c.reader.BytesRead = 0
	for full := false; m.top != nil && !full; {
		out.keep(m.top.Entry)
		m.next(out.discard)
		full = m.top != nil && (c.unwrittenBytes > 0 || c.reader.BytesRead >= stepReads*c.Sizes.extent || !out.fits(m.top.Key, m.top.Value))
	}
	out.end()

	rest := make([]*run, 0, len(inputs))
	for _, r := range inputs {
		i := slices.IndexFunc(m.runs, func(it *runIterator) bool { return it.run == r })
		if i < 0 {
			c.dropTables(r.tables)
			continue
		}
		rest = append(rest, c.truncate(r, string(m.top.Key), m.runs[i].passed))
	}
	t.runs[at] = output
	t.runs = slices.Replace(t.runs, at+1, at+1+len(inputs), rest...)
	output.inputs = len(rest)
}

// truncate returns a run without its entries below a key, which have the given size.
func (c *change) truncate(r *run, from string, passed int64) *run {
	rest := *r
	rest.from = from
	rest.size -= passed
	done := r.find(from)
	rest.tables = slices.Clone(r.tables[done:]) // a part of the old list would keep the dropped tables in memory
	for _, t := range r.tables[:done] {
		rest.stored -= int64(t.Size)
	}
	c.dropTables(r.tables[:done])
	return &rest
}
