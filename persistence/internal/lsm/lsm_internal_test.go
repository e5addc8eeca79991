package lsm

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cespare/xxhash/v2"
	bolt "go.etcd.io/bbolt"

	"writ/base/model"
	"writ/base/system"
	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/memtable"
	"writ/persistence/internal/table"
	recordv1 "writ/proto/writ/record/v1"
	"writ/test/helpers/virtual"
)

const bucket = codec.TablesBucket

// oracle changes a file and a plain map alike.
type oracle struct {
	t      *testing.T
	random *rand.Rand
	path   string
	file   *File
	want   map[string][]byte
	// pinned holds readers of earlier versions, with what they must see.
	pinned map[layout.Reader]map[string][]byte
	// head and tail are the ends of a queue in the table of entity 0.
	head, tail int
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// The trees agree with a plain map through flushes, merges, sweeps, failed writes and restarts, also for readers of
// earlier versions. Their counts of obsolete data are exact.
func TestTreesAgreeWithAMap(t *testing.T) {
	t.Parallel()
	seeds := []uint64{1, 2, 3, rand.Uint64()}
	if os.Getenv("WRIT_LONG") != "" {
		for range 50 {
			seeds = append(seeds, rand.Uint64())
		}
	}
	if seed, err := strconv.ParseUint(os.Getenv("SEED"), 10, 64); err == nil {
		seeds = []uint64{seed}
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprint("SEED=", seed), func(t *testing.T) {
			t.Parallel()
			m := newOracle(t, seed)
			for range 400 {
				m.step()
				m.compare(m.file.NewReader(), m.want)
			}
			m.deleteAll()
		})
	}
}

func newOracle(t *testing.T, seed uint64) *oracle {
	t.Helper()
	m := &oracle{
		t: t, random: rand.New(rand.NewPCG(seed, 0)), path: filepath.Join(virtual.TempDir(t), "shard"),
		want: map[string][]byte{}, pinned: map[layout.Reader]map[string][]byte{},
	}
	m.file = New(m.openDB())
	t.Cleanup(m.close)
	m.flush(nil)
	return m
}

// openDB draws new sizes each time, because a file must not depend on them.
func (m *oracle) openDB() (layout.DB, Options) {
	var db layout.DB
	var err error
	db.Bolt, err = bolt.Open(m.path, 0o600, &bolt.Options{OpenFile: func(path string, flag int, mode os.FileMode) (_ *os.File, err error) {
		db.Raw, err = os.OpenFile(path, flag, mode)
		return db.Raw, err
	}})
	must(m.t, err)
	db.Bolt.AllocSize = 0
	cacheBytes := int64(1) << m.random.IntN(20)
	return db, Options{
		Sizes: SizesFor(1 << 10 << m.random.IntN(5)), Disk: system.NewDisk(db.Raw),
		Cache: table.NewCache(func() int64 { return cacheBytes }), PageCacheBytes: func() int64 { return 0 },
		DamagedGarbage: func(err error) { m.t.Errorf("garbage is damaged: %v", err) },
	}
}

func (m *oracle) close() {
	for r := range m.pinned {
		r.Close()
	}
	clear(m.pinned)
	m.file.Close()
	must(m.t, m.file.db.Bolt.Close())
}

// reopen also verifies the whole file.
func (m *oracle) reopen() {
	m.close()
	db, options := m.openDB()
	info, err := db.Raw.Stat()
	must(m.t, err)
	pages, err := boltcheck.Open(db.Raw, info.Size())
	must(m.t, err)
	meta := layout.NewMeta()
	must(m.t, pages.WalkBucket(layout.MetaName, func(_ []string, key, value []byte) error { return meta.Read(key, value) }))
	catalog, err := ReadCatalog(pages, meta.Others[CatalogKey])
	must(m.t, err)
	must(m.t, pages.CheckFreelist())
	m.file = Open(db, catalog, meta, options)
	var recount layout.Recount
	catalog.Verify(options.Disk, &recount)
	must(m.t, recount.Compare(meta))
}

func name(id int) string {
	return string(codec.AppendRef(nil, model.Ref{Tenant: "t", Kind: "k", ID: strconv.Itoa(id)}))
}

func queueKey(i int) string { return fmt.Sprintf("%sq%06d", name(0), i) }

