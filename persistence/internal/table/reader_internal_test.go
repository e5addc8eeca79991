package table

import (
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"writ/persistence/internal/layout"
)

// slowDisk answers no request. Like Linux, it makes none for a range whose first page is already on its way.
type slowDisk struct {
	memory
	requested  map[int]bool
	operations int
}

func (d *slowDisk) ReadCached(b []byte, at int64) bool {
	size := os.Getpagesize()
	if !d.requested[int(at)/size] {
		d.operations++
		for page := int(at) / size; page*size < int(at)+len(b); page++ {
			d.requested[page] = true
		}
	}
	return false
}

func TestOnlyOrderedLookupsReadAhead(t *testing.T) {
	t.Parallel()
	if os.Getpagesize() != 4<<10 {
		t.Skip("the counts are for pages of 4 KiB")
	}
	const keys, lookups = 20_000, 200
	source := rand.NewChaCha8([32]byte{})
	var b Builder
	b.Begin(Format{BlockSize: 4 << 10, Group: groupOf}, 1, 0)
	value := make([]byte, 100)
	for i := range keys {
		_, _ = source.Read(value)
		b.Add(fmt.Appendf(nil, "%05d", i), value, Inline)
	}
	cache := NewCache(func() int64 { return 1 << 20 })
	table, content := b.Finish(cache)
	(&Reader{Disk: memory(content), Cache: cache}).Get(table, "00000") // caches the index
	disk := &slowDisk{requested: map[int]bool{}}
	r := &Reader{Disk: disk, Cache: cache, Mode: layout.NonBlocking}
	miss := func(key int) { panics(func() { r.Get(table, fmt.Sprintf("%05d", key)) }) }

	for i := range lookups {
		miss(i * keys / lookups)
	}
	if disk.operations == 0 || disk.operations > lookups/3 {
		t.Errorf("%d ordered lookups took %d operations", lookups, disk.operations)
	}

	disk.operations = 0
	for range lookups {
		clear(disk.requested)
		miss(rand.New(source).IntN(keys))
	}
	if disk.operations > lookups*103/100 {
		t.Errorf("%d random lookups took %d operations", lookups, disk.operations)
	}
}
