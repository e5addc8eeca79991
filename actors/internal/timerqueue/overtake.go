package timerqueue

import (
	"time"

	"writ/actors/entity"
	"writ/actors/internal/admission"
)

// overtaking is a second position in a long pass. It runs ahead of the first, and fires the timers of everybody
// but the kind or tenant that holds the pass up, so that a backlog of timers delays only its owner.
type overtaking struct {
	crowd    group
	position string
	reading  bool
	more     bool // set if the last page was full
}

// group is a tenant's kind, or all of a kind or of a tenant if the other field is empty.
type group struct{ tenant, kind string }

// groupsOf returns the groups of an entity, the smallest first.
func groupsOf(ref entity.Ref) [3]group {
	return [3]group{{ref.Tenant, ref.Kind}, {kind: ref.Kind}, {tenant: ref.Tenant}}
}

func (g group) has(ref entity.Ref) bool {
	return (g.tenant == "" || g.tenant == ref.Tenant) && (g.kind == "" || g.kind == ref.Kind)
}

// crowd returns the smallest group that has most of the timers which the pass is waiting for. If there is none,
// it returns the zero group.
func (t *Queue) crowd() group {
	for size := range 3 {
		counts := map[group]int{}
		for id := range t.firing {
			if g := groupsOf(id.ref)[size]; !t.overtakers[id] {
				counts[g]++
				if 4*counts[g] > 3*(len(t.firing)-len(t.overtakers)) {
					return g
				}
			}
		}
	}
	return group{}
}

// overtake looks for other owners' timers behind those of a long pass. It runs at every tick.
func (t *Queue) overtake(now time.Time) {
	if !t.passing || now.Sub(t.began) < slowTimers || t.cfg.TimersHeld() != "" {
		return
	}
	crowd := t.crowd()
	if crowd == (group{}) {
		t.ahead = nil
		return
	}
	if t.ahead == nil || t.ahead.crowd != crowd {
		t.ahead = &overtaking{crowd: crowd, position: t.position}
	}
	t.ahead.more = true
	t.readAhead()
}

// readAhead reads the next page at the second position, unless too many of its timers are still firing.
func (t *Queue) readAhead() {
	if o := t.ahead; o != nil && o.more && !o.reading && len(t.overtakers) <= t.pageSize()/2 {
		o.reading = true
		t.readPage(max(o.position, t.position), o)
	}
}

// aheadRead fires a page from the second position. If the read has failed, the pass finds those timers later.
func (t *Queue) aheadRead(p *timerRead, route func(*admission.Call)) {
	o := p.ahead
	o.reading, o.more = false, len(p.due) == p.limit
	if o != t.ahead || p.err != nil {
		return
	}
	o.position = max(o.position, p.position)
	for _, due := range p.due {
		if !o.crowd.has(due.ref) && t.fire(due, route) {
			t.overtakers[due.timerID] = true
		}
	}
	t.readAhead()
}
