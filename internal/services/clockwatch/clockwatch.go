// Package clockwatch decides whether a node can trust its wall clock. A node that cannot trust it fires no
// timers and removes nothing by age.
//
// The decision rests on two comparisons. The wall clock is compared with the node's monotonic clock, which
// reveals a step (a sudden jump) at once, even on a single node. It is also compared with the wall clocks of
// the other nodes, which send a clock reading when they answer a gossip probe. A node that sends no
// reading is left out of the comparison.
package clockwatch

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// MaxOffset is the tolerance for clock errors: the largest accepted jump of the local clock, and the largest
	// accepted difference between two nodes' clocks. It is generous, because stopping timers does more harm than firing
	// them slightly early.
	MaxOffset = 2 * time.Second
	// DefaultStepHold is how long a clock must run steadily after a jump (a step) before it is trusted again.
	// It is trusted earlier if a majority of the nodes' clocks agree with it.
	DefaultStepHold = time.Minute

	// firstProbeWait is how long the monitor waits for a new member's first clock reading. The wait is
	// limited because a firewall may block the probes.
	firstProbeWait = 10 * time.Second
	// readingTTL is how long another node's clock reading stays valid. It is long because gossip probes only
	// one member per second.
	readingTTL = 5 * time.Minute
	// maxAwaited limits how many members count against the local clock while they have yet to answer a probe.
	// Such members are assumed to disagree with it. Without a limit, a node of a large cluster would have to
	// wait for many probes after each start before it could trust its clock.
	maxAwaited = 2
	// cacheFor is how long the monitor caches its verdict on whether the clock can be trusted. If the clock
	// jumps by more than this duration, the clock is evaluated again at once.
	cacheFor = 100 * time.Millisecond
)

// Monitor watches the wall clock of one node. It is safe for concurrent use.
//
// It represents each clock by its origin: the clock's reading, minus the monotonic time since the monitor was
// created. An origin stays constant until its clock steps (jumps), so readings that were taken at different
// times can be compared.
type Monitor struct {
	clock    func() time.Time
	created  time.Time
	stepHold time.Duration
	log      *slog.Logger
	verdict  atomic.Pointer[verdict]

	mu    sync.Mutex
	peers map[string]*peer
	// accepted is the last trusted origin of the local clock. An origin is the wall time minus the monotonic
	// time (see [Monitor]). After a jump of the clock, accepted is not updated until the monitor trusts the
	// new time.
	accepted time.Time
	// confirmed is true if a majority of the nodes' clocks has agreed with the local clock. It is reset if a
	// majority disagrees, or if the monitor accepts a jump of the clock that no majority has confirmed.
	confirmed bool
	lastStep  time.Duration // since created
	// leftTrusted is true if the clock's latest jumps began at a time that a majority had confirmed.
	leftTrusted bool
	// since is when [Monitor.ClusterTime] last jumped, counted from created.
	since time.Duration
	// periods holds the periods that have ended. Verdicts share it, so it is replaced instead of changed.
	periods []period
	// anchored is true once the estimate is known to have been the cluster's time.
	anchored bool
	// unwitnessed is the latest jump of the estimate, until other nodes have confirmed or denied it.
	unwitnessed *ownJump
}

// peer is what the monitor knows about the clock of a live member.
type peer struct {
	// updated is when the member joined or last answered, counted from Monitor.created.
	updated  time.Duration
	answered bool
	// origin is the member's wall time minus the local monotonic time (see [Monitor]). It is zero unless the
	// member has sent a clock reading.
	origin      time.Time
	uncertainty time.Duration
	// stepped is true if the member's clock has jumped recently. Such a clock is left out of the comparison.
	// Otherwise, if a faulty time server made several clocks jump together, they would confirm each other.
	stepped bool
	// confirmed is true if a majority has agreed with the member's clock.
	confirmed bool
	periods   []period // those that the member knows to have ended
	// listed is true if the answer was usable for periods, so that the absence of one has a meaning.
	listed bool
}

// Status describes the local clock.
type Status struct {
	// Problem says why the clock is considered wrong. It is empty if the clock is considered correct.
	Problem string
	// Offset is how far the local clock is ahead of the other nodes' clocks. It is the median, by absolute
	// size, of the local clock's differences from every node's clock. The local node counts too, with a
	// difference of 0.
	Offset time.Duration
	// Peers has, for each member that reports its clock, how far that clock is ahead of the local one.
	Peers map[string]time.Duration
	// Incidents counts how often the clock has become wrong since the node started.
	Incidents uint64
}

