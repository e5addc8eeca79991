package lsm

import (
	"errors"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/extent"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/table"
)

// verifier reads all extents of a file. It reads each table whole, and once.
type verifier struct {
	*Catalog
	reader  table.Reader
	recount *layout.Recount
	// used holds the bytes of each blob that the entries so far refer to.
	used map[uint64]int64
	// current holds the places of each blob's current values, if there is a copier.
	current map[uint64][]span
	// copier, unless it is nil, receives each extent that is in use. Its first error ends the verification.
	copier  *copier
	copyErr error
}

// span is a part of an extent.
type span struct{ from, to int }

// Verify checks every table and every current value of the file, and passes the content to a recount. It bypasses all
// caches. It panics if the file is corrupt.
func (c *Catalog) Verify(disk layout.Disk, recount *layout.Recount) {
	_ = c.verify(disk, recount, nil) // only a copier can fail
}

func (c *Catalog) verify(disk layout.Disk, recount *layout.Recount, to *copier) error {
	v := &verifier{Catalog: c, reader: table.Reader{Disk: disk, Mode: layout.Bulk}, recount: recount, used: map[uint64]int64{}, copier: to}
	v.current = map[uint64][]span{}
	for t := range c.version.trees() {
		v.tree(t)
		if v.copyErr != nil {
			return v.copyErr
		}
	}
	c.version.blobs.Scan(func(id uint64, b blob) bool {
		if v.used[id] != b.used {
			panic(errors.New("a blob does not match the entries that refer to it"))
		}
		if to != nil {
			v.copyErr = to.add(b.extent, v.readBlob(b.extent), b.describe())
		}
		return v.copyErr == nil
	})
	return v.copyErr
}

// readBlob returns the content of a blob. If a part is unreadable, the current values are enough.
func (v *verifier) readBlob(e *extent.Extent) []byte {
	content := make([]byte, e.Size)
	if v.reader.Disk.ReadUncached(content, e.At) != nil {
		for _, s := range v.current[e.ID] {
			copy(content[s.from:], v.reader.ReadInBulk(e, s.from, s.to-s.from))
		}
	}
	return content
}

// read returns the first bytes of an extent, after checking the head before them.
func (v *verifier) read(e *extent.Extent, size int, descriptor []byte) []byte {
	head := extent.HeadSize()
	b := v.reader.ReadInBulk(e, -head, head+size)
	codec.Must(e.CheckHead(b[:head], v.pageSize))
	if v.copier != nil && v.copyErr == nil {
		v.copyErr = v.copier.add(e, b[head:], descriptor)
	}
	return b[head:]
}

func (v *verifier) tree(t *tree) {
	m := readAll(t.runs, func(r *run) *runIterator {
		it := newRunIterator(v.reader.NewCursor(true), r)
		groupOf := t.id.group
		if !t.filtersGroups(r) {
			groupOf = func(string) int { return 0 }
		}
		it.open = func(stored *table.Table) {
			it.OpenVerified(stored, groupOf, v.read(stored.Extent, stored.Size, describeTable(stored, r.id)))
		}
		return it
	})
	for ; m.top != nil && v.copyErr == nil; m.next(v.countReference) {
		v.countReference(m.top.Entry)
		v.pair(t.id, m.top.Entry)
	}
}

func (v *verifier) countReference(e *table.Entry) {
	if e.Kind == table.Reference {
		r := parseReference(e.Value)
		v.version.blobOf(r)
		v.used[r.blob] += r.stored()
	}
}

// pair passes the newest entry of a key to the recount.
func (v *verifier) pair(id treeID, e *table.Entry) {
	stored := valueOf(e)
	value := stored.Bytes
	if e.Kind == table.Tombstone {
		return
	}
	if e.Kind == table.Reference {
		r := parseReference(e.Value)
		value = v.version.load(&v.reader, r, 0, r.size)
		if v.copier != nil {
			v.current[r.blob] = append(v.current[r.blob], span{int(r.at), r.end()})
		}
	}
	var hash uint64
	if id.bucket == codec.IdemBucket {
		hash = v.recount.Key(id.generation, e.Key, value)
	} else {
		hash = v.recount.Pair(id.bucket, e.Key, value)
	}
	// The statistics are not hashed when they are written, and nobody asks for their hashes.
	if e.Kind == table.Reference && hash != stored.Hash && id.bucket != codec.MetaBucket {
		panic(errors.New("a large value does not match its hash"))
	}
}
