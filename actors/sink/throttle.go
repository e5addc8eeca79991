package sink

import (
	"maps"
	"sync"
	"time"

	"writ/connectors"
)

// After a receiver answers with HTTP 429, a node limits the rate of its own calls. Each accepted call raises
// the limit by rateStep, and each 429 lowers it by ratePenalty. The limit thus settles where about one call
// in twenty is refused.
const (
	rateStep    = 0.1
	ratePenalty = 2
	rateFloor   = 5
	// slowdownFor is how long the limit on the rate of calls stays in effect after the last HTTP 429.
	slowdownFor = 30 * time.Second
)

// throttle pauses or slows down a sink's calls when the receiver asks for that. It does so for each tenant
// separately, because receivers often limit one customer's account and not the others.
type throttle struct {
	mu      sync.Mutex
	tenants map[string]*tenantThrottle
	pruned  time.Time
}

type tenantThrottle struct {
	pausedUntil, slowUntil time.Time
	reason                 string
	rate                   float64 // calls per second until slowUntil
	schedule               schedule
	// The field "second" is the Unix time, in seconds, for which calls are being counted. The field
	// "accepted" counts the calls that the receiver accepted in that second, and "before" those in the
	// previous second.
	second           int64
	accepted, before float64
}

// admit decides whether an attempt to call the receiver may go ahead. If not, it returns how long the lane
// must wait, and why. If so, it may still remove events from the attempt and delay its start, to keep to the
// rate limit.
func (t *throttle) admit(turn *Turn) (wait time.Duration, reason string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	tenant := t.tenants[turn.tenant]
	if tenant == nil {
		return 0, ""
	}
	if wait := max(time.Until(tenant.pausedUntil), tenant.schedule.backlog()); wait > 0 {
		return wait, tenant.reason
	}
	if time.Now().Before(tenant.slowUntil) {
		turn.events = min(turn.events, burst(tenant.rate))
		turn.notBefore = tenant.schedule.reserve(turn.events, tenant.rate)
	}
	return 0, ""
}

// isActive reports whether a tenant's calls are paused or slowed down.
func (t *throttle) isActive(name string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	tenant, now := t.tenants[name], time.Now()
	return tenant != nil && (now.Before(tenant.pausedUntil) || now.Before(tenant.slowUntil))
}

// overtaken reports whether an admitted attempt must not be sent after all, because the receiver has asked
// for a pause or a lower rate since the attempt was admitted.
func (t *throttle) overtaken(turn *Turn) (reason string, overtaken bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	tenant, now := t.tenants[turn.tenant], time.Now()
	if tenant == nil {
		return "", false
	}
	return tenant.reason, now.Before(tenant.pausedUntil) || now.Before(tenant.slowUntil) && turn.notBefore.IsZero()
}

func (t *throttle) record(name string, r connectors.Result) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	tenant := t.tenant(name, now)
	if pause := min(r.RetryAfter, maxRetryAfter); pause > 0 && !r.LaneOnly && now.Add(pause).After(tenant.pausedUntil) {
		tenant.pausedUntil, tenant.reason = now.Add(pause), r.Reason
	}
	switch {
	case r.Throttled:
		if now.After(tenant.slowUntil) {
			tenant.rate = max(tenant.accepted, tenant.before)
		}
		tenant.rate = max(tenant.rate-ratePenalty, max(tenant.accepted, tenant.before)/2, rateFloor)
		tenant.slowUntil, tenant.reason = now.Add(max(time.Until(tenant.pausedUntil), 0)+slowdownFor), r.Reason
	case r.Outcome.Done() || r.Outcome == connectors.Refused:
		tenant.accepted++
		tenant.rate += rateStep
	}
}

// tenant returns the throttling state of the named tenant, with its per-second counts advanced to now. It
// also periodically removes the state of idle tenants.
func (t *throttle) tenant(name string, now time.Time) *tenantThrottle {
	if now.Sub(t.pruned) > slowdownFor {
		t.pruned = now
		maps.DeleteFunc(t.tenants, func(_ string, e *tenantThrottle) bool {
			return now.Unix() > e.second+1 && now.After(e.pausedUntil) && now.After(e.slowUntil)
		})
	}
	tenant := t.tenants[name]
	if tenant == nil {
		tenant = &tenantThrottle{}
		t.tenants[name] = tenant
	}
	if now.Unix() != tenant.second {
		if now.Unix() != tenant.second+1 {
			tenant.accepted = 0
		}
		tenant.second, tenant.accepted, tenant.before = now.Unix(), 0, tenant.accepted
	}
	return tenant
}