// verdict says whether the local clock could be trusted at one moment. It is immutable.
type verdict struct {
	Status
	origin  time.Time
	at      time.Duration
	stepped bool
	// excess is the estimated amount by which the local clock is ahead of the true time. It is 0 unless there
	// is a problem.
	excess time.Duration
	// unverified is true if no majority has confirmed the local clock, and some members have yet to answer
	// their first probe, or report that their clocks have just jumped to the local time.
	unverified bool
	// unsure is true if the node has no basis for its estimate of the time.
	unsure bool
	// backed is true if the clock is wrong, but a confirmed clock of another node agrees with the estimate.
	backed    bool
	confirmed bool     // see Monitor.confirmed
	periods   []period // those that have ended
}

// estimate returns the origin of the best estimate of the true time.
func (v *verdict) estimate() time.Time { return v.origin.Add(-v.excess) }

// New returns a monitor for the given wall clock. A stepHold of 0 means [DefaultStepHold]. If stepHold is
// negative, the monitor always trusts the clock, and sends no readings to other nodes.
func New(clock func() time.Time, stepHold time.Duration, log *slog.Logger) *Monitor {
	m := &Monitor{
		clock: clock, created: time.Now(), stepHold: cmp.Or(stepHold, DefaultStepHold), log: log, peers: map[string]*peer{},
	}
	m.accepted, _ = m.read()
	m.verdict.Store(&verdict{origin: m.accepted})
	return m
}

// Untrusted reports whether the node must avoid acting on its wall clock. That is the case if the clock has
// stepped (jumped), is far from most nodes' clocks, or has not been compared with them yet. The call usually
// takes no lock.
//
// Read the time first, and call Untrusted afterwards. In the opposite order, a step between the two calls
// would go unnoticed.
func (m *Monitor) Untrusted() bool {
	v, _ := m.current()
	return v.Problem != "" || v.unverified
}

// Status returns the current state of the clock. The caller must not modify its map.
func (m *Monitor) Status() Status {
	v, _ := m.current()
	return v.Status
}

// ClusterTime returns the best estimate of the true time. That is normally the local clock. If the local clock
// is wrong, ClusterTime corrects it by the size of its jump, or by its offset from the other nodes' clocks.
func (m *Monitor) ClusterTime() time.Time {
	v, wall := m.current()
	return wall.Add(-v.excess)
}

// TrustedTime returns the time, or the reason why the node does not trust its clock.
func (m *Monitor) TrustedTime() (time.Time, error) {
	v, wall := m.current()
	if v.Problem != "" || v.unverified {
		return time.Time{}, errors.New(cmp.Or(v.Problem, "its clock has not been compared with those of the other nodes yet"))
	}
	return wall, nil
}

// SigningTime returns the time for a signature that another system checks against its own clock. That is the
// machine's time, unless other nodes confirm that it is wrong. After a jump that none of them can judge, such as
// a suspension or a correction, the machine is more often right than the estimate.
func (m *Monitor) SigningTime() time.Time {
	v, _ := m.current()
	if v.backed {
		return m.ClusterTime()
	}
	return time.Now()
}

// Unsure reports whether [Monitor.ClusterTime] is only a guess, because the node has not compared its clock
// yet, or disagrees with others that no majority has confirmed either.
func (m *Monitor) Unsure() bool {
	v, _ := m.current()
	return v.unsure
}

// Unconfirmed is like [Monitor.Unsure], but is also true after a jump that no other node can judge. Such a
// jump may be a fault, a correction, or the time for which the machine was suspended.
func (m *Monitor) Unconfirmed() bool {
	v, _ := m.current()
	return v.unsure || v.Problem != "" && !v.backed
}

// Joined records that a member has become alive, so that the monitor waits for its first clock reading.
func (m *Monitor) Joined(name string) {
	m.update(func() { m.peers[name] = &peer{updated: time.Since(m.created)} })
}

// Left forgets the clock of a member that has stopped or failed.
func (m *Monitor) Left(name string) {
	m.update(func() { delete(m.peers, name) })
}

