package boltcheck

import (
	"bytes"
	"cmp"
	"fmt"
	"unsafe"

	bolt "go.etcd.io/bbolt"

	"writ/base/system"
	"writ/persistence/internal/codec"
)

const (
	// maxCachedBranches is the maximum number of branch pages that a Tx caches when it reads through a File.
	maxCachedBranches = 256
	// minPrefetch is the number of bytes below which prefetching is not worth a system call.
	minPrefetch = 16 << 10
	// maxReadAhead limits the bytes that a cursor prefetches without a hint.
	maxReadAhead = 512 << 10
)

// Tx reads the trees of a file as they were when a bbolt transaction began. It does not see the
// transaction's own writes. Its buckets and cursors panic if they meet a corrupt page.
type Tx struct {
	pageSize, high uint64
	// Pages are read from bbolt's memory map, or through a File. Only one of the next two fields is set.
	mapped   []byte
	file     *File
	branches map[uint64]page

	// validated holds the ids of the pages that have passed checkLayout. It is nil in a read-only
	// transaction, which skips that check.
	validated map[uint64]bool
	// prepared is the id of the leaf that validateForDelete checked last, so that further deletions from that
	// leaf can skip the check.
	prepared uint64
}

// Root returns the root bucket of a bbolt transaction. It is writable if the transaction is. Buckets,
// keys and values are valid until the transaction begins to commit or is rolled back.
func Root(tx *bolt.Tx) *Bucket {
	info, root := tx.DB().Info(), tx.Cursor().Bucket()
	t := &Tx{pageSize: uint64(info.PageSize), high: uint64(tx.Size()) / uint64(info.PageSize)}
	t.mapped = unsafe.Slice((*byte)(unsafe.Add(nil, info.Data)), tx.Size())
	b := &Bucket{tx: t, root: uint64(root.RootPage())}
	if tx.Writable() {
		t.validated, b.writable = map[uint64]bool{}, root
	}
	return b
}

// node returns the branch or leaf page with the given id. keyInParent is the key under which the page's
// parent lists it, or nil for a root page.
func (t *Tx) node(id uint64, keyInParent []byte) page {
	p := t.page(id)
	codec.Must(p.checkNode(keyInParent))
	if t.validated != nil && !t.validated[id] {
		codec.Must(p.checkLayout(t.pageSize))
		t.validated[id] = true
	}
	return p
}

func (t *Tx) page(id uint64) page {
	if t.file != nil {
		return t.read(id)
	}
	if id < 2 || id >= t.high {
		panic(fmt.Errorf("page %d does not exist", id))
	}
	p := page(t.mapped[id*t.pageSize:])
	codec.Must(p.checkHeader(id, t.high))
	size := (1 + p.overflow()) * t.pageSize
	return p[:size:size]
}

func (t *Tx) read(id uint64) page {
	if p := t.branches[id]; p != nil {
		return p
	}
	p, err := t.file.readFirst(id)
	codec.Must(err)
	p, err = t.file.readRest(p)
	codec.Must(err)
	if !p.isLeaf() {
		if t.branches == nil || len(t.branches) == maxCachedBranches {
			t.branches = map[uint64]page{}
		}
		t.branches[id] = bytes.Clone(p) // copy the page, because p may be part of a larger read buffer
	}
	return p
}

// Bucket is a bbolt bucket. A nil Bucket can be read, and is empty.
type Bucket struct {
	tx *Tx
	// A bucket has either a root page or an inline page. One that was just created has neither.
	root     uint64
	inline   page
	writable *bolt.Bucket // nil if the bucket is read-only
}

// Bucket returns a read-only bucket inside b, or nil if there is none with that name.
func (b *Bucket) Bucket(name []byte) *Bucket {
	header := b.Get(name)
	if header == nil {
		return nil
	}
	root, inline, err := bucketRoot(header)
	codec.Must(err)
	return &Bucket{tx: b.tx, root: root, inline: inline}
}

// RootPage returns the id of the bucket's root page, or 0 if it has none. For a writable bucket, that is the id
// which the commit has assigned.
func (b *Bucket) RootPage() uint64 {
	switch {
	case b == nil:
		return 0
	case b.writable != nil:
		return uint64(b.writable.Root())
	}
	return b.root
}

// Get returns the value of a key, or nil.
func (b *Bucket) Get(key []byte) []byte {
	c := Cursor{bucket: b}
	if !c.descend(key) {
		return nil
	}
	_, value := c.current()
	return value
}

// Cursor returns a cursor that is not positioned yet.
func (b *Bucket) Cursor() Cursor { return Cursor{bucket: b} }

// rootPage returns nil if the bucket has no page.
func (b *Bucket) rootPage() page {
	switch {
	case b == nil:
		return nil
	case b.root == 0:
		return b.inline
	}
	return b.tx.node(b.root, nil)
}

