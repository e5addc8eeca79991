package replica

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/base/system"
	recordv1 "writ/proto/writ/record/v1"
)

// The benchmarks write to the directory of temporary files: set TMPDIR to a real
// disk. On two cores, several nodes in one process share them.

// BenchmarkFdatasync is the floor under every commit.
func BenchmarkFdatasync(b *testing.B) {
	f, err := os.Create(filepath.Join(b.TempDir(), "probe"))
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	block := make([]byte, 4096)
	var took []time.Duration
	for b.Loop() {
		began := time.Now()
		if _, err := f.Write(block); err != nil {
			b.Fatal(err)
		}
		if err := system.SyncData(f); err != nil {
			b.Fatal(err)
		}
		took = append(took, time.Since(began))
	}
	reportQuantiles(b, took)
}

func BenchmarkOneClient(b *testing.B) {
	for _, nodes := range []int{1, 3} {
		b.Run(fmt.Sprintf("replicas=%d", nodes), func(b *testing.B) {
			c := newCluster(b, nodes, benchTiming)
			c.startAll(1)
			_, l := c.leadership(0, 0)
			var took []time.Duration
			version := uint64(0)
			for b.Loop() {
				began := time.Now()
				if err := propose(l, commitOf("e", version, benchValue)); err != nil {
					b.Fatal(err)
				}
				took = append(took, time.Since(began))
				version++
			}
			reportQuantiles(b, took)
		})
	}
}

func BenchmarkSubmitters(b *testing.B) {
	for _, nodes := range []int{1, 3} {
		for _, shards := range []uint32{1, 8} {
			b.Run(fmt.Sprintf("replicas=%d/shards=%d/clients=256", nodes, shards), func(b *testing.B) {
				c := newCluster(b, nodes, benchTiming)
				c.startAll(shards)
				submit(b, c, shards, 256)
			})
		}
	}
}

// submit commits b.N records from many clients, each of which waits for its answer.
func submit(b *testing.B, c *cluster, shards uint32, clients int) {
	b.Helper()
	leaderships := make([]*Leadership, shards)
	for shard := range shards {
		_, leaderships[shard] = c.leadership(shard, 0)
	}
	var left atomic.Int64
	left.Store(int64(b.N))
	took := make([][]time.Duration, clients)
	var running sync.WaitGroup
	b.ResetTimer()
	for i := range clients {
		running.Go(func() {
			id := fmt.Sprintf("entity-%d", i)
			for version := uint64(0); left.Add(-1) >= 0; version++ {
				began := time.Now()
				if err := propose(leaderships[uint32(i)%shards], commitOf(id, version, benchValue)); err != nil {
					b.Errorf("%s: %v", id, err)
					return
				}
				took[i] = append(took[i], time.Since(began))
			}
		})
	}
	running.Wait()
	b.StopTimer()
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "commits/s")
	reportQuantiles(b, slices.Concat(took...))
}

// BenchmarkIdle reports the CPU time of 27 idle replicas, nine groups on
// three nodes, in percent of one core.
func BenchmarkIdle(b *testing.B) {
	c := newCluster(b, 3, benchTiming)
	c.startAll(9)
	for shard := range uint32(9) {
		c.leadership(shard, 0)
	}
	cpu := system.ProcessorTime
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	before, began := cpu(), time.Now()
	<-ctx.Done()
	used, passed := cpu()-before, time.Since(began)
	b.ReportMetric(100*used.Seconds()/passed.Seconds(), "%core")
	b.ReportMetric(0, "ns/op")
}

const benchValue = "a value of some two hundred bytes ......................................................................................................................................................................"

// BenchmarkGrowthRestart is what takeover and start cost against the keys that three nodes
// remember, each in eight files. WRIT_LONG=1 adds ten million, which take minutes and some
// gigabytes of disk.
func BenchmarkGrowthRestart(b *testing.B) {
	const shards = 8
	sizes := []uint64{100_000}
	if os.Getenv("WRIT_LONG") != "" {
		sizes = append(sizes, 10_000_000)
	}
	for _, keys := range sizes {
		b.Run(fmt.Sprint("keys=", keys), func(b *testing.B) {
			c := newCluster(b, 3, benchTiming)
			c.startAll(shards)
			for shard := range uint32(shards) {
				c.remember(shard, keys/shards)
			}
			var takeover, start time.Duration
			for b.Loop() {
				node, _ := c.leadership(0, 0)
				began, dead := time.Now(), c.sever(node)
				for shard := range uint32(shards) {
					c.leadership(shard, 0)
				}
				takeover += time.Since(began)
				_ = dead.Close(b.Context()) // it has failed, and says so
				began = time.Now()
				c.start(node)
				for shard := range uint32(shards) {
					c.open(node, shardConfig(shard, 1, nil))
				}
				for shard := range uint32(shards) {
					eventually(b, "the replica to catch up", func() bool {
						ok, _ := c.host(node).Replica(shard).caughtUp()
						return ok
					})
				}
				start += time.Since(began)
			}
			b.ReportMetric(takeover.Seconds()/float64(b.N), "takeover-s")
			b.ReportMetric(start.Seconds()/float64(b.N), "start-s")
		})
	}
}

// remember commits commands until a shard has so many keys, whoever leads meanwhile.
func (c *cluster) remember(shard uint32, keys uint64) {
	for {
		node, l := c.leadership(shard, 0)
		have := c.host(node).Replica(shard).store.Meta().GetCounters().GetKeysLive()
		if have >= keys {
			return
		}
		for version := have; version < min(keys, have+4*batchRecords); version++ {
			rec := commitOf("e", version, "")
			rec.GetCommit().Outcome = &recordv1.Outcome{Decision: recordv1.Outcome_EXECUTED, Version: version + 1}
			rec.GetCommit().Key = &recordv1.Key{
				CommandType: "test.Do", Key: fmt.Appendf(nil, "%036d", version),
				FingerprintAlgorithm: 1, AcceptedAt: 1, ExpiresAt: int64(24 * time.Hour),
			}
			l.Propose(rec, func(error) {})
		}
		_ = barrier(l) // the count tells how far it got
	}
}

func benchTiming(c *Config) { c.Timing = DefaultTiming() }

func reportQuantiles(b *testing.B, took []time.Duration) {
	b.Helper()
	if len(took) == 0 {
		return
	}
	slices.Sort(took)
	at := func(q float64) float64 { return float64(took[int(q*float64(len(took)-1))].Microseconds()) }
	b.ReportMetric(at(0.5), "p50-µs")
	b.ReportMetric(at(0.99), "p99-µs")
}
