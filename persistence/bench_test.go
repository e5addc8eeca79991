package persistence_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"runtime"
	"testing"

	recordv1 "writ/proto/writ/record/v1"
)

// BenchmarkApply is the usual commit: state, key, one row and its lane, in
// entries of one and of a hundred records, over entities that are in memory and
// entities that are in the file only.
func BenchmarkApply(b *testing.B) {
	for _, size := range []int{1, 64} {
		for _, cold := range []bool{false, true} {
			b.Run(fmt.Sprintf("records=%d/cold=%t", size, cold), func(b *testing.B) { benchmarkApply(b, size, cold) })
		}
	}
}

func benchmarkApply(b *testing.B, size int, cold bool) {
	b.Helper()
	const entities = 20_000
	cfg := config(b)
	cfg.FlushRecords = math.MaxInt // a flush in the background would be counted as part of Apply
	s := newShard(b, create(b, cfg))
	step, at := 0, 0
	next := func(n int) []byte {
		var records []*recordv1.Record
		for range n {
			records = append(records, s.command(ref(fmt.Sprintf("account-%08d", at%entities)), fmt.Sprintf("key-%032d", at), ref("statement")))
			at = at + 7919
			step++
		}
		return encode(b, s.logTime, records...)
	}
	apply := func(entry []byte) {
		s.index++
		if _, err := s.Apply(s.index, s.term, entry); err != nil {
			b.Fatal(err)
		}
	}
	for step < entities {
		apply(next(100))
	}
	flush(b, s.Store)
	const batch = 500
	b.ReportAllocs()
	records := 0
	var entries [][]byte
	for b.Loop() {
		if len(entries) == 0 {
			b.StopTimer()
			for range batch {
				entries = append(entries, next(size))
			}
			if cold || records%50_000 < batch*size {
				flush(b, s.Store)
			}
			b.StartTimer()
		}
		apply(entries[0])
		entries = entries[1:]
		records += size
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(records), "ns/record")
}

// BenchmarkGrowthKeys is what the store does for a command with a random key (look-up,
// Apply and its share of a flush) against the keys that it remembers, in 24 generations.
// WRIT_LONG=1 adds ten million, which take minutes and some gigabytes of disk.
func BenchmarkGrowthKeys(b *testing.B) {
	sizes := []int{100_000}
	if os.Getenv("WRIT_LONG") != "" {
		sizes = append(sizes, 10_000_000)
	}
	for _, keys := range sizes {
		b.Run(fmt.Sprint("keys=", keys), func(b *testing.B) {
			cfg := config(b)
			s := newShard(b, create(b, cfg))
			defer func() { _ = s.Close() }() // an audit would take longer than the rest
			dice := rand.New(rand.NewPCG(1, 2))
			var records []*recordv1.Record
			command := func() {
				on, key := ref(fmt.Sprint(dice.IntN(1000))), fmt.Sprintf("%036x", dice.Uint64())
				if known, err := s.Key(on, "test.Do", []byte(key)); known != nil || err != nil {
					b.Fatal(known, err)
				}
				records = append(records, s.command(on, key))
				if len(records) == 50 {
					s.must(records...)
					records = records[:0]
					if s.index%400 == 0 {
						flush(b, s.Store)
					}
				}
			}
			for i := range keys {
				s.logTime = int64(i) * 24 / int64(keys) * int64(width)
				command()
			}
			var heap runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&heap)
			file, err := os.Stat(cfg.Path)
			if err != nil {
				b.Fatal(err)
			}
			b.ReportAllocs()
			for b.Loop() {
				command()
			}
			b.ReportMetric(float64(file.Size())/float64(keys), "file-B/key")
			b.ReportMetric(float64(heap.HeapAlloc)/1e6, "heap-MB")
		})
	}
}

// BenchmarkFlush writes 20,000 commits in one transaction.
func BenchmarkFlush(b *testing.B) {
	const commits = 20_000
	s := newShard(b, create(b, config(b)))
	at := 0
	for b.Loop() {
		b.StopTimer()
		for range commits / 100 {
			var records []*recordv1.Record
			for range 100 {
				records = append(records, s.command(ref(fmt.Sprintf("account-%08d", at%100_000)), fmt.Sprintf("key-%032d", at), ref("statement")))
				at += 7919
			}
			s.must(records...)
		}
		b.StartTimer()
		flush(b, s.Store)
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*commits), "ns/record")
}
