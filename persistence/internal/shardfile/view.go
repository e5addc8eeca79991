package shardfile

import (
	"sync"

	"github.com/cespare/xxhash/v2"
	bolt "go.etcd.io/bbolt"

	"writ/persistence/internal/block"
	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/keyindex"
	"writ/persistence/internal/memtable"
)

// View reads a shard's data. It looks first in the active level (the newest changes), then in the frozen
// level (the changes being flushed), and then in the file. Its methods panic if the file cannot be read, so
// they must run inside [Guard]. The values that they return are valid until the view is closed or released.
type View struct {
	active, frozen *memtable.Level
	file           *File
	tx             *bolt.Tx
	root           *boltcheck.Bucket
	buckets        [codec.BucketCount + 1]*boltcheck.Bucket
	// The field "read" counts the bytes that the view has read from the file's blocks, and from the chunks in
	// which large values are stored.
	read int
	// key and blocks are reused by every lookup in the file, to avoid allocating new buffers.
	key    []byte
	blocks block.Cursor
}

// NewView returns a view of a shard file and of the two levels of its overlay: the newest changes, and those
// being flushed. Either level may be nil. The caller must close the view.
func NewView(f *File, active, frozen *memtable.Level) *View {
	return &View{active: active, frozen: frozen, file: f}
}

// File returns the file that the view reads.
func (v *View) File() *File { return v.file }

// Close ends the view's read transaction, if it has begun one.
func (v *View) Close() {
	if v.tx == nil {
		return
	}
	_ = v.tx.Rollback() // fails only if the transaction has ended
	v.tx, v.root = nil, nil
	clear(v.buckets[:])
}

// open begins the read transaction, which pins the file's pages until Close.
func (v *View) open() {
	if v.tx != nil {
		return
	}
	tx, err := v.file.db.Begin(false)
	codec.Must(err)
	v.tx = tx
	v.root = boltcheck.Root(tx)
}

// Pin begins the view's read transaction at once, so that later writes to the file do not affect it.
func (v *View) Pin() error {
	err := Guard(v.file.path, func() error {
		v.open()
		return nil
	})
	if err != nil {
		v.Close()
	}
	return err
}

// BytesRead returns how many bytes the view has read from a packed file, including the chunks of large values.
func (v *View) BytesRead() int { return v.read }

// bucket returns a bucket of the file, and begins the read transaction if necessary.
func (v *View) bucket(b codec.Bucket) *boltcheck.Bucket {
	if v.buckets[b] == nil {
		v.open()
		v.buckets[b] = bucketIn(v.root, b)
		// A missing bucket means corruption, with one exception. In a plain file (before format 4), the
		// buckets from TablesBucket on do not exist until something is written to them.
		if v.buckets[b] == nil && (v.file.packed || b < codec.TablesBucket) {
			panic(block.ErrMissing)
		}
	}
	return v.buckets[b]
}

func (v *View) idem() *boltcheck.Bucket { return v.bucket(codec.IdemBucket) }

// origin says where a lookup found its key.
type origin uint8

const (
	absent origin = iota
	inActive
	inFrozen
	inFile
)

// Found is the result of a lookup. The zero value describes a key that does not exist.
type Found struct {
	Value  []byte // nil if the key does not exist or is deleted
	origin origin
	item   *memtable.Item // set if a level has the key
	// chunked is true if the file stores the value in chunks. The field "hash" is set only in that case, and
	// holds the hash of the key-value pair.
	chunked bool
	hash    uint64
}

// Exists reports whether the key has a value.
func (f Found) Exists() bool { return f.Value != nil }

// Size returns the size of the value that Probe has found.
func (f Found) Size() int64 {
	if f.chunked {
		return block.ParseReference(f.Value).Size()
	}
	return int64(len(f.Value))
}

// Hash returns the hash of the key-value pair that was found, or 0 if the key does not exist. The hash of a
// bucket is the sum of these hashes.
func (f Found) Hash(d *xxhash.Digest, b codec.Bucket, key string) uint64 {
	switch {
	case !f.Exists():
		return 0
	case f.item != nil:
		return f.item.Hash
	case f.chunked:
		return f.hash
	}
	return codec.PairHash(d, b, key, f.Value)
}

