package relay

import (
	"context"
	"log/slog"
	"maps"
	"math"
	"sync"
	"time"

	"writ/actors/internal/actorsystem"
	"writ/actors/internal/config"
	"writ/base/fair"
	"writ/base/model"
)

const (
	// laneBytes is the approximate heap size of a busy lane, with its relay and activation. A lane to a sink
	// also keeps a ledger and a call in memory.
	laneBytes     = 4 << 10
	sinkLaneBytes = 16 << 10
	// minBacklogBytes is the memory that the lanes of a shard may use even if the budget is exhausted.
	minBacklogBytes = 1 << 20
	// maxRetrying is the number of failing lanes to one destination that retry on their own timers.
	maxRetrying = 128
	// headroom is the number of lanes by which those from disk may exceed their destination's share, so that
	// a stream of new lanes cannot starve them.
	headroom = 16
	// maxPage limits the lanes that are resumed at once. It is maxProbe while their destination fails.
	maxPage  = 1024
	maxProbe = 128
)

// LaneName identifies a lane.
type LaneName struct{ Source, Destination model.Ref }

// Page is a list of lanes that have events in the stored outbox, ordered by emitter.
type Page struct {
	Lanes []LaneName
	// Inherited is set if a new leader's first scan has found the lanes. That scan runs beside the term's first
	// commands, so it can also find lanes that are being sent already.
	Inherited bool
}

// Backlog limits the memory of one shard's lanes during one term. A lane for which there is no room is set aside: its
// relay forgets it, and its events wait in the stored outbox. The Backlog reads the outbox in pages and resumes those
// lanes, with one backoff for each destination. A destination is a kind or a sink.
//
// The invariant is that every active lane with events is busy in a relay, or will be found by a pass over the
// outbox, or has an alarm, or belongs to an activation that has failed and will be restarted.
//
// A Backlog is safe for concurrent use.
type Backlog struct {
	Outbox
	cfg    *config.Config
	system *actorsystem.System
	ctx    context.Context //nolint:containedctx // ends the passes with the term
	cancel context.CancelFunc

	mu           sync.Mutex
	used         int64 // the bytes of all lanes in memory
	retrying     int64 // the part of them that belongs to failing lanes
	alarmBytes   int64
	destinations map[string]*destination
}

// Outbox describes the shard whose lanes a Backlog manages.
type Outbox struct {
	Shard uint32
	Store config.Store
	// Limit returns the memory that the shard's lanes may use. If it is nil, no lane is set aside.
	Limit func() int64
	// Resume passes lanes to the relays of their emitters. It must not block.
	Resume func(Page)
}

// destination is the state of the lanes to one kind or sink. Backlog.mu guards it.
type destination struct {
	kind      string
	laneBytes int64
	// These count the lanes in memory: those that have not failed, and those that wait to retry.
	sending, retrying int64
	// resumed counts those among the former that have waited on disk.
	resumed int64
	alarms  alarms
	// progressAt is when a sink has last reported a healthy call of one of the lanes.
	progressAt time.Time
	// setAside is set if a lane was set aside since the latest pass over the outbox began.
	setAside bool
	draining bool // set while a goroutine makes such passes
	// These count, since the last page, the lanes that failed and were set aside, and those that were
	// delivered after they had waited.
	failed, delivered int
	delay             time.Duration // before the next page
	wake              chan struct{} // ends that delay
	shares            fair.Shares   // of the lanes in memory
	reserve           *reserve      // nil unless it is a sink
}

// StartBacklog returns the Backlog of a new term, and starts to look for the events that earlier leaders
// have not delivered. Stop it with Stop.
func StartBacklog(cfg *config.Config, system *actorsystem.System, leadership config.Leadership, outbox Outbox) *Backlog {
	b := &Backlog{Outbox: outbox, cfg: cfg, system: system, destinations: map[string]*destination{}}
	b.ctx, b.cancel = context.WithCancel(leadership.Context())
	system.Go(b.takeOver)
	return b
}

// Stop ends the passes over the outbox.
func (b *Backlog) Stop() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.cancel()
	for _, d := range b.destinations {
		b.scheduleAlarms(d)
	}
}

// PageSize returns the number of lanes that may be passed to relays at once.
func (b *Backlog) PageSize() int {
	if b.Limit == nil {
		return math.MaxInt
	}
	return maxPage
}

// takeOver reads the whole outbox once. It resumes one page of lanes, and sets the others aside.
func (b *Backlog) takeOver() {
	left := b.PageSize()
	for from := ""; b.ctx.Err() == nil; {
		lanes, next, ok := b.read("", from, maxPage)
		if !ok {
			continue
		}
		n := min(left, len(lanes))
		if n > 0 {
			b.Resume(Page{Lanes: lanes[:n], Inherited: true})
		}
		for _, lane := range lanes[n:] {
			b.SetAside(lane.Destination.Kind)
		}
		if next == "" {
			return
		}
		left, from = left-n, next
	}
}

