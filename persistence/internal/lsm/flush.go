package lsm

import (
	"maps"
	"slices"
	"strings"
	"unsafe"

	"github.com/tidwall/btree"

	"writ/base/fault"
	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/memtable"
	recordv1 "writ/proto/writ/record/v1"
)

// changes is the part of a flush that belongs to one tree.
type changes struct {
	items *btree.Map[string, *memtable.Item]
	// prefix selects the items, and is not a part of their keys in the tree.
	prefix string
}

func (c changes) all(yield func(key string, it *memtable.Item) bool) {
	c.items.Ascend(c.prefix, func(key string, it *memtable.Item) bool {
		return strings.HasPrefix(key, c.prefix) && yield(key[len(c.prefix):], it)
	})
}

// summary returns the first key, and the size of all keys and values.
func (c changes) summary() (first string, size int64) {
	for key, it := range c.all {
		if size == 0 {
			first = key
		}
		size += int64(len(key) + len(it.Value))
	}
	return first, size
}

// flush writes one batch.
type flush struct {
	*change
	*layout.Batch
	headers map[uint64]generationHeader
}

// Write stores a batch atomically, and syncs it.
func (f *File) Write(b *layout.Batch) (*File, error) {
	w := &flush{change: f.newChange(), Batch: b, headers: maps.Clone(f.headers)}
	for _, step := range []func() error{w.writeBuckets, w.writeStats, w.writeKeys, w.dropExpired} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	next := *f
	next.headers = w.headers
	return w.publish(&next, b.NoSync, func(root *boltcheck.Bucket) error { return w.putHeaders(root, f.headers) })
}

func (w *flush) writeBuckets() error {
	for _, b := range codec.Buckets {
		if b == codec.IdemBucket {
			continue
		}
		if err := w.writeTree(treeID{bucket: b}, changes{items: w.Level.Sorted(b)}, w.Level.Replaced[b]); err != nil {
			return err
		}
	}
	return nil
}

func (w *flush) writeStats() error {
	if w.Stats == nil {
		return nil
	}
	id, stats := treeID{bucket: codec.MetaBucket}, changes{items: w.Stats}
	old, replaced := reader{Reader: w.reader, version: w.old}, int64(0)
	for key := range stats.all {
		if value := old.Get(id.bucket, key); value.Bytes != nil {
			replaced += int64(len(key)) + value.Size()
		}
	}
	return w.writeTree(id, stats, replaced)
}

func (w *flush) writeKeys() error {
	written := slices.Sorted(slices.Values(w.Level.Generations()))
	for _, n := range written {
		if n <= w.Header.ExpiredGeneration {
			continue // the keys have expired before their flush
		}
		keys := changes{w.Level.Sorted(codec.IdemBucket), codec.IdemKey(n, nil)}
		header := w.headers[n]
		for _, it := range keys.all {
			header.Keys++
			header.Hash += it.Hash
		}
		w.headers[n] = header
		if err := w.writeTree(treeID{codec.IdemBucket, n}, keys, 0); err != nil {
			return err
		}
	}
	for _, old := range w.old.generations {
		// A flush without any keys says nothing about where the next ones will go.
		if len(written) > 0 && !w.Append && !old.settled && !slices.Contains(written, old.id.generation) {
			t := w.next.edit(old.id)
			t.settled = true
			w.next.put(t)
		}
	}
	return nil
}

func (w *flush) dropExpired() error {
	for _, t := range w.old.generations {
		if t.id.generation > w.Header.ExpiredGeneration {
			break
		}
		if err := fault.Point(fault.Expiry); err != nil {
			return err
		}
		w.dropTree(t)
		delete(w.headers, t.id.generation)
	}
	return nil
}

// putHeaders stores the shard's header, and those of the key generations that differ from the stored ones.
func (w *flush) putHeaders(root *boltcheck.Bucket, stored map[uint64]generationHeader) error {
	for _, n := range slices.Sorted(maps.Keys(stored)) {
		if _, ok := w.headers[n]; ok {
			continue
		}
		if err := layout.DeleteGeneration(root, n); err != nil {
			return err
		}
	}
	for _, n := range slices.Sorted(maps.Keys(w.headers)) {
		h := w.headers[n]
		if live := w.Generations[n]; live != nil {
			h.acceptedLast = live.AcceptedLast
		}
		w.headers[n] = h
		if h == stored[n] {
			continue
		}
		if err := layout.PutGeneration(root, n, &recordv1.Generation{Keys: h.Keys, Hash: h.Hash, AcceptedLast: h.acceptedLast}); err != nil {
			return err
		}
	}
	return layout.PutHeader(root, w.Header)
}

// writeTree adds the changes to a tree. They replace older keys and values of the given size.
func (w *flush) writeTree(id treeID, changes changes, replaced int64) error {
	first, size := changes.summary()
	if size == 0 {
		return nil
	}
	t := w.next.edit(id)
	t.obsolete += replaced
	t.settled = false
	t.summarize()
	t.gaps = t.gaps.without(changes)
	place, output, absorbed := w.chooseRun(t, first)
	out := &runWriter{change: w.change, tree: t, run: output, older: t.runs[:place], expected: size}
	old := readAll(absorbed, func(r *run) *runIterator { return newRunIterator(w.reader.NewCursor(true), r) })
	for name, it := range changes.all {
		key := unsafe.Slice(unsafe.StringData(name), len(name)) // the writer only reads it
		for ; old.top != nil && string(old.top.Key) < name; old.next(out.discard) {
			out.keep(old.top.Entry)
		}
		if old.top != nil && string(old.top.Key) == name {
			out.discard(old.top.Entry)
			old.next(out.discard)
		}
		if it.Value == nil {
			t.obsolete += int64(len(key))
			out.delete(key)
		} else {
			output.note(id, name, it.Value)
			out.put(key, it.Value, it.Hash)
		}
		if err := w.stageIfFull(); err != nil {
			return err
		}
	}
	for ; old.top != nil; old.next(out.discard) {
		out.keep(old.top.Entry)
	}
	out.end()
	for _, r := range absorbed {
		w.dropTables(r.tables)
	}
	t.runs = slices.Replace(t.runs, place, place+len(absorbed), output)
	w.next.put(t.tidy())
	return w.stageIfFull()
}

// chooseRun returns the run that gets a tree's changes, and its position. The runs that it absorbs begin there.
func (w *flush) chooseRun(t *tree, firstKey string) (place int, output *run, absorbed []*run) {
	free := t.firstFreeRun()
	if w.Append { // no run has any of these keys, so every run can take them
		for i, r := range t.runs[free:] {
			if r.tables[len(r.tables)-1].Last < firstKey {
				t.runs = slices.Delete(t.runs, free+i, free+i+1)
				return free + i, new(*r), nil
			}
		}
	}
	place = len(t.runs)
	for size := int64(0); place > free && size+t.runs[place-1].stored <= w.Sizes.smallRuns; place-- {
		size += t.runs[place-1].stored
	}
	return place, &run{id: w.newID(), summary: summaryOf(t.runs[place:])}, t.runs[place:]
}

// stageIfFull writes the complete extents once there are two full ones. That limits the memory of a flush, and lets the
// writes of the Raft log pass.
func (w *flush) stageIfFull() error {
	if w.unwrittenBytes < int64(w.Sizes.extent)*3/2 {
		return nil
	}
	return w.stage(w.NoSync)
}
