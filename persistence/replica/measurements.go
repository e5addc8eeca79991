package replica

import (
	"sync"
	"time"

	"writ/base/syncutil"
)

// Measurements describe how fast a node's groups have been served since the last [Host.TakeMeasurements].
type Measurements struct {
	// Sync is the mean time of a write to the log, or the age of one that hangs. It is 0 if there was none.
	Sync time.Duration
	// LoopDelay is the mean time by which the event loop was late for its ticks.
	LoopDelay time.Duration
	// Lag is the highest [Status.Lag] of the replicas.
	Lag time.Duration
	// Links has an entry for each node that shares a shard with this one. It says how much longer that node has
	// taken to acknowledge entries than its distance explains, and is 0 if it has got none.
	Links map[string]time.Duration
	// SentBytes is the size of the entries that were sent.
	SentBytes int
}

// TakeMeasurements returns the current measurements, and begins new ones. It does not wait for the disk.
func (h *Host) TakeMeasurements() Measurements {
	m := Measurements{Links: map[string]time.Duration{}}
	for _, g := range h.groups() {
		if g.key.Shard == metaShard {
			continue
		}
		m.Lag = max(m.Lag, g.view().lag)
		if writing, _ := g.flushes.age(); writing > g.timing.FlushStall {
			m.Sync = max(m.Sync, writing)
		}
		for _, s := range g.members.Load().Voters {
			m.Links[s.Node] = 0
		}
	}
	delete(m.Links, h.config.Node)
	m.Sync = max(m.Sync, h.loop.syncs.take())
	if h.log != nil {
		m.Sync = max(m.Sync, h.log.AppendingFor())
	}
	done := make(chan struct{})
	h.loop.post(h.ctx, func() {
		defer close(done)
		m.LoopDelay = h.loop.delays.take()
		for node, t := range h.loop.deferral.peers {
			delay, bytes := t.take()
			m.SentBytes += bytes
			if _, isPeer := m.Links[node]; isPeer {
				m.Links[node] = delay
			}
		}
	})
	select {
	case <-done:
		return m
	case <-h.ctx.Done():
		return Measurements{}
	}
}

// ProbeDisk asks for a sync of the log, so that the next measurements include one. It does not block.
func (h *Host) ProbeDisk() { syncutil.Signal(h.probes) }

func (h *Host) runProbes() {
	for {
		select {
		case <-h.probes:
			if h.log.AppendingFor() == 0 {
				began := time.Now()
				h.log.Sync()
				h.loop.syncs.add(time.Since(began))
			}
		case <-h.ctx.Done():
			return
		}
	}
}

// meanTime averages durations. It is safe for concurrent use.
type meanTime struct {
	mu    sync.Mutex
	sum   time.Duration
	count int
}

func (m *meanTime) add(d time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sum, m.count = m.sum+d, m.count+1
}

// take returns the mean since the last call. It is 0 only if nothing was added.
func (m *meanTime) take() (mean time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.count > 0 {
		mean = max(1, m.sum/time.Duration(m.count))
	}
	m.sum, m.count = 0, 0
	return mean
}