// read returns one page of the waiting lanes to a kind, or to all kinds if that is "". If it fails, it waits
// before it returns, so that the caller can try again at once.
func (b *Backlog) read(kind, from string, limit int) (lanes []LaneName, next string, ok bool) {
	next, err := b.Store.ScanOutbox(kind, from, limit, func(source, destination model.Ref) {
		lanes = append(lanes, LaneName{source, destination})
	})
	if err != nil {
		b.cfg.LogReadError("cannot list the lanes that have undelivered events", err, slog.Uint64("shard", uint64(b.Shard)))
		b.sleep(b.cfg.TickInterval(), nil)
	}
	return lanes, next, err == nil
}

// SetAside makes a later pass over the outbox resume the waiting lanes to a kind.
func (b *Backlog) SetAside(kind string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	d := b.destination(kind)
	b.setAside(d)
	if d.reserve != nil { // nothing is known of these lanes
		d.reserve.noteEnd(time.Now())
	}
}

// HasSetAside reports whether lanes to a kind may be waiting on disk.
func (b *Backlog) HasSetAside(kind string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	d := b.destinations[kind]
	return d != nil && (d.draining || len(d.alarms.heap) > 0)
}

// noteProgress records that a sink has reported the call of a busy lane as running or queued.
func (b *Backlog) noteProgress(l *Lane) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if l.counted != nil && l.retry == nil {
		l.counted.progressAt = time.Now()
	}
}

// hasRoomBeside reports whether a quarter of the memory for a lane's destination is free. Lanes that wait for a missing
// worker leave it to the sink's other functions, and otherwise back off as if they had failed.
func (b *Backlog) hasRoomBeside(l *Lane) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	d := l.counted
	return d == nil || b.room(d, 0) > d.sending/3
}

// ExtendsQueue reports whether lanes to a sink wait on disk behind healthy calls, or have just left it.
func (b *Backlog) ExtendsQueue(sink string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	d := b.destinations[sink]
	return d != nil && (d.draining || d.resumed > 0) && time.Since(d.progressAt) < reportValid
}

// RoutesChanged ends the backoff of all destinations, because their shards may have new leaders.
func (b *Backlog) RoutesChanged() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, d := range b.destinations {
		d.delay = b.cfg.Retry.First
		select {
		case d.wake <- struct{}{}:
		default:
		}
	}
}

// Tidy forgets the destinations that have no lanes.
func (b *Backlog) Tidy() {
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.destinations, func(_ string, d *destination) bool {
		return d.sending+d.retrying == 0 && !d.draining && len(d.alarms.heap) == 0
	})
}

// destination returns the state of the lanes to a kind. The caller holds mu.
func (b *Backlog) destination(kind string) *destination {
	d := b.destinations[kind]
	if d == nil {
		d = &destination{kind: kind, laneBytes: laneBytes, delay: b.cfg.Retry.First, wake: make(chan struct{})}
		if b.cfg.Registry.Kind(kind) == nil {
			d.laneBytes = sinkLaneBytes
			d.reserve = newReserve()
		}
		b.destinations[kind] = d
	}
	return d
}

// setAside requests another pass for d. The caller holds mu.
func (b *Backlog) setAside(d *destination) {
	d.setAside = true
	if !d.draining && b.ctx.Err() == nil {
		d.draining = true
		b.system.Go(func() { b.drain(d) })
		if d.reserve != nil && !d.reserve.reviewing {
			d.reserve.reviewing = true
			b.system.Go(func() { b.reviewWhileDraining(d) })
		}
	}
}

func (b *Backlog) limit() int64 {
	if b.Limit == nil {
		return math.MaxInt64
	}
	return max(minBacklogBytes, b.Limit())
}

// room returns how many more lanes to d fit into memory, if they may exceed d's share by the given number. A
// destination may use as much as is free, so it never takes more than half of what the others leave. It can
// always send on one lane. The caller holds mu.
func (b *Backlog) room(d *destination, extra int64) int64 {
	room := (b.limit()-b.used-(d.sending+d.retrying)*d.laneBytes)/(2*d.laneBytes) + extra + d.reserve.lanes()
	return max(room, 1-d.sending, 0)
}

// roomToResume returns how many lanes to d may be resumed from disk now. While lanes to a sink fail, those from
// disk take at most half of the remaining room, so that a new lane is not set aside behind them. The caller holds mu.
func (b *Backlog) roomToResume(d *destination) int64 {
	if d.laneBytes != sinkLaneBytes || d.retrying == 0 {
		return b.room(d, headroom)
	}
	return max((b.room(d, 0)-d.resumed)/2, headroom/4-d.resumed, 0)
}

