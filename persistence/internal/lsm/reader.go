package lsm

import (
	"slices"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/ribbon"
	"writ/persistence/internal/table"
)

// reader is a [layout.Reader].
type reader struct {
	table.Reader
	store   *store
	version *version
	pinned  bool
	// since is the argument of ScanChanges.
	since uint64
}

// NewReader returns a reader of this version.
func (f *File) NewReader() layout.Reader {
	return &reader{Disk: f.Disk, Cache: f.Cache, store: f.store, version: f.version}
}

func (r *reader) Reset(mode layout.Mode) {
	r.Mode = mode
	r.Reader.BytesRead = 0
}

func (r *reader) BytesRead() int { return r.Reader.BytesRead }

// ScanChanges implements [layout.ChangeScanner].
func (r *reader) ScanChanges(since uint64) {
	r.since = since
	r.ReadsAhead = true
}

func (r *reader) Pin() {
	if !r.pinned {
		r.pinned = true
		r.store.pin(r.version)
	}
}

func (r *reader) Close() {
	if r.pinned {
		r.pinned = false
		r.store.unpin(r.version)
	}
}

func (r *reader) Get(b codec.Bucket, key string) layout.Value {
	t := r.version.buckets[b]
	if t == nil {
		return layout.Value{}
	}
	return r.find(t, key, table.KeyProbe(key))
}

func (r *reader) FindKey(oldest uint64, tuple []byte) []byte {
	key := codec.Borrow(tuple)
	probe := table.KeyProbe(key)
	for _, t := range slices.Backward(r.version.generations) {
		if t.id.generation < oldest {
			break
		}
		switch value := r.find(t, key, probe); {
		case value.LargeSize > 0:
			return r.Load(value, 0, value.LargeSize)
		case value.Bytes != nil:
			return value.Bytes
		}
	}
	return nil
}

func (r *reader) find(t *tree, key string, probe ribbon.Probe) layout.Value {
	if e, ok := newestEntry(&r.Reader, t.runs, key, probe); ok {
		return valueOf(&e)
	}
	return layout.Value{}
}

// newestEntry returns a key's entry in the newest of some runs that has one.
func newestEntry(r *table.Reader, runs []*run, key string, probe ribbon.Probe) (_ table.Entry, ok bool) {
	for _, run := range slices.Backward(runs) {
		if stored := run.tableOf(key); stored != nil && r.MayHold(stored, probe) {
			if e, ok := r.Get(stored, key); ok {
				return e, true
			}
		}
	}
	return table.Entry{}, false
}

func valueOf(e *table.Entry) layout.Value {
	if e.Kind == table.Tombstone {
		return layout.Value{}
	}
	if e.Kind == table.Inline {
		return layout.Value{Bytes: e.Value}
	}
	r := parseReference(e.Value)
	return layout.Value{Bytes: e.Value, LargeSize: r.size, Hash: r.hash}
}

func (r *reader) Load(large layout.Value, from, to int64) []byte {
	return r.version.load(&r.Reader, parseReference(large.Bytes), from, to)
}

func (r *reader) Cursor(b codec.Bucket, generation uint64, prefix string) layout.Cursor {
	t := r.version.tree(treeID{b, generation})
	if t == nil {
		return nil
	}
	return &cursor{reader: &r.Reader, tree: t, visible: t.runsSince(r.since), prefix: prefix}
}
