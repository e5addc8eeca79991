package telemetry

import (
	"context"
	"math"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"time"

	"writ/base/observe"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	sampleInterval = 10 * time.Second
	keptSamples    = int(time.Hour / sampleInterval)

	// Latencies are counted in buckets from 50 µs to almost a minute. Each bucket is about 20% wider than the
	// previous one.
	minLatency         = 50 * time.Microsecond
	bucketsPerDoubling = 4
	latencyBuckets     = 20 * bucketsPerDoubling
)

// History keeps one hour of samples in memory, so that the console can plot them without
// Prometheus. It is safe for concurrent use.
type History struct {
	// Application is sampled at the same times.
	Application *observe.History

	// These fields count the commands since the last sample: those that were refused because of overload, all
	// others by latency bucket, and the failed ones among the latter. Refusals are quick, so they would make an
	// overloaded node look fast.
	refused   atomic.Uint64
	latencies [latencyBuckets]atomic.Uint64
	failed    atomic.Uint64
	// cacheMisses counts the reads of shard files since the last sample that have waited for the disk.
	cacheMisses atomic.Uint64

	mu      sync.Mutex
	ring    [keptSamples]sample
	taken   int
	pending uint64 // Gauges.Pending at the latest sample
}

type sample struct {
	at                         time.Time
	commands, failed, p50, p99 float32
	refused, cacheMisses       float32
	memory                     uint64
	diskOperations             *float32 // nil if it is not known
	Gauges
}

// Gauges holds the values that a sample reads from other parts of the node. nodev1.Sample defines them.
type Gauges struct {
	Backlog                          uint64
	EventDelay, SyncTime, ReplicaLag time.Duration
	// Pending counts the calls since the node's start that have ended while their reply was pending. They have not failed.
	Pending uint64
	// DiskOperations is the total of the node's block devices, or 0 if it is not known.
	DiskOperations uint64
	MergeBacklog   uint64
}

// command counts one answer to a client's command.
func (h *History) command(took time.Duration, refused, failed bool) {
	if refused {
		h.refused.Add(1)
		return
	}
	bucket := math.Log2(float64(max(took, minLatency))/float64(minLatency)) * bucketsPerDoubling
	h.latencies[min(int(bucket), latencyBuckets-1)].Add(1)
	if failed {
		h.failed.Add(1)
	}
}

// Run takes samples until the context ends.
func (h *History) Run(ctx context.Context, read func() Gauges) {
	ticker := time.NewTicker(sampleInterval)
	defer ticker.Stop()
	for last := time.Now(); ; {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		now := time.Now()
		h.take(now, now.Sub(last), read())
		h.Application.Sample(now)
		last = now
	}
}

func (h *History) take(now time.Time, interval time.Duration, gauges Gauges) {
	var counts [latencyBuckets]uint64
	var total uint64
	for i := range counts {
		counts[i] = h.latencies[i].Swap(0)
		total += counts[i]
	}
	perSecond := func(n uint64) float32 { return float32(float64(n) / interval.Seconds()) }
	refused := h.refused.Swap(0)
	failed := h.failed.Swap(0)
	failed -= min(failed, gauges.Pending-h.pending)
	h.pending = gauges.Pending
	s := sample{
		at: now, commands: perSecond(total + refused), failed: perSecond(failed + refused), refused: perSecond(refused),
		Gauges: gauges, memory: memoryInUse(), cacheMisses: perSecond(h.cacheMisses.Swap(0)),
		p50: percentile(counts[:], total, 50), p99: percentile(counts[:], total, 99),
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	previous := h.ring[(h.taken+keptSamples-1)%keptSamples]
	if previous.DiskOperations > 0 && gauges.DiskOperations >= previous.DiskOperations {
		s.diskOperations = new(perSecond(gauges.DiskOperations - previous.DiskOperations))
	}
	h.ring[h.taken%keptSamples] = s
	h.taken++
}

// percentile estimates a percentile of command latency, in seconds, from a histogram's counts. It returns the
// midpoint of the bucket that contains the percentile, or 0 if the histogram is empty.
func percentile(counts []uint64, total, percent uint64) float32 {
	var seen uint64
	for i, n := range counts {
		seen += n
		if n > 0 && 100*seen >= percent*total {
			return float32(minLatency.Seconds() * math.Exp2((float64(i)+0.5)/bucketsPerDoubling))
		}
	}
	return 0
}

func memoryInUse() uint64 {
	samples := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(samples)
	return samples[0].Value.Uint64() - samples[1].Value.Uint64()
}

// Samples returns the samples of the last hour, oldest first.
func (h *History) Samples() (all []*nodev1.Sample) {
	seconds := func(d time.Duration) *float32 { return new(float32(d.Seconds())) }
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := max(0, h.taken-keptSamples); i < h.taken; i++ {
		s := h.ring[i%keptSamples]
		all = append(all, &nodev1.Sample{
			Age: float32(time.Since(s.at).Seconds()), Commands: s.commands, Failed: s.failed,
			LatencyP50: s.p50, LatencyP99: s.p99, Backlog: s.Backlog, Memory: s.memory, Refused: new(s.refused),
			EventDelay: seconds(s.EventDelay), SyncTime: seconds(s.SyncTime), ReplicaLag: seconds(s.ReplicaLag),
			DiskOperations: s.diskOperations, CacheMisses: new(s.cacheMisses), MergeBacklog: new(s.MergeBacklog),
		})
	}
	return all
}
