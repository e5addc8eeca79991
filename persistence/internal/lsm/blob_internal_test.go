package lsm

import (
	"bytes"
	"os"
	"slices"
	"strconv"
	"syscall"
	"testing"

	bolt "go.etcd.io/bbolt"

	"writ/persistence/internal/extent"
	"writ/persistence/internal/layout"
	recordv1 "writ/proto/writ/record/v1"
)

// fullSized returns a model with the sizes of a node.
func fullSized(t *testing.T) *oracle {
	t.Helper()
	m := newOracle(t, 1)
	m.file.Sizes = SizesFor(2 << 20)
	return m
}

func (m *oracle) noise(size int) []byte {
	b := make([]byte, size)
	for i := range b {
		b[i] = byte(m.random.Uint32())
	}
	return b
}

// fill writes some entries of an entity.
func (m *oracle) fill(id, entries int, value func() []byte) {
	changes := map[string][]byte{}
	for i := range entries {
		changes[name(id)+strconv.Itoa(i)] = value()
	}
	m.flush(changes)
}

func deleted() []byte { return nil }

func (m *oracle) mergeAll() {
	for m.file.Status().MergeBytes > 0 {
		m.adopt(m.file.Merge())
	}
}

func (m *oracle) storedBytes() int64 {
	t := m.file.version.buckets[bucket]
	_, stored := t.sizes()
	return stored + t.blobUsed
}

func TestLargeValuesAreCompressed(t *testing.T) {
	t.Parallel()
	for _, size := range []int64{20_000, compressedSection, compressedSection + 1, 3<<20 + 7} {
		m := fullSized(t)
		value := append(m.noise(int(size/20)), bytes.Repeat([]byte("order line "), int(size))...)[:size]
		m.flush(map[string][]byte{name(1): value})
		m.reopen()
		if stored := m.storedBytes(); stored >= size/5 {
			t.Errorf("%d bytes are stored in %d", size, stored)
		}
		r := m.file.NewReader()
		for range 20 {
			from := m.random.Int64N(size)
			to := min(size, from+m.random.Int64N(size))
			if !bytes.Equal(r.Load(r.Get(bucket, name(1)), from, to), value[from:to]) {
				t.Fatalf("the bytes %d to %d of %d are misread", from, to, size)
			}
		}
	}
}

func TestCompressibleDataHidesNoDeletedData(t *testing.T) {
	t.Parallel()
	const small, large = 10_000, 40_000
	for _, kept := range []int{small, large} {
		for _, removed := range []int{small, large} {
			m := fullSized(t)
			m.fill(1, 200, func() []byte { return make([]byte, kept) })
			want := m.storedBytes()
			m.fill(2, 5, func() []byte { return m.noise(removed) })
			m.fill(2, 5, deleted)
			if kept == small { // the merge must rewrite these, so it does not pay
				m.file = m.file.Reclaim()
			}
			m.mergeAll()
			if got := m.storedBytes(); got > want+want/10 || m.file.Reclaim().Status().MergeBytes > 0 {
				t.Errorf("values of %d beside deleted ones of %d take %d bytes, want %d and no more merges", kept, removed, got, want)
			}
		}
	}
}

// badSector fails all reads that include one offset.
type badSector struct {
	layout.Disk
	at int64
}

func (d badSector) ReadCached([]byte, int64) bool         { return false }
func (d badSector) ReadUncached(b []byte, at int64) error { return d.Read(b, at) }

func (d badSector) Read(b []byte, at int64) error {
	if at <= d.at && d.at < at+int64(len(b)) {
		return syscall.EIO
	}
	return d.Disk.Read(b, at)
}

func TestGarbageWithADamagedHeadIsFreed(t *testing.T) {
	t.Parallel()
	m := fullSized(t)
	m.flush(m.changes())
	reports := 0
	m.file.DamagedGarbage = func(error) { reports++ }
	for back := range int64(extent.HeadSize()) {
		m.fill(1, 1, func() []byte { return m.noise(50_000) })
		m.fill(1, 1, deleted)
		m.mergeAll()
		for _, g := range m.file.garbage {
			_, err := m.file.db.Raw.WriteAt([]byte{0xfe}, g.extent.At-back-1)
			must(t, err)
		}
		m.adopt(m.file.Sweep())
	}
	if reports < extent.HeadSize() {
		t.Errorf("%d heads were reported", reports)
	}
	m.flush(m.changes())
	m.file.Disk = badSector{m.file.Disk, m.file.garbage[0].extent.At - 1}
	m.adopt(m.file.Sweep())
	m.deleteAll()
}

func TestReplacedValueIsNotNeeded(t *testing.T) {
	t.Parallel()
	m := fullSized(t)
	m.file.Sizes.smallRuns = 0
	m.fill(1, 4, func() []byte { return m.noise(20_000) })
	m.fill(1, 1, deleted)
	m.adopt(m.file.Reclaim().Merge()) // the blob is sparse now, so the next merge moves its values
	r := parseReference(m.file.NewReader().Get(bucket, name(1)+"2").Bytes)
	m.flush(map[string][]byte{name(1) + "2": []byte("newer")})
	m.file.Disk = badSector{m.file.Disk, m.file.version.blobOf(r).extent.At + r.at}

	target, err := bolt.Open(m.path+".copy", 0o600, nil)
	must(t, err)
	meta := layout.NewMeta()
	meta.Header = &recordv1.ShardMeta{}
	catalog := &Catalog{version: m.file.version, pageSize: os.Getpagesize()}
	must(t, catalog.Copy(m.file.Disk, &layout.Recount{}, target, meta, func() error { return nil }))
	must(t, target.Close())

	tree := m.file.version.buckets[bucket]
	tree.runs = slices.Insert(tree.runs, 0, &run{id: m.file.newID(), inputs: 1}) // a merge that began before the last flush
	m.file = m.file.Reclaim()
	m.mergeAll()
	m.deleteAll()
}