func (m *oracle) anyKey() string { return name(m.random.IntN(12)) + strconv.Itoa(m.random.IntN(40)) }

func (m *oracle) value() []byte {
	value := make([]byte, []int{0, 10, 40, 100, 300, 10_000}[m.random.IntN(5+m.random.IntN(8)/7)]+m.random.IntN(2))
	for i := range len(value) * m.random.IntN(2) { // half of the values can be compressed
		value[i] = byte(m.random.Uint32())
	}
	return value
}

// changes returns random writes and deletions. A nil value deletes its key.
func (m *oracle) changes() map[string][]byte {
	changes := map[string][]byte{}
	for range m.random.IntN(30) {
		if key := m.anyKey(); m.random.IntN(3) == 0 {
			changes[key] = nil
		} else {
			changes[key] = m.value()
		}
	}
	for range m.random.IntN(60) {
		changes[queueKey(m.tail)] = []byte("item")
		m.tail++
	}
	for end := min(m.tail, m.head+m.random.IntN(50)); m.head < end; m.head++ {
		changes[queueKey(m.head)] = nil
	}
	if m.random.IntN(5) == 0 { // into a range that cursors know to be empty
		changes[queueKey(m.random.IntN(m.head+1))] = []byte("again")
	}
	return changes
}

// write passes changes to the file, and returns the content that they lead to.
func (m *oracle) write(changes map[string][]byte) (*File, map[string][]byte, error) {
	var digest xxhash.Digest
	level, next := memtable.NewLevel(), maps.Clone(m.want)
	for key, value := range changes {
		if old, ok := next[key]; ok {
			level.Replaced[bucket] += int64(len(key) + len(old))
		}
		level.Set(bucket, key, &memtable.Item{Value: value, Hash: codec.PairHash(&digest, bucket, key, value)})
		if next[key] = value; value == nil {
			delete(next, key)
		}
	}
	header := &recordv1.ShardMeta{Hashes: make([]uint64, codec.BucketCount)}
	for key, value := range next {
		header.Hashes[bucket-1] += codec.PairHash(&digest, bucket, key, value)
	}
	file, err := m.file.Write(&layout.Batch{Level: level, Header: header})
	return file, next, err
}

func (m *oracle) flush(changes map[string][]byte) {
	file, next, err := m.write(changes)
	m.adopt(file, err)
	m.want = next
}

func (m *oracle) adopt(file *File, err error) {
	must(m.t, err)
	m.file = file
}

func (m *oracle) step() {
	switch n := m.random.IntN(100); {
	case n < 25:
		m.flush(m.changes())
	case n < 28:
		m.adopt(m.file.Reclaim().Merge())
	case n < 85:
		m.adopt(m.file.Merge())
	case n < 88:
		m.adopt(m.file.Sweep())
	case n < 92:
		r := m.file.NewReader()
		r.Pin()
		m.pinned[r] = m.want
	case n < 96:
		for r, want := range m.pinned {
			saved := m.random // the order of the map must not change the seed's later draws
			m.random = rand.New(rand.NewPCG(uint64(n), uint64(len(want))))
			m.compare(r, want)
			m.random = saved
			r.Close()
		}
		clear(m.pinned)
	case n < 98:
		m.reopen()
	default:
		m.failWrite()
	}
	m.checkSizes()
}

// failWrite fills the disk in the middle of a flush, which may have staged some of its extents.
func (m *oracle) failWrite() {
	info, err := m.file.db.Raw.Stat()
	must(m.t, err)
	m.file.db.Bolt.MaxSize = int(info.Size()) + m.random.IntN(64<<10)
	changes := m.changes()
	for i := range 20 {
		changes[name(1)+strconv.Itoa(i)] = make([]byte, 5000)
	}
	if _, next, err := m.write(changes); err == nil {
		m.want = next
	}
	m.reopen()
}

func (m *oracle) checkSizes() {
	var want, got int64
	for key, value := range m.want {
		want += int64(len(key) + len(value))
	}
	if t := m.file.version.buckets[bucket]; t != nil {
		size, _ := t.sizes()
		got = size - t.obsolete
		if t.blobSaved < 0 || t.blobUsed+t.blobSaved > size {
			m.t.Fatalf("of %d bytes, the blobs hold %d and save %d", size, t.blobUsed, t.blobSaved)
		}
	}
	if got != want {
		m.t.Fatalf("the tree counts %d current bytes, want %d", got, want)
	}
}