// Get looks a key up, first in the overlay and then in the shard file.
func (v *View) Get(b codec.Bucket, key string) Found { return v.Load(v.Probe(b, key)) }

// Load completes a result of Probe with its value.
func (v *View) Load(f Found) Found {
	if f.chunked {
		f.Value = v.load(f.Value)
	}
	return f
}

// Probe is like Get, but does not load a large value, which is stored separately in chunks. It is for callers
// that only overwrite or delete the key. They must not use the result's Value field.
func (v *View) Probe(b codec.Bucket, key string) Found {
	if f, ok := v.fromLevels(b, key); ok {
		return f
	}
	return v.fromFile(b, key)
}

// Prepare is like Probe, for a key that a record is about to change. If it reads the file, it keeps the result
// for [View.Recall].
func (v *View) Prepare(b codec.Bucket, key string) Found {
	f := v.Probe(b, key)
	if f.item == nil && !f.chunked {
		v.active.Remember(b, key, f.Value)
	}
	return f
}

// Recall is like Get, but does not read the file if [View.Prepare] has just done so. Only the state machine may
// call it, because no other view of the active level may be in use.
func (v *View) Recall(b codec.Bucket, key string) Found {
	if f, ok := v.fromLevels(b, key); ok {
		return f
	}
	if value, ok := v.active.Recall(b, key); ok {
		return foundInFile(value)
	}
	return v.Load(v.fromFile(b, key))
}

func (v *View) fromLevels(b codec.Bucket, key string) (Found, bool) {
	if it, ok := v.active.Get(b, key); ok {
		return Found{Value: it.Value, origin: inActive, item: it}, true
	}
	if it, ok := v.frozen.Get(b, key); ok {
		return Found{Value: it.Value, origin: inFrozen, item: it}, true
	}
	return Found{}, false
}

// foundInFile returns the result of a lookup in the file. The value is nil if the key does not exist.
func foundInFile(value []byte) Found {
	if value == nil {
		return Found{}
	}
	return Found{Value: value, origin: inFile}
}

func (v *View) fromFile(b codec.Bucket, key string) Found {
	v.key = append(v.key[:0], key...)
	switch {
	case v.file.empty:
		return Found{}
	case !v.file.packed:
		return foundInFile(v.plainValue(b, v.key))
	}
	c := &v.blocks
	c.Reset(v.bucket(b), uint32(b))
	value := c.Get(v.key)
	v.read += c.TakeBytesRead()
	if value == nil || !c.Chunked() {
		return foundInFile(value)
	}
	return Found{Value: value, origin: inFile, chunked: true, hash: block.ParseReference(value).Hash}
}

// load reads the value that an encoded block.Reference refers to.
func (v *View) load(reference []byte) []byte {
	value := block.ParseReference(reference).Load(v.root.Bucket([]byte(block.ChunksName)))
	v.read += len(value)
	return value
}

// EntityHead returns the entity record that Probe has found, with only the first bytes of its state. Its cost
// does not depend on the size of the state.
func (v *View) EntityHead(f Found) codec.Entity {
	record, err := codec.ParseEntityHead(int(f.Size()), func(from, to int) []byte {
		if !f.chunked {
			return f.Value[from:to]
		}
		v.read += to - from
		return block.ParseReference(f.Value).LoadPart(v.root.Bucket([]byte(block.ChunksName)), uint64(from), uint64(to))
	})
	codec.Must(err)
	return record
}

// Put writes a key-value pair and its hash to the overlay. The parameter "old" must be the result of Get or
// Probe for the key, or the zero value if the caller knows that the key does not exist.
func (v *View) Put(b codec.Bucket, key string, value []byte, hash uint64, old Found) {
	if b == codec.TablesBucket && !old.Exists() {
		v.active.CutGap(key)
	}
	if old.origin == inActive {
		v.active.Change(b, key, old.item, value, hash)
		return
	}
	// Item.Fresh means that the key is only in v.active, not in v.frozen or the file. If this write replaces
	// a deletion in v.active, copy the flag from that deletion instead of deriving it from "old". A caller
	// that did not look the key up passes a zero "old", even if the file still holds the deleted key.
	it, deleted := v.active.Put(b, key, memtable.Item{Value: value, Hash: hash, Fresh: old.origin == absent})
	if deleted != nil {
		it.Fresh = deleted.Fresh
	}
}

