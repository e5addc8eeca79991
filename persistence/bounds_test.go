package persistence_test

import (
	"context"
	"fmt"
	"runtime"
	"strconv"
	"testing"

	"writ/base/model"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

// A transaction holds the pages that it writes in memory. Their size must not depend on the neighbors.
func TestSmallWritesBetweenLargeValues(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("slow")
	}
	d := newDocs(t, config(t), newest)
	for range 4 {
		d.fillTable("a", 100, 100_000, func(int) string { return d.uuid() })
		flush(t, d.Store)
	}
	d.AwaitSweep()
	changes := map[string][]byte{}
	for range 1500 {
		changes[d.uuid()] = d.bytes(10)
	}
	_, before := d.FileWrites()
	d.must(d.entries("a", changes))
	flush(t, d.Store)
	if _, written := d.FileWrites(); written-before > 1<<20 {
		t.Errorf("the flush has written %d kB", (written-before)>>10)
	}
}

func TestReplayIsToldOfItsBacklog(t *testing.T) {
	t.Parallel()
	cfg := config(t)
	cfg.FlushBytes = func() int64 { return 3 << 20 }
	d := newDocs(t, cfg, newest)
	release := d.HoldFlush()
	defer release()
	for i := range 8 {
		if d.Backlogged() != (i >= 6) {
			t.Errorf("with %d MiB unflushed, Backlogged is %t", i, d.Backlogged())
		}
		d.putState(fmt.Sprint(i), 1<<20)
	}
}

// A step of a listing is limited in bytes, and Apply does not wait for it.
func TestListingOfLargeStates(t *testing.T) {
	t.Parallel()
	const entities, size = 40, 100_000
	d := newDocs(t, config(t), newest)
	for range entities {
		d.putState(d.uuid(), size)
	}
	flush(t, d.Store)
	listed := 0
	for step := (persistence.Step{More: true}); step.More; listed += step.Count {
		var err error
		step, err = d.Select(persistence.Selection{Tenant: "acme", Kind: "account"}, step.Last, func(persistence.Selected) bool {
			d.must(d.command(model.Ref{Tenant: "acme", Kind: "other", ID: "a"}, ""))
			return true
		})
		if err != nil || step.Looked*size > 1200_000 {
			t.Fatalf("one step has read %d states: %v", step.Looked, err)
		}
	}
	if listed != entities {
		t.Errorf("%d entities were listed", listed)
	}
}

// Deleting an entity neither reads the large values of its table, nor deletes them in one transaction.
func TestDeletionOfALargeTable(t *testing.T) {
	d := newDocs(t, config(t), newest)
	d.fillTable("a", 100, 100_000, strconv.Itoa)
	flush(t, d.Store)
	before, _ := d.FileWrites()
	r, c := d.commit(ref("a"))
	c.Mutations, c.Tombstone = nil, true
	if n := allocatedBytes(func() { d.must(r) }); n > 1<<20 {
		t.Errorf("Apply has allocated %d bytes", n)
	}
	flush(t, d.Store)
	d.AwaitSweep()
	commits, _ := d.FileWrites()
	if _, live := d.FileBytes(); commits-before < 2 || live > 100<<10 {
		t.Errorf("%d commits have left %d bytes", commits-before, live)
	}
}

// allocatedBytes measures the whole process, so the tests that call it must not be parallel.
func allocatedBytes(work func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	work()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// tableQuery returns a query of a table in a shard with the given number of unflushed commands.
func tableQuery(tb testing.TB, unflushed int) func() {
	tb.Helper()
	d := newDocs(tb, config(tb), newest)
	d.fillTable("table", 1, 10, strconv.Itoa)
	flush(tb, d.Store)
	for range unflushed {
		r := d.entries(d.uuid(), map[string][]byte{"k": {1}})
		r.GetCommit().Mutations = append(r.GetCommit().Mutations, &recordv1.Mutation{Bucket: recordv1.Bucket_STATE, Value: payload("s")})
		d.must(r)
	}
	query := func() {
		ctx, cancel := context.WithCancel(tb.Context())
		defer cancel()
		_, entries, err := d.PinEntity(ctx, ref("table"))
		noError(tb, err)
		if e, err := entries.First("0", "1"); e == nil {
			tb.Fatal("the entry is missing:", err)
		}
	}
	query() // the first one sorts the new writes, as the flush would
	return query
}

// queuePop returns a function that takes the first entry from a flushed table of the given length.
func queuePop(tb testing.TB, length int) (d *docs, pop func()) {
	tb.Helper()
	d = newDocs(tb, config(tb), newest)
	d.fillTable("queue", length, 50, func(i int) string { return fmt.Sprintf("q%09d", i) })
	flush(tb, d.Store)
	return d, func() {
		e, err := d.FirstEntry(ref("queue"), "q", "r")
		noError(tb, err)
		d.must(d.entries("queue", map[string][]byte{e.Key: nil}))
	}
}

func repeat(n int, work func()) func() {
	return func() {
		for range n {
			work()
		}
	}
}

// Both sorting the unflushed writes and skipping a deleted entry allocate, so allocations show their cost.
func TestTableReadsIgnoreUnflushedData(t *testing.T) {
	idle, busy := allocatedBytes(repeat(100, tableQuery(t, 0))), allocatedBytes(repeat(100, tableQuery(t, 5000)))
	if busy > 2*idle {
		t.Errorf("queries allocate %d bytes on a busy shard, and %d on an idle one", busy, idle)
	}
	_, pop := queuePop(t, 4000)
	first := allocatedBytes(repeat(500, pop))
	repeat(3000, pop)()
	if last := allocatedBytes(repeat(500, pop)); last > first*3/2 {
		t.Errorf("the last pops allocate %d bytes, and the first ones %d", last, first)
	}
}

func BenchmarkTableQuery(b *testing.B) {
	for _, unflushed := range []int{0, 20_000} {
		b.Run(fmt.Sprint("unflushed=", unflushed), func(b *testing.B) {
			query := tableQuery(b, unflushed)
			for b.Loop() {
				query()
			}
		})
	}
}

// BenchmarkQueuePop measures a thousand pops, after a number of others since the last flush.
func BenchmarkQueuePop(b *testing.B) {
	for _, popped := range []int{0, 7000} {
		b.Run(fmt.Sprint("popped=", popped), func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				d, pop := queuePop(b, 10_000)
				repeat(popped, pop)()
				b.StartTimer()
				repeat(1000, pop)()
				b.StopTimer()
				noError(b, d.Close())
				b.StartTimer()
			}
		})
	}
}
