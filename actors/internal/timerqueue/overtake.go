package timerqueue

import (
	"cmp"
	"slices"
	"time"

	"writ/base/model"
	"writ/base/record"
)

// Two passes overtake a long main pass, so that a backlog of timers delays only its owner. One fires the timers of sagas,
// replies and requests. The other fires those of everybody but the crowd that holds the main pass up.
// A third follows the main pass, and retries what was left behind.

// pollEvery is how often the first of them runs. The others run every second.
const pollEvery = 100 * time.Millisecond

// group is a tenant's kind, or all of a kind or of a tenant if the other field is empty.
type group struct{ tenant, kind string }

// groupsOf returns the groups of an entity, the smallest first.
func groupsOf(ref model.Ref) [3]group {
	return [3]group{{ref.Tenant, ref.Kind}, {kind: ref.Kind}, {tenant: ref.Tenant}}
}

func (g group) has(ref model.Ref) bool {
	return (g.tenant == "" || g.tenant == ref.Tenant) && (g.kind == "" || g.kind == ref.Kind)
}

// crowd is the owners of a backlog.
type crowd []group

func (c crowd) has(ref model.Ref) bool {
	return slices.ContainsFunc(c, func(g group) bool { return g.has(ref) })
}

// crowdOf returns the smallest group that has most of the given timers. If there is none, it returns all their kinds.
func crowdOf(timers []dueTimer) (kinds crowd) {
	for size := range 3 {
		counts := map[group]int{}
		for _, due := range timers {
			g := groupsOf(due.ref)[size]
			counts[g]++
			if 4*counts[g] > 3*len(timers) {
				return crowd{g}
			}
		}
	}
	for _, due := range timers {
		if !kinds.has(due.ref) {
			kinds = append(kinds, group{kind: due.ref.Kind})
		}
	}
	return kinds
}

// noteCrowd chooses another crowd if the present one has none of the timers in a page of the main pass. Each change
// makes the overtaking pass read the backlog's index again.
func (t *Queue) noteCrowd(timers []dueTimer) {
	if len(timers) > 0 && !slices.ContainsFunc(timers, func(due dueTimer) bool { return t.crowd.has(due.ref) }) {
		t.crowd = crowdOf(timers)
		t.crowdChanged = true
	}
}

func (t *Queue) planPoll() {
	if !t.polling {
		t.polling = true
		time.AfterFunc(pollEvery, func() { t.tell(&pollDue{inTerm{t.Leadership}}) })
	}
}

// overtake begins the overtaking passes if the main pass is long.
func (t *Queue) overtake() {
	t.polling = false
	if !t.main.running {
		return
	}
	t.planPoll()
	if time.Since(t.main.began) < pollEvery || t.cfg.TimersHeld() != "" {
		return
	}
	if t.urgent == nil {
		t.urgent = &pass{wants: byRole(record.TimerRole.Urgent)}
	}
	if !t.urgent.running {
		t.begin(t.urgent)
	}
	if time.Since(t.main.began) >= slowTimers && (t.others == nil || time.Since(t.others.began) >= slowTimers) {
		t.overtakeCrowd()
	}
	retrying := t.retry != nil && t.retry.running
	if t.leftBehind && !retrying && time.Since(cmp.Or(t.retry, t.main).began) >= retryTimer {
		t.leftBehind = false
		t.retry = &pass{task: timersTask, wants: t.main.wants, through: new(t.main.position)}
		t.begin(t.retry)
	}
}

func (t *Queue) overtakeCrowd() {
	if crowd := t.crowd; t.others == nil || t.crowdChanged {
		wants := func(ref model.Ref, role record.TimerRole) bool { return role.HoldsWork() && !crowd.has(ref) }
		t.others = &pass{task: timersTask, wants: wants}
		t.crowdChanged = false
	}
	if !t.others.running {
		t.begin(t.others)
	}
}
