package clockwatch

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"time"

	"writ/base/syncutil"
	"writ/base/system"
)

const (
	// maxPeriods limits how many jumps of the cluster's time are remembered.
	maxPeriods = 16
	// periodSize is the size of an encoded period, and headerSize that of the two times which precede the
	// periods in the file.
	periodSize, headerSize = 24, 16
	// witnesses is the number of other nodes that must report a jump before it is adopted. A single node may
	// only have been suspended.
	witnesses = 2
	saveEvery = time.Second
)

// period is a time during which [Monitor.ClusterTime] ran steadily, and which a jump has ended. Its bounds are
// readings of that clock. The bound "from" is zero if the period began before the node's knowledge does.
type period struct{ origin, from, to time.Time }

// same reports whether two nodes describe the same period.
func (p period) same(q period) bool {
	return p.origin.Sub(q.origin).Abs() <= MaxOffset && !p.from.After(q.to) && !q.from.After(p.to)
}

// Lag returns how far [Monitor.ClusterTime] has jumped forward since it gave the given reading. A delay that
// began at that reading must end that much later. The result is 0 if the time has not jumped.
func (m *Monitor) Lag(reading time.Time) (lag time.Duration) {
	v, _ := m.current()
	for _, p := range v.periods {
		if jump := v.estimate().Sub(p.origin); jump > MaxOffset && !reading.Before(p.from) && !reading.After(p.to) {
			lag = max(lag, jump)
		}
	}
	return lag
}

// noteJump ends the current period if the estimate has jumped between two verdicts. The caller holds m.mu.
func (m *Monitor) noteJump(before, v *verdict) {
	jump := v.estimate().Sub(before.estimate())
	if m.stepHold < 0 || jump.Abs() <= MaxOffset {
		return
	}
	m.unwitnessed = nil
	switch {
	case !before.unsure: // no delay begins while the node is unsure
		ended := m.period(before, v.at)
		if m.anchored && jump > 0 {
			m.unwitnessed = &ownJump{ended: ended, size: jump, since: m.since}
		}
		m.periods = withPeriod(m.periods, ended)
		m.since = v.at
	case m.anchored:
		m.since = v.at
	default: // the node has started with a wrong clock, and the cluster's time has not jumped
		m.periods = slices.Clone(m.periods)
		for i, p := range m.periods {
			m.periods[i].origin = p.origin.Add(jump)
		}
	}
}

// ownJump is a forward jump of this node's estimate. A suspension of the machine causes one too, because it stops
// the monotonic clock.
type ownJump struct {
	ended period
	size  time.Duration
	since time.Duration // the value of Monitor.since before the jump
}

// checkJump forgets this node's latest jump if most other nodes have the new time, and know of no such jump. The
// time has then really passed, while this node was suspended. The caller holds m.mu.
func (m *Monitor) checkJump(v *verdict) {
	jump := m.unwitnessed
	if jump == nil {
		return
	}
	var steady []*peer
	for name := range v.Peers {
		switch p := m.peers[name]; {
		case slices.ContainsFunc(p.periods, jump.ended.same):
			m.unwitnessed = nil
			return
		case p.listed && p.confirmed && !p.stepped && p.shows(v.estimate()):
			steady = append(steady, p)
		}
	}
	if len(steady) < witnesses || 2*len(steady) <= len(m.peers) {
		return
	}
	var kept []period
	for _, p := range m.periods {
		if p.same(jump.ended) {
			continue
		}
		// Origins count from the monotonic clock, so those from before the suspension lack its duration.
		if !slices.ContainsFunc(steady, func(other *peer) bool { return slices.ContainsFunc(other.periods, p.same) }) {
			p.origin = p.origin.Add(jump.size)
		}
		kept = withPeriod(kept, p)
	}
	m.periods, m.unwitnessed, m.since = kept, nil, 0
	if jump.since != 0 {
		m.since = jump.since - jump.size
	}
}

// period returns the current period, as if it ended at the given time. The caller holds m.mu.
func (m *Monitor) period(v *verdict, end time.Duration) period {
	p := period{origin: v.estimate(), to: v.estimate().Add(end)}
	// If the cluster shared the time with which the node began, earlier delays were measured by that time too.
	if shared := m.anchored || len(m.peers) == 0; m.since != 0 || !shared {
		p.from = p.origin.Add(m.since - MaxOffset)
	}
	return p
}

// adopt takes over the jumps that other nodes report, which this node may have missed. The caller holds m.mu.
func (m *Monitor) adopt(reported []period) {
	for _, p := range reported {
		if m.anchored && m.reporters(p) >= min(witnesses, len(m.peers)) {
			m.periods = withPeriod(m.periods, p)
		}
	}
}