// readingSize is the size of an encoded clock reading. It holds the time in Unix microseconds, a byte that is 1
// if the clock has stepped recently, a byte that is 1 if a majority has confirmed the clock, and a byte with the
// number of periods that follow. A later version may append more.
const readingSize = 11

// Reading encodes the local clock for the answer to a probe.
func (m *Monitor) Reading() []byte {
	if m.stepHold < 0 {
		return nil
	}
	v, wall := m.current()
	reading := binary.BigEndian.AppendUint64(nil, uint64(wall.UnixMicro()))
	reading = append(reading, flag(v.stepped), flag(v.confirmed), byte(len(v.periods)))
	return appendPeriods(reading, v.periods, v.origin)
}

func flag(set bool) byte {
	if set {
		return 1
	}
	return 0
}

// Probed records a member's answer to a gossip probe. Call it as soon as the answer arrives, with the probe's
// round-trip time. The reading is empty if the member does not report its clock.
func (m *Monitor) Probed(name string, roundTrip time.Duration, reading []byte) {
	p := &peer{updated: time.Since(m.created), answered: true, uncertainty: roundTrip / 2}
	if len(reading) >= readingSize {
		p.origin = time.UnixMicro(int64(binary.BigEndian.Uint64(reading))).Add(p.uncertainty - p.updated)
		p.stepped, p.confirmed = reading[8] != 0, reading[9] != 0
	}
	// A slow answer says too little about the member's clock to place its periods.
	if at := readingSize; len(reading) >= at && p.uncertainty < MaxOffset/4 {
		p.listed = true
		p.periods = readPeriods(reading[at:min(len(reading), at+int(reading[at-1])*periodSize)], p.origin)
	}
	m.update(func() {
		m.peers[name] = p
		m.adopt(p.periods)
	})
}

// read returns the local clock's origin (wall time minus monotonic time, see [Monitor]), and the time since
// the monitor was created. It tries again if the goroutine was suspended between reading the two clocks,
// because that delay would look like a jump of the wall clock.
func (m *Monitor) read() (origin time.Time, now time.Duration) {
	for range 3 {
		before := time.Since(m.created)
		wall := m.clock().Round(0)
		now = time.Since(m.created)
		origin = wall.Add(-now)
		if now-before < cacheFor {
			break
		}
	}
	return origin, now
}

// current returns the wall time, and a verdict on whether that time can be trusted. It does not use the cached
// verdict if the clock has jumped since that verdict was made.
func (m *Monitor) current() (*verdict, time.Time) {
	wall, now := m.clock(), time.Since(m.created)
	v := m.verdict.Load()
	if now-v.at < cacheFor && (wall.Round(0).Sub(v.origin)-now).Abs() < cacheFor {
		return v, wall
	}
	v = m.update(func() {})
	return v, v.origin.Add(v.at)
}

// update applies a change under the lock, evaluates the clock, and logs if it has become wrong or right.
func (m *Monitor) update(change func()) *verdict {
	m.mu.Lock()
	change()
	before := m.verdict.Load()
	v := m.evaluate(before)
	m.noteJump(before, v)
	m.checkJump(v)
	m.anchored = m.anchored || m.confirmed || v.backed
	v.confirmed, v.periods = m.confirmed, m.periods
	level, message := slog.LevelInfo, ""
	switch {
	case v.Problem != "" && before.Problem == "":
		v.Incidents++
		level, message = slog.LevelError, "this node's clock is wrong: it fires no timers and removes nothing by age"
	case v.Problem == "" && before.Problem != "":
		message = "this node trusts its clock again"
	}
	m.verdict.Store(v)
	m.mu.Unlock()
	if message != "" {
		m.log.LogAttrs(context.Background(), level, message, slog.String("reason", cmp.Or(v.Problem, before.Problem)))
	}
	return v
}