// enter counts a lane that becomes busy. If there is no room, it sets the lane aside and returns false. A
// lane that an operator changes always enters.
func (b *Backlog) enter(source model.Ref, l *Lane) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	d, extra := b.destination(l.to.Kind), int64(0)
	if l.resumed {
		extra = headroom
	}
	if (b.room(d, extra) == 0 || !b.withinShare(d, l.to, extra, 0)) && !l.awaited() {
		b.setAside(d)
		if d.laneBytes == sinkLaneBytes && d.retrying > 0 && !l.resumed {
			b.setAlarm(d, &alarm{lane: LaneName{source, l.to}, at: time.Now()})
		}
		return false
	}
	b.count(d, source, l)
	return true
}

// count adds a lane to those in memory. The caller holds mu.
func (b *Backlog) count(d *destination, source model.Ref, l *Lane) {
	b.clearAlarm(d, LaneName{source, l.to})
	if l.resumed {
		d.resumed++
	}
	l.counted = d
	d.sending++
	b.used += d.laneBytes
	b.addToShare(d, l)
	b.countTenant(d, l, 1)
}

// leave stops counting a lane.
func (b *Backlog) leave(l *Lane) {
	d := l.counted
	if d == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.endRetrying(l)
	b.endResumed(l)
	l.counted = nil
	d.sending--
	b.used -= d.laneBytes
	d.removeFromShare(l)
	b.countTenant(d, l, -1)
	l.ground = noGround
}

// endResumed stops counting a lane as one from disk. The caller holds mu.
func (b *Backlog) endResumed(l *Lane) {
	if l.resumed {
		l.resumed = false
		l.counted.resumed--
	}
}

// endRetrying counts a lane as one that has not failed. The caller holds mu.
func (b *Backlog) endRetrying(l *Lane) {
	if d := l.counted; l.retrying {
		l.retrying = false
		d.sending, d.retrying, b.retrying = d.sending+1, d.retrying-1, b.retrying-d.laneBytes
	}
}

// keepRetrying reports whether a lane that has failed may stay in memory to retry. If not, it sets the lane
// aside.
func (b *Backlog) keepRetrying(l *Lane) bool {
	if l.retrying || b.Limit == nil {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	d := l.counted
	if d.retrying >= maxRetrying || b.retrying >= b.limit()/4 {
		d.failed++
		b.setAside(d)
		if a := l.pause.alarm; a != nil {
			b.setAlarm(d, a)
		}
		return false
	}
	b.endResumed(l)
	l.retrying = true
	d.sending, d.retrying, b.retrying = d.sending-1, d.retrying+1, b.retrying+d.laneBytes
	return true
}

// backsOff reports whether most recent deliveries to a busy lane's destination have failed.
func (b *Backlog) backsOff(l *Lane) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return l.counted != nil && l.counted.delay > b.cfg.Retry.First
}

// delivered records that a lane's delivery has succeeded.
func (b *Backlog) delivered(l *Lane) {
	if l.counted == nil || !l.resumed && !l.retrying {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.endRetrying(l)
	b.endResumed(l)
	l.counted.delivered++
}

// drain makes passes over the outbox, and resumes the lanes to d, until none has been set aside during a pass.
func (b *Backlog) drain(d *destination) {
	for b.beginPass(d) {
		for from, done := "", false; !done; {
			if !b.backOff(d) {
				return
			}
			limit := b.planPage(d)
			if limit == 0 {
				continue
			}
			lanes, next, ok := b.read(d.kind, from, limit)
			if !ok {
				continue
			}
			lanes = b.withinShares(d, b.withoutPostponed(d, lanes))
			if len(lanes) > 0 {
				b.Resume(Page{Lanes: lanes})
			}
			from, done = next, next == ""
		}
	}
}

// beginPass reports whether another pass is needed. A lane that is set aside from now on requests the next
// one, because this pass may already have read past it.
func (b *Backlog) beginPass(d *destination) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	d.draining, d.setAside = d.setAside, false
	return d.draining
}

// backOff waits for d's delay. It returns false if the term has ended.
func (b *Backlog) backOff(d *destination) bool {
	b.mu.Lock()
	delay := d.delay
	b.mu.Unlock()
	return b.sleep(delay, d.wake)
}

// sleep waits for the given time or for a signal on wake. It returns false if the term has ended.
func (b *Backlog) sleep(delay time.Duration, wake <-chan struct{}) bool {
	timer := time.NewTimer(delay)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-wake:
	case <-b.ctx.Done():
	}
	return b.ctx.Err() == nil
}

// planPage returns the size of d's next page. It also sets the delay before the page after that, according
// to what has become of the lanes since the last one.
func (b *Backlog) planPage(d *destination) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	retry, size := b.cfg.Retry, min(b.roomToResume(d), maxPage)
	switch {
	case d.delivered > 0 && 4*d.delivered >= d.failed:
		d.delay = retry.First
	case d.failed > 0 || size == 0:
		d.delay, size = min(2*d.delay, retry.Most), min(size, maxProbe)
	default:
		d.delay = max(d.delay/2, retry.First)
	}
	d.failed, d.delivered = 0, 0
	return int(size)
}