// Delete deletes an existing key. The deletion is recorded in the overlay until it is flushed. The parameter
// "old" must be the result of Get or Probe for that key.
func (v *View) Delete(b codec.Bucket, key string, old Found) {
	switch {
	case old.origin != inActive:
		v.active.Put(b, key, memtable.Item{})
	case old.item.Fresh:
		v.active.Forget(b, key)
	default:
		v.active.Change(b, key, old.item, nil, 0)
	}
}

// NoteGap records that a range of one entity's table keys is empty, so that cursors can jump over the range.
// Call it after deleting table entries, and pass the first of the deleted keys.
func (v *View) NoteGap(entity, key string) {
	end := codec.PrefixEnd(entity)
	if c := v.Cursor(codec.TablesBucket, entity); c.Seek(key) {
		end = c.Key()
	}
	if key < end {
		v.active.AddGap(key, end)
	}
}

// FindKey searches the given key generations for an idempotency key, and returns its encoded KeyRecord or nil.
func (v *View) FindKey(live keyindex.Generations, tuple []byte) []byte {
	switch {
	case len(live) == 0:
		return nil
	case !v.file.packed:
		return live.FindByBloom(tuple, func(n uint64) []byte {
			return v.Get(codec.IdemBucket, codec.IdemKey(n, tuple)).Value
		})
	}
	for _, l := range [...]*memtable.Level{v.active, v.frozen} {
		for _, n := range l.Generations() {
			if n < live[0].Number {
				continue
			}
			v.key = append(codec.AppendNumber(v.key[:0], n), tuple...)
			if it, ok := l.Get(codec.IdemBucket, codec.Borrow(v.key)); ok {
				return it.Value
			}
		}
	}
	return v.file.keys.Find(v.idem, live[0].Number, tuple)
}

// StoredKeysOf visits one entity's KeyRecords in one key generation of a packed file. It returns false if the
// visitor has stopped the iteration.
func (v *View) StoredKeysOf(generation uint64, name []byte, visit func(record []byte) bool) bool {
	x := v.file.keys.Index(generation)
	return x == nil || x.KeysOf(v.idem(), name, visit)
}

// ReadOutcomes visits the idempotency keys, with their outcomes, in the nth block of a key generation. The
// parameter x is that generation's key index. The file must be packed.
func (v *View) ReadOutcomes(x *keyindex.Index, n uint32, visit keyindex.Visitor) {
	x.ReadBlock(v.idem(), n, visit)
}

// viewPool lets short reads reuse views. An idle view keeps its bbolt transaction, buckets and cursors open,
// because opening them costs more than a lookup. Each File value has its own pool. Drain the pool before
// writing or closing the file, because either operation can wait for all open transactions to end.
type viewPool struct {
	mu      sync.Mutex
	idle    []*View
	drained bool
}

// maxIdleViews is the number of views that a viewPool keeps for reuse. If more reads run at the same time,
// the others open new views.
const maxIdleViews = 8

// Borrow returns a view from the file's pool. The caller must release it before the store replaces f with a
// newer File.
func (f *File) Borrow(active, frozen *memtable.Level) (v *View) {
	p := f.views
	p.mu.Lock()
	if last := len(p.idle) - 1; last >= 0 {
		v, p.idle = p.idle[last], p.idle[:last]
	}
	p.mu.Unlock()
	if v == nil {
		v = &View{}
	}
	v.active, v.frozen, v.file, v.read = active, frozen, f, 0
	return v
}

// Release returns a borrowed view to its pool.
func (v *View) Release() {
	p := v.file.views
	v.active, v.frozen, v.file = nil, nil, nil // an idle view must not keep the flushed overlay in memory
	p.mu.Lock()
	defer p.mu.Unlock()
	keep := len(p.idle) < maxIdleViews
	if p.drained || !keep {
		v.Close()
	}
	if keep {
		p.idle = append(p.idle, v)
	}
}

// drain ends the read transactions of the idle views. A borrowed view's transaction ends when that view is
// released.
func (p *viewPool) drain() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.drained = true
	for _, v := range p.idle {
		v.Close()
	}
}
