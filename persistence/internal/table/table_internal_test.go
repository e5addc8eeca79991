package table

import (
	"bytes"
	"fmt"
	"math"
	"testing"

	"writ/persistence/internal/layout"
)

// memory is a disk that holds one extent.
type memory []byte

func (m memory) ReadCached(b []byte, at int64) bool    { return copy(b, m[at:]) == len(b) }
func (m memory) Read(b []byte, at int64) error         { return m.ReadUncached(b, at) }
func (m memory) ReadUncached(b []byte, at int64) error { copy(b, m[at:][:len(b)]); return nil }
func (memory) Evict(int64, int64)                      {}

const entries = 100

func keyAt(i int) string { return fmt.Sprintf("g%d/key%03d", i/10, i) }

func groupOf(string) int { return 3 }

func noCache() *Cache { return NewCache(func() int64 { return 0 }) }

func build(id uint64) (*Table, []byte) {
	var b Builder
	b.Begin(Format{BlockSize: 64, Group: groupOf}, id, 0)
	for i := range entries {
		b.Add([]byte(keyAt(i)), bytes.Repeat([]byte{byte(i)}, i), Inline)
	}
	return b.Finish(noCache())
}

func panics(work func()) (panicked bool) {
	defer func() { panicked = recover() != nil }()
	work()
	return false
}

// Whichever byte of a table is wrong, in a block, the index or the filter, no key looks absent or has another value. A
// verification finds each such byte.
func TestDamageNeverLooksLikeAMissingKey(t *testing.T) {
	t.Parallel()
	table, good := build(1)
	for at := range good {
		content := bytes.Clone(good)
		content[at] ^= 1 << (at % 8)
		r := &Reader{Disk: memory(content), Cache: noCache()}
		for i := at % 7; i < entries; i += 7 {
			var e Entry
			found := false
			if panics(func() {
				if r.MayHold(table, KeyProbe(keyAt(i))) && r.MayHold(table, GroupProbe(keyAt(i)[:3])) {
					e, found = r.Get(table, keyAt(i))
				}
			}) {
				continue
			}
			if !found || !bytes.Equal(e.Value, bytes.Repeat([]byte{byte(i)}, i)) {
				t.Fatalf("with byte %d damaged, key %d is misread", at, i)
			}
		}
		if !panics(func() { r.NewCursor(true).OpenVerified(table, groupOf, content) }) {
			t.Fatalf("the damage of byte %d was not found", at)
		}
	}
}

// A disk that loses a write returns what was there before, which may be a table with valid checksums of its own.
func TestStaleExtentIsDetected(t *testing.T) {
	t.Parallel()
	_, stale := build(1)
	table, _ := build(2)
	r := &Reader{Disk: memory(stale), Cache: noCache()}
	if !panics(func() { r.Get(table, keyAt(0)) }) {
		t.Error("a block of another extent was read")
	}
}

func TestBuilderKeepsItsSize(t *testing.T) {
	t.Parallel()
	for size := 500; size < 20_000; size += 137 {
		var b Builder
		b.Begin(Format{BlockSize: 64, Group: groupOf}, 1, 0)
		for i := 0; ; i++ {
			key := fmt.Appendf(nil, "%03d%040d", i/2, i)
			if !b.Fits(key, key, size) {
				break
			}
			b.Add(key, key, Inline)
		}
		if _, content := b.Finish(noCache()); len(content) > size {
			t.Fatalf("the table has %d bytes, want at most %d", len(content), size)
		}
	}
}

// FuzzBlock: reading a block with a valid checksum ends, whatever it holds. A panic reports corruption.
func FuzzBlock(f *testing.F) {
	table, content := build(1)
	r := &Reader{Disk: memory(content), Cache: NewCache(func() int64 { return math.MaxInt64 }), Mode: layout.Blocking}
	index := r.section(table, table.IndexAt, table.FilterAt)
	f.Add(index, keyAt(50))
	f.Fuzz(func(t *testing.T, block []byte, key string) {
		var it blockIterator
		read := 0
		panicked := panics(func() {
			it.open(block)
			for ok := it.seek(key); ok; ok = it.advance() {
				read++
			}
		})
		if read > len(block) || panicked && bytes.Equal(block, index) {
			t.Errorf("%d entries were read from %d bytes; panicked: %t", read, len(block), panicked)
		}
	})
}