// Cursor iterates over the key-value pairs of a bucket. Its methods return a nil key after the last pair.
type Cursor struct {
	bucket *Bucket
	// path holds the first six pages on the way from the root to the current leaf, and c.deep holds the rest.
	// A tree is deeper than six levels only if its keys are so large that a branch page holds just two.
	path  [6]step
	deep  []step
	depth int
	// Ahead is a read-ahead hint: the number of bytes that the caller is about to read. The cursor uses it to
	// fetch adjacent pages together.
	Ahead uint64
	// leafDepth is the length of the path to a leaf. prefetched is how many of the next leaves have been prefetched.
	leafDepth, prefetched int
	// walked is the size of the leaves that the cursor has passed since its last seek.
	walked uint64
}

// step is one page on a cursor's path from the root to a leaf, with the cursor's position in that page.
type step struct {
	page  page
	index int
}

func (c *Cursor) at(level int) *step {
	if level < len(c.path) {
		return &c.path[level]
	}
	return &c.deep[level-len(c.path)]
}

func (c *Cursor) push(p page, index int) {
	if c.depth == maxTreeDepth {
		panic(errTooDeep)
	}
	if c.depth == len(c.path)+len(c.deep) {
		c.deep = append(c.deep, step{})
	}
	*c.at(c.depth) = step{p, index}
	c.depth++
}

// child returns child i of a branch.
func (c *Cursor) child(p page, i int) page {
	t := c.bucket.tx
	if t.file != nil && c.Ahead > 0 && t.branches[p.child(i)] == nil {
		t.file.readAhead(p, i, min(c.Ahead/t.pageSize+2, maxWindow), nil)
	}
	return t.node(p.child(i), p.key(i))
}

// prefetch asks the kernel for the next leaves, from child i of their parent on: those that Ahead announces, or
// else as many as the cursor has passed. The memory map has no read-ahead, so each of them would otherwise be a
// separate read of the disk.
func (c *Cursor) prefetch(parent page, i int) {
	t := c.bucket.tx
	c.walked += t.pageSize
	if c.prefetched > 0 {
		c.prefetched--
		return
	}
	ahead := cmp.Or(c.Ahead, min(c.walked, maxReadAhead))
	if t.mapped == nil || ahead < minPrefetch {
		return
	}
	end := min(parent.count(), i+int(ahead/t.pageSize)+1)
	c.prefetched = end - i - 1
	for i < end {
		first, pages := parent.child(i), uint64(0)
		for ; i < end && parent.child(i) == first+pages; i++ {
			pages++
		}
		if first < t.high && pages <= t.high-first { // reading a corrupt page reports it
			system.Prefetch(t.mapped[first*t.pageSize:][:pages*t.pageSize])
		}
	}
}

// descend moves to the leaf in which bbolt would store a key, and reports whether the key exists.
func (c *Cursor) descend(key []byte) bool {
	c.depth, c.prefetched, c.walked = 0, 0, 0
	for p := c.bucket.rootPage(); p != nil; {
		i, found := p.search(key)
		if p.isLeaf() {
			c.push(p, i)
			return found
		}
		if !found && i > 0 {
			i--
		}
		c.push(p, i)
		p = c.child(p, i)
	}
	return false
}

// current returns the key and value at the cursor's position. At the end of a leaf, it first moves to the
// next leaf.
func (c *Cursor) current() (key, value []byte) {
	for c.depth > 0 {
		switch s := c.at(c.depth - 1); {
		case s.index >= s.page.count():
			c.depth--
			if c.depth > 0 {
				c.at(c.depth-1).index++
			}
		case s.page.isLeaf():
			c.leafDepth = c.depth
			return s.page.pair(s.index)
		default:
			if c.depth+1 == c.leafDepth {
				c.prefetch(s.page, s.index)
			}
			c.push(c.child(s.page, s.index), 0)
		}
	}
	return nil, nil
}

// First moves to the first pair.
func (c *Cursor) First() (key, value []byte) { return c.Seek(nil) }

// Seek moves to the first pair at or after a key.
func (c *Cursor) Seek(from []byte) (key, value []byte) {
	c.descend(from)
	return c.current()
}

// Next moves to the next pair.
func (c *Cursor) Next() (key, value []byte) {
	if c.depth > 0 {
		c.at(c.depth-1).index++
	}
	return c.current()
}

// Last returns the bucket's last pair.
func (b *Bucket) Last() (key, value []byte) {
	p := b.rootPage()
	if p == nil || p.count() == 0 {
		return nil, nil
	}
	p = b.tx.edgeLeaf(p, true)
	return p.pair(p.count() - 1)
}

// edgeLeaf returns the first or the last leaf below a page.
func (t *Tx) edgeLeaf(p page, last bool) page {
	for depth := 0; !p.isLeaf(); depth++ {
		if depth == maxTreeDepth {
			panic(errTooDeep)
		}
		i := 0
		if last {
			i = p.count() - 1
		}
		p = t.node(p.child(i), p.key(i))
	}
	return p
}
