package relay

import (
	"slices"
	"time"

	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
)

// The lanes that queue for a sink can keep its room for hours. So each sink also has a reserve, for the lanes that must
// not wait behind them. A review of the stored outbox finds those that had been set aside.

const (
	// Each ground has a reserve of 1/reserveDivisor of the shard's limit, and of at least minReserve lanes.
	reserveDivisor = 16
	minReserve     = 16
	// After a review, the next one waits for reviewRest times as long as it has read, and at least for reviewInterval.
	reviewRest     = 10
	reviewInterval = time.Second
)

// ground says why a lane may use the reserve.
type ground int

const (
	noGround    ground = iota
	endsCall           // its call is withdrawn, or past its deadline
	otherTenant        // its tenant has few lanes in memory
	runsCall           // its function waits for a takeover; the workers limit the number of those
	grounds
)

// reserve is the state of one sink's reserve. Backlog.mu guards it.
type reserve struct {
	used    [grounds]int64
	tenants map[string]int64 // the number of each tenant's lanes in memory
	onDisk  map[string]bool  // the tenants that have had a lane set aside since the latest review
	running map[LaneName]bool

	// firstEnd is the earliest time at which a call on disk can end without an attempt, or zero.
	firstEnd time.Time
	// refill is set if a tenant with lanes on disk may use the reserve.
	refill    bool
	reviewing bool
}

func newReserve() *reserve {
	return &reserve{tenants: map[string]int64{}, onDisk: map[string]bool{}, running: map[LaneName]bool{}}
}

// lanes returns the number of lanes in a reserve, which may be nil.
func (r *reserve) lanes() int64 {
	if r == nil {
		return 0
	}
	return r.used[endsCall] + r.used[otherTenant] + r.used[runsCall]
}

func (r *reserve) noteEnd(at time.Time) {
	if !at.IsZero() && (r.firstEnd.IsZero() || at.Before(r.firstEnd)) {
		r.firstEnd = at
	}
}

func hasPassed(t time.Time) bool { return !t.IsZero() && time.Until(t) <= 0 }

// freeReserve returns how many more lanes to d may enter on a ground. The caller holds mu.
func (b *Backlog) freeReserve(d *destination, g ground) int64 {
	return max(minReserve, b.limit()/reserveDivisor/d.laneBytes) - d.reserve.used[g]
}

// hasFewLanes reports whether a tenant may use d's reserve. Each one leaves as much as it takes. The caller holds mu.
func (b *Backlog) hasFewLanes(d *destination, tenant string) bool {
	held := d.reserve.tenants[tenant]
	return 2*held < d.sending+d.retrying && held < b.freeReserve(d, otherTenant)
}

// countTenant adds n to the counts of d's reserve that include a lane. The caller holds mu.
func (b *Backlog) countTenant(d *destination, l *Lane, n int64) {
	r, tenant := d.reserve, l.to.Tenant
	if r == nil {
		return
	}
	r.used[l.ground] += n
	r.tenants[tenant] += n
	if r.tenants[tenant] == 0 {
		delete(r.tenants, tenant)
	}
	if n < 0 && len(r.onDisk) > 0 && (l.ground == otherTenant || b.hasFewLanes(d, tenant)) {
		r.refill = true
	}
}

// endOf returns when a lane's next call ends without an attempt, or zero if it does not. After an error, the lane's next
// delivery decides.
func (b *Backlog) endOf(lane LaneName) time.Time {
	stored, err := b.Store.Lane(lane.Source, lane.Destination)
	if err != nil {
		return time.Time{}
	}
	events, err := b.Store.Rows(lane.Source, lane.Destination, stored.GetConfirmed()+1, 1, 0)
	switch {
	case err != nil || len(events) == 0 || markWithdrawn(b.Store, lane.Source, events) != nil:
	case events[0].GetRequest().GetWithdrawal() != recordv1.Request_WANTED, events[0].GetDirect().GetAnswer() != nil:
		return time.Now()
	case events[0].GetDeadline() != 0:
		return time.Now().Add(time.Unix(0, events[0].GetDeadline()).Sub(b.cfg.Clock()))
	}
	return time.Time{}
}

