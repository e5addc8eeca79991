package timerqueue

import (
	"cmp"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/record"
	recordv1 "writ/proto/writ/record/v1"
)

// maxTakenAlong is the number of an entity's timers among which an urgent one looks for earlier ones. More can be a
// backlog by themselves, so it overtakes them all.
const maxTakenAlong = 1024

// page is the next timers of a pass. A goroutine fills it, and sends it to the queue.
type page struct {
	inTerm
	search
	of    *pass
	limit int
	// long is set if the pass has run for slowTimers, and overtakes if it may skip earlier timers of an entity.
	long, overtakes bool
	// These come from the pass, and go back to it.
	backlog *backlog
	step    *step

	// clearUntil holds the time before which an entity has no further timer to take along.
	clearUntil map[model.Ref]int64

	// created is the number of a backlog's timers that count as steady load.
	created int

	due  []dueTimer
	more bool
	err  error
}

// read fills a page, once it is the page's turn. It does not run in the shard actor.
func (t *Queue) read(p *page) error {
	if p.step != nil && t.yield(p.of.task, p.step.await()) != nil {
		return nil //nolint:nilerr // the queue has stopped
	}
	now := t.cfg.Clock().UnixNano()
	if p.backlog != nil {
		t.pace(p, now)
	}
	if p.overtakes {
		p.clearUntil = map[model.Ref]int64{}
	}
	found, err := p.find(now, p.limit)
	p.more = len(found) == p.limit
	if p.more && p.backlog == nil && p.of.task != "" && (p.long || p.count(p.position, now) == waveSize) {
		t.cfg.Tasks.ExpectCalls(t.began)
		p.backlog = newBacklog(now, p.position)
		t.pace(p, now)
	}
	for i := 0; i < len(found) && err == nil; i++ {
		if len(p.due) >= p.limit {
			p.position = found[i-1].Position
			p.more = true
			break
		}
		if p.overtakes && t.Refusals.isRecent(timerID{found[i].Entity, found[i].Name}) {
			continue
		}
		err = p.load(found[i])
	}
	return err
}

// load adds a timer to the page, unless it has changed since the index was read. Its commit then announces it.
func (p *page) load(due record.DueTimer) error {
	timer, err := p.store.Timer(due.Entity, due.Name)
	if err != nil || timer.GetNext() != due.At {
		return err
	}
	if p.overtakes && due.At >= p.clearUntil[due.Entity] {
		err = p.loadEarlier(due)
	}
	p.due = append(p.due, newDueTimer(due.Entity, due.Name, timer))
	return err
}

// loadEarlier adds the timers of the same entity that precede an urgent one, so that they keep their order.
func (p *page) loadEarlier(urgent record.DueTimer) error {
	var earlier []dueTimer
	firstLater := int64(math.MaxInt64)
	skipped := func(role record.TimerRole) bool { return role.HoldsWork() && !role.Urgent() }
	next, err := p.store.TimersWhere(urgent.Entity, "", maxTakenAlong+1, skipped, func(key string, ref model.Ref, name string, t *recordv1.Timer) {
		switch at := (record.Position{At: t.GetNext(), Key: key}); {
		case at.At == 0:
		case at.Before(urgent.Position):
			earlier = append(earlier, newDueTimer(ref, name, t))
		default:
			firstLater = min(firstLater, at.At)
		}
	})
	if next != "" {
		p.clearUntil[urgent.Entity] = math.MaxInt64
		return err
	}
	p.clearUntil[urgent.Entity] = firstLater
	slices.SortStableFunc(earlier, func(a, b dueTimer) int { return cmp.Compare(a.timer.GetNext(), b.timer.GetNext()) })
	p.due = append(p.due, earlier...)
	return err
}

func newDueTimer(ref model.Ref, name string, timer *recordv1.Timer) dueTimer {
	bytes := int64(len(timer.GetMessage().GetData()) + proto.Size(timer.GetSaga()))
	timer.Message, timer.Saga = nil, nil // save memory; the entity reads them again
	return dueTimer{timerID{ref, name}, timer, bytes}
}