func (m *Monitor) reporters(p period) (n int) {
	for _, other := range m.peers {
		if slices.ContainsFunc(other.periods, p.same) {
			n++
		}
	}
	return n
}

// withPeriod returns a copy of a list that includes a period. It drops the oldest if there are too many.
func withPeriod(list []period, p period) []period {
	list = slices.Clone(list)
	if at := slices.IndexFunc(list, p.same); at >= 0 {
		list[at].from = slices.MinFunc([]time.Time{list[at].from, p.from}, time.Time.Compare)
		list[at].to = slices.MaxFunc([]time.Time{list[at].to, p.to}, time.Time.Compare)
		return list
	}
	list = append(list, p)
	slices.SortStableFunc(list, func(a, b period) int { return cmp.Compare(a.to.Sub(a.origin), b.to.Sub(b.origin)) })
	return list[max(0, len(list)-maxPeriods):]
}

// appendPeriods encodes periods. An origin means nothing in another process, so each is encoded as its distance
// from the origin of a clock that the reader can see too.
func appendPeriods(b []byte, periods []period, clock time.Time) []byte {
	for _, p := range periods {
		b = appendMicros(b, p.from.UnixMicro(), p.to.UnixMicro(), clock.Sub(p.origin).Microseconds())
	}
	return b
}

func readPeriods(b []byte, clock time.Time) (periods []period) {
	for ; len(b) >= periodSize && len(periods) < maxPeriods; b = b[periodSize:] {
		origin := clock.Add(-time.Duration(micros(b[16:])) * time.Microsecond)
		periods = append(periods, period{origin, time.UnixMicro(micros(b)), time.UnixMicro(micros(b[8:]))})
	}
	return periods
}

func appendMicros(b []byte, values ...int64) []byte {
	for _, value := range values {
		b = binary.BigEndian.AppendUint64(b, uint64(value))
	}
	return b
}

func micros(b []byte) int64 { return int64(binary.BigEndian.Uint64(b)) }

// Keep stores the jumps of the cluster's time in a file until the context ends, for [Monitor.Load]. It creates
// the file at the first jump.
func (m *Monitor) Keep(ctx context.Context, path string) {
	var saved memory
	for failing, last := false, false; !last; {
		last = !syncutil.Sleep(ctx, saveEvery)
		now := m.memory()
		unchanged := slices.Equal(now.periods, saved.periods) && now.believed.Sub(saved.believed).Abs() <= MaxOffset
		if len(now.periods)+len(saved.periods) == 0 || unchanged && !last {
			continue
		}
		header := appendMicros(nil, now.believed.Add(now.at).UnixMicro(), now.estimate.Add(now.at).UnixMicro())
		err := system.WriteFileSynced(path, appendPeriods(header, now.periods, now.believed), 0o600)
		if err == nil {
			saved = now
		} else if !failing {
			m.log.Error("cannot store the clock's jumps: after a restart, timers can fire early", slog.Any("error", err))
		}
		failing = err != nil
	}
}

// memory is what the next process must know.
type memory struct {
	periods []period
	// believed is the origin of the time that the next process will believe. It differs from the estimate during a
	// forward jump that is not accepted yet, because that process cannot notice the jump.
	believed, estimate time.Time
	at                 time.Duration
}

func (m *Monitor) memory() memory {
	m.current()
	m.mu.Lock()
	defer m.mu.Unlock()
	v := m.verdict.Load()
	if v.stepped && v.excess > 0 && !v.backed && !v.unsure {
		return memory{withPeriod(v.periods, m.period(v, m.lastStep+m.stepHold)), v.origin, v.estimate(), v.at}
	}
	return memory{v.periods, v.estimate(), v.estimate(), v.at}
}

// Load reads the jumps that [Monitor.Keep] has stored in an earlier process. Call it before any other node has
// joined.
func (m *Monitor) Load(path string) error {
	b, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist) || m.stepHold < 0:
		return nil
	case err != nil:
		return err
	case len(b)%periodSize != headerSize:
		return fmt.Errorf("%s is damaged: delete it", path)
	}
	believed, estimated := time.UnixMicro(micros(b)), time.UnixMicro(micros(b[8:]))
	m.update(func() {
		origin, at := m.read()
		clock, now := origin, origin.Add(at)
		if now.Add(MaxOffset).Before(believed) { // the clock was set back while the node was stopped
			clock = origin.Add(believed.Sub(slices.MinFunc([]time.Time{now, estimated}, time.Time.Compare)))
		} else {
			m.anchored = !believed.Equal(estimated)
		}
		m.periods = readPeriods(b[headerSize:], clock)
		for i, p := range m.periods {
			m.periods[i].to = slices.MinFunc([]time.Time{p.to, p.origin.Add(at)}, time.Time.Compare)
		}
	})
	return nil
}
