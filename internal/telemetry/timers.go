package telemetry

import (
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"writ/actors"
	"writ/actors/entity"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

const (
	// timerScanBudget is how long one scrape reads timers, over all shards.
	timerScanBudget = 100 * time.Millisecond
	// timerScanRest is how many times as long as a scan took its shard is left alone afterwards.
	timerScanRest = 100
	timerScanPage = 256
)

// timerCollector counts the timers that need attention. Parked timers are in no index, so it
// reads all timers, a part at each scrape.
type timerCollector struct {
	node Sources
	desc *prometheus.Desc

	mu    sync.Mutex
	scans map[uint32]*timerScan // of shards led here
}

func newTimerCollector(node Sources) *timerCollector {
	return &timerCollector{node: node, desc: prometheus.NewDesc("writ_timer_problems",
		"Timers of shards led here that are parked, over a minute late, or whose last firing was rejected.", []string{"shard", "problem"}, nil)}
}

// Describe implements prometheus.Collector.
func (c *timerCollector) Describe(out chan<- *prometheus.Desc) { out <- c.desc }

// Collect implements prometheus.Collector.
func (c *timerCollector) Collect(out chan<- prometheus.Metric) {
	p := c.node.Parts()
	if p == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	replicas, scans := p.Host.Replicas(), map[uint32]*timerScan{}
	for _, r := range replicas {
		store, scan := r.Store(), c.scans[r.Shard()]
		if store == nil || r.Leadership() == nil {
			continue
		}
		if scan == nil {
			scan = &timerScan{}
		}
		if scan.advance(store, c.node.Clock().UnixNano(), timerScanBudget/time.Duration(len(replicas))) != nil {
			continue // an unreadable store has alerts of its own
		}
		scans[r.Shard()] = scan
		for _, problem := range []string{actors.TimerParked, actors.TimerLate, actors.TimerRejected} {
			n := max(scan.complete[problem], scan.partial[problem])
			out <- prometheus.MustNewConstMetric(c.desc, prometheus.GaugeValue, float64(n), strconv.FormatUint(uint64(r.Shard()), 10), problem)
		}
	}
	c.scans = scans
}

// timerScan counts one shard's timers by problem.
type timerScan struct {
	complete, partial map[string]int
	position          string
	took              time.Duration
	restUntil         time.Time
}

// advance reads at least one page, unless the shard rests.
func (s *timerScan) advance(store *persistence.Store, now int64, budget time.Duration) error {
	began := time.Now()
	if began.Before(s.restUntil) {
		return nil
	}
	if s.partial == nil {
		s.partial = map[string]int{}
	}
	for {
		read := 0
		if err := store.TimersAfter(entity.Ref{}, s.position, timerScanPage, func(position string, _ entity.Ref, _ string, t *recordv1.Timer) {
			read++
			s.position = position
			s.partial[actors.TimerProblem(t, now)]++
		}); err != nil {
			return err
		}
		switch took := time.Since(began); {
		case read < timerScanPage:
			*s = timerScan{complete: s.partial, restUntil: time.Now().Add(min(timerScanRest*(s.took+took), time.Minute))}
			return nil
		case took >= budget:
			s.took += took
			return nil
		}
	}
}