func load(r layout.Reader, v layout.Value) []byte {
	if v.LargeSize == 0 {
		return v.Bytes
	}
	middle := v.LargeSize * 3 / 5
	return slices.Concat(r.Load(v, 0, middle), r.Load(v, middle, v.LargeSize))
}

func (m *oracle) compare(r layout.Reader, want map[string][]byte) {
	for range 10 {
		key := m.anyKey()
		if got := load(r, r.Get(bucket, key)); !bytes.Equal(got, want[key]) || (got == nil) != (want[key] == nil) {
			m.t.Fatalf("%q has a value of %d bytes, want another of %d", key, len(got), len(want[key]))
		}
	}
	keys := slices.Sorted(maps.Keys(want))
	for _, prefix := range []string{"", name(0), name(0) + "q", name(m.random.IntN(13))} {
		m.compareCursor(r, prefix, keys, want)
	}
}

// compareCursor moves a cursor forwards and backwards, with and without an end.
func (m *oracle) compareCursor(r layout.Reader, prefix string, keys []string, want map[string][]byte) {
	c := r.Cursor(bucket, 0, prefix)
	if c == nil {
		if len(keys) > 0 {
			m.t.Fatal("there is no cursor")
		}
		return
	}
	end := []string{"", "", m.anyKey(), queueKey(m.random.IntN(m.tail + 1))}[m.random.IntN(4)]
	for _, from := range []string{"", m.anyKey(), queueKey(m.random.IntN(m.tail + 1)), prefix} {
		i, _ := slices.BinarySearch(keys, max(from, prefix))
		key := c.Seek(from, end)
		for left := m.random.IntN(30); ; left, i, key = left-1, i+1, c.Next() {
			expected := ""
			if i < len(keys) && strings.HasPrefix(keys[i], prefix) && (end == "" || keys[i] < end) {
				expected = keys[i]
			}
			if string(key) != expected || key != nil && !bytes.Equal(load(r, c.Value()), want[expected]) {
				m.t.Fatalf("a cursor for %q from %q to %q is at %q, want %q with its value", prefix, from, end, key, expected)
			}
			if key == nil || left == 0 {
				break
			}
		}
	}
}

// deleteAll requires that merges and sweeps come to an end, and leave nothing.
func (m *oracle) deleteAll() {
	m.reopen()
	changes := map[string][]byte{}
	for key := range m.want {
		changes[key] = nil
	}
	m.flush(changes)
	for steps := 0; m.file.Status().MergeBytes > 0 || len(m.file.garbage) > 0; steps++ {
		if steps > 5000 {
			m.t.Fatal("the merges do not end")
		}
		m.adopt(m.file.Merge())
		m.adopt(m.file.Sweep())
	}
	if m.file.sum != 0 || m.file.Cache.Bytes() > 1<<20 {
		m.t.Errorf("extents are left: %+v", m.file.Status())
	}
}

// FuzzCatalog: whatever the catalog says, reading it ends, and what it lists can be searched. A panic reports corruption.
func FuzzCatalog(f *testing.F) {
	f.Add(uint16(0), []byte{})
	f.Add(uint16(14), []byte{0xff, 0x01})
	f.Fuzz(func(t *testing.T, at uint16, patch []byte) {
		m := newOracle(t, 1)
		m.flush(m.changes())
		m.flush(m.changes())
		good := m.file.version.encode(m.file.nextID, m.file.sum)
		encoded := bytes.Clone(good)
		copy(encoded[int(at)%len(encoded):], patch)
		defer func() {
			if r := recover(); r != nil && bytes.Equal(encoded, good) {
				t.Errorf("the healthy catalog was refused: %v", r)
			}
		}()
		info, err := m.file.db.Raw.Stat()
		must(t, err)
		pages, err := boltcheck.Open(m.file.db.Raw, info.Size())
		must(t, err)
		catalog, err := ReadCatalog(pages, encoded)
		codec.Must(err)
		planFor(catalog.version, (*tree).wasteful)
		catalog.Verify(m.file.Disk, &layout.Recount{})
	})
}