// evaluate decides whether the local clock is correct. The caller holds m.mu.
func (m *Monitor) evaluate(before *verdict) *verdict {
	origin, now := m.read()
	v := &verdict{Incidents: before.Incidents, origin: origin, at: now}
	if m.stepHold < 0 {
		return v
	}
	if origin.Sub(before.origin).Abs() > MaxOffset {
		m.lastStep = now
		if !before.stepped {
			m.leftTrusted = before.Problem == "" && m.confirmed
		}
	}
	agree, disagree, awaited := m.poll(v)
	step := origin.Sub(m.accepted)
	votes := agree
	if step.Abs() > MaxOffset && m.leftTrusted {
		votes-- // otherwise one node that has started since a jump of all clocks would confirm it
	}
	switch {
	case votes > 1 && votes > disagree+min(awaited, maxAwaited):
		m.confirmed = true
	case step.Abs() > MaxOffset && now-m.lastStep < m.stepHold:
		v.stepped, v.excess = true, step
		// If the local clock was already wrong before it jumped, estimate its error from how far it is from
		// the other nodes' clocks, and not from the size of the jump.
		if !m.confirmed && (agree < disagree || agree == disagree && !m.leftTrusted) {
			v.excess = v.Offset
		}
		v.backed = m.backs(v)
		// A clock can jump before the node knows of any member. Its earlier time is then no basis either.
		v.unsure = (before.unsure || !m.anchored && len(m.peers) > 0) && !v.backed
		v.Problem = fmt.Sprintf("its clock has jumped %s, and is not trusted until it has run steadily for %v",
			describe(step, "forward", "back"), m.stepHold)
		return v
	case step.Abs() > MaxOffset || agree < disagree:
		m.confirmed = false
	}
	m.accepted = origin
	// The clock is wrong if at least as many clocks disagree with it as agree. As an exception, a clock that a
	// majority has confirmed earlier stays trusted in a tie, which can occur when only two of three nodes are
	// up.
	if !m.confirmed && agree <= disagree {
		v.excess = v.Offset
		v.backed = m.backs(v)
		v.Problem = fmt.Sprintf("its clock is %s the other nodes, and the limit is %v", describe(v.Offset, "ahead of", "behind"), MaxOffset)
	}
	missedJump := m.lastStep == 0 && m.anyPeer(v, func(p *peer) bool { return p.stepped && p.shows(origin) })
	v.unverified = !m.confirmed && (awaited > 0 || missedJump)
	v.unsure = !v.backed && (v.unverified || v.Problem != "")
	return v
}

// backs reports whether another node's confirmed clock agrees with the estimate of the time.
func (m *Monitor) backs(v *verdict) bool {
	return m.anyPeer(v, func(p *peer) bool { return p.confirmed && !p.stepped && p.shows(v.estimate()) })
}

// anyPeer reports whether a member with a valid reading meets a condition. The caller holds m.mu.
func (m *Monitor) anyPeer(v *verdict, meets func(*peer) bool) bool {
	for name := range v.Peers {
		if meets(m.peers[name]) {
			return true
		}
	}
	return false
}

// shows reports whether the member's clock agrees with a clock that has the given origin.
func (p *peer) shows(origin time.Time) bool {
	return p.origin.Sub(origin).Abs()-p.uncertainty <= MaxOffset
}

// poll counts the nodes' clocks that agree with the local clock (which counts as one of them), those that
// disagree, and those whose first reading is still awaited. It also stores in v how far the other clocks are
// from the local one.
func (m *Monitor) poll(v *verdict) (agree, disagree, awaited int) {
	agree, v.Peers = 1, map[string]time.Duration{}
	for name, p := range m.peers {
		if !p.answered && v.at-p.updated < firstProbeWait {
			awaited++
		}
		if p.origin.IsZero() || v.at-p.updated > readingTTL {
			continue
		}
		v.Peers[name] = p.origin.Sub(v.origin)
		switch {
		case p.stepped:
		case !p.shows(v.origin):
			disagree++
		default:
			agree++
		}
	}
	offsets := slices.AppendSeq([]time.Duration{0}, maps.Values(v.Peers))
	slices.SortFunc(offsets, func(a, b time.Duration) int { return cmp.Compare(a.Abs(), b.Abs()) })
	nearest := offsets[len(offsets)/2]
	v.Offset = nearest.Abs() // unlike negation, Abs cannot overflow
	if nearest > 0 {
		v.Offset = -nearest
	}
	return agree, disagree, awaited
}

func describe(offset time.Duration, positive, negative string) string {
	if offset < 0 {
		positive = negative
	}
	return offset.Abs().Round(100*time.Millisecond).String() + " " + positive
}
