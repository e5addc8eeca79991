package remote

import (
	"cmp"
	"errors"
	"slices"
	"time"
)

const (
	// maxRotations limits the types of work whose turns a pool remembers.
	maxRotations = 16_384
	// maxRestRounds limits the rounds that a worker sits out for its failures.
	maxRestRounds = 64
)

// workType names a handler, a step or a sink function.
type workType struct{ kind, message, part string }

func (t *task) workType() workType {
	switch s := &t.steps[0]; {
	case t.call != nil:
		return workType{t.kind.Name, t.call.Message.Type, s.name}
	case s.saga != nil:
		return workType{t.kind.Name, s.name, s.saga.Step}
	default:
		return workType{kind: t.kind.Name, message: s.name}
	}
}

// rotation lets workers take turns at one type of work. With one rotation for all types, a client that alternates two
// commands would send each of them to only half of the workers.
type rotation struct {
	next    int    // the index in Pool.conns at which the next search begins
	turns   uint64 // taken so far
	workers uint64 // how many could have taken the latest turn
}

// The callers of the methods in this file hold the pool's mutex.

func (p *Pool) rotationOf(work workType) *rotation {
	if r := p.rotations[work]; r != nil {
		return r
	}
	if p.rotations == nil || len(p.rotations) >= maxRotations {
		p.rotations = map[workType]*rotation{}
	}
	r := &rotation{next: len(p.rotations)}
	for _, letter := range p.cfg.Node { // so that nodes begin with different workers
		r.next += int(letter)
	}
	p.rotations[work] = r
	return r
}

// choose returns the worker for a task, which is the least busy one. It passes over one that has just failed, if another
// has room. Suspects go to the newest worker, which is usually the replacement of the one that was lost, so that the
// others keep serving.
func (p *Pool) choose(t *task) (*conn, error) {
	r := p.rotationOf(t.workType())
	var buffer [16]*conn
	able, err := p.appendAble(buffer[:0], t, r.next)
	if err != nil {
		return nil, err
	}
	t.rotation = r
	r.workers = uint64(len(able))
	if t.suspect {
		newest := slices.MaxFunc(able, func(a, b *conn) int { return cmp.Compare(a.id, b.id) })
		if !newest.Since.After(t.killedAt) && time.Since(t.killedAt) < replacementTime {
			return nil, errNoReplacement
		}
		return newest, nil
	}
	if slices.Contains(able, t.worker) && t.worker.suspects == 0 { // it has asked for table entries
		return t.worker, nil
	}
	idlest := slices.MinFunc(able, func(a, b *conn) int { return cmp.Or(a.suspects-b.suspects, a.load(t)-b.load(t)) })
	if idlest.penalty(t) == 0 {
		return idlest, nil
	}
	able = slices.DeleteFunc(able, func(c *conn) bool { return c != idlest && (c.suspects > idlest.suspects || c.isBehind(t)) })
	return slices.MinFunc(able, func(a, b *conn) int { return cmp.Or(a.penalty(t)-b.penalty(t), a.load(t)-b.load(t)) }), nil
}

// appendAble appends the workers that can take a task, beginning at an index of conns. If there is none, it says why.
func (p *Pool) appendAble(able []*conn, t *task, from int) ([]*conn, error) {
	none := ErrNoWorker
	for i := range p.conns {
		switch c := p.conns[(from+i)%len(p.conns)]; {
		case c.late || !c.serves(t.kind.App, t.kind.Manifest) || !c.mayKind(t.kind.Name) || t.function && !c.functions:
		case t.call != nil && (c.isUnintroduced() || c.room(t.call.Function()) == 0):
			if !errors.Is(none, errTooManyCalls) { // a Demand counts that worker's room, so the sink would retry without a pause
				none = ErrFull
			}
		case t.function && c.isFull():
			none = errTooManyCalls
		default:
			able = append(able, c)
		}
	}
	if len(able) == 0 {
		return nil, none
	}
	return able, nil
}

// assign gives a task to the chosen worker. Only a first attempt uses up a turn. Otherwise, a broken worker beside a
// healthy one would get every first attempt.
func (p *Pool) assign(t *task, c *conn) {
	if t.worker == nil && len(t.failedOn) == 0 {
		t.rotation.next = slices.Index(p.conns, c) + 1
		t.rotation.turns++
	}
	t.worker = c
}

// load returns how much work of the same sort as t the worker has.
func (c *conn) load(t *task) int {
	if t.function {
		return len(c.calls) + c.status.Running
	}
	if t.awaited == nil {
		return c.Waiting - c.background.tasks.Len()
	}
	return c.Waiting
}

// isBehind reports whether a task would probably wait long, or be refused.
func (c *conn) isBehind(t *task) bool {
	refuses := !t.function && time.Since(c.lineOf(t).refused) < longWait
	return refuses || len(c.sent) > 0 && time.Since(c.sent[0].at) >= longWait
}

// penalty is highest for the worker in which a task has failed last. It is 1 for one that rests, and otherwise 0.
func (c *conn) penalty(t *task) int {
	if i := slices.Index(t.failedOn, c.id); i >= 0 {
		return 2 + i
	}
	if c.restsUntil[t.rotation] > t.rotation.turns {
		return 1
	}
	return 0
}

// connsNamed returns the ids of the connections of a worker.
func (p *Pool) connsNamed(name string) (ids []uint64) {
	for _, c := range p.conns {
		if c.Name == name {
			ids = append(ids, c.id)
		}
	}
	return ids
}

// rest makes a worker that has failed wait until the others have had a turn. One that fails quickly always looks idle,
// and would otherwise attract most of the work.
func (c *conn) rest(r *rotation) {
	if c.restsUntil == nil || len(c.restsUntil) >= maxRotations {
		c.restsUntil = map[*rotation]uint64{}
	}
	until := max(c.restsUntil[r], r.turns) + r.workers - 1
	c.restsUntil[r] = min(until, r.turns+maxRestRounds*r.workers)
}