// enterReserve is like enter, for a lane to which that has refused room.
func (b *Backlog) enterReserve(source model.Ref, l *Lane) bool {
	if b.cfg.Registry.Kind(l.to.Kind) != nil {
		return false
	}
	lane := LaneName{source, l.to}
	end := b.endOf(lane)
	b.mu.Lock()
	defer b.mu.Unlock()
	d := b.destination(l.to.Kind)
	switch r := d.reserve; {
	case r == nil:
		return false
	case r.running[lane]:
		l.ground = runsCall
	case hasPassed(end) && b.freeReserve(d, endsCall) > 0:
		l.ground = endsCall
	case b.hasFewLanes(d, l.to.Tenant):
		l.ground = otherTenant
	default:
		r.onDisk[l.to.Tenant] = true
		r.noteEnd(end)
		return false
	}
	b.count(d, source, l)
	return true
}

// watchDeadline has a review resume a lane that is set aside after a failure, in case its alarm finds no room.
func (b *Backlog) watchDeadline(lane LaneName) {
	end := b.endOf(lane)
	b.mu.Lock()
	defer b.mu.Unlock()
	if r := b.destination(lane.Destination.Kind).reserve; r != nil && !hasPassed(end) {
		r.noteEnd(end)
	}
}

// ResumeRunning resumes a lane whose function waits in a worker for its takeover, if it may have been set aside.
func (b *Backlog) ResumeRunning(lane LaneName) {
	b.mu.Lock()
	d := b.destinations[lane.Destination.Kind]
	waits := d != nil && d.draining && d.reserve != nil
	if waits {
		d.reserve.running[lane] = true
	}
	b.mu.Unlock()
	if waits {
		b.Resume(Page{Lanes: []LaneName{lane}})
	}
}

// reviewWhileDraining reviews the lanes to a sink whenever that is due, until none is on disk.
func (b *Backlog) reviewWhileDraining(d *destination) {
	for rest := reviewInterval; b.sleep(rest, nil); {
		b.mu.Lock()
		r := d.reserve
		clear(r.running) // the workers name them again
		draining := d.draining
		ends := hasPassed(r.firstEnd)
		due := ends || r.refill
		r.reviewing = draining
		r.refill = false
		if due || !draining {
			clear(r.onDisk)
		}
		if ends {
			r.firstEnd = time.Time{}
		}
		b.mu.Unlock()
		if !draining {
			return
		}
		rest = reviewInterval
		if due {
			rest = max(rest, reviewRest*b.review(d, ends))
		}
	}
}

// review resumes the lanes to d that may use its reserve, and returns for how long it has read. It reads their events
// only if ends is set.
func (b *Backlog) review(d *destination, ends bool) (took time.Duration) {
	offered := map[string]int64{}
	for from, done := "", false; !done && b.ctx.Err() == nil; {
		began := time.Now()
		lanes, next, ok := b.read(d.kind, from, minReserve)
		if !ok {
			continue
		}
		lanes = slices.DeleteFunc(lanes, func(lane LaneName) bool {
			var end time.Time
			if ends {
				end = b.endOf(lane)
			}
			return !b.offersReserve(d, lane.Source.Tenant, end, offered)
		})
		took += time.Since(began)
		if len(lanes) > 0 {
			b.Resume(Page{Lanes: lanes})
			b.sleep(alarmInterval*time.Duration(len(lanes))/minReserve, nil)
		}
		from, done = next, next == ""
	}
	return took
}

// offersReserve reports whether a review resumes a lane. offered counts the lanes that it has resumed for their tenants.
func (b *Backlog) offersReserve(d *destination, tenant string, end time.Time, offered map[string]int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := d.reserve
	switch {
	case hasPassed(end) && b.freeReserve(d, endsCall) > 0:
		return true
	case b.hasFewLanes(d, tenant) && offered[tenant] < r.tenants[tenant]+b.freeReserve(d, otherTenant): // some are in memory
		offered[tenant]++
		return true
	}
	r.onDisk[tenant] = true
	r.noteEnd(end)
	return false
}
