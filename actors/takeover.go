package actors

import (
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"writ/actors/entity"
)

const (
	// retryStart is the delay before an entity is started again after it could not be read or its relay
	// failed.
	retryStart = 5 * time.Second
	// maxStarts limits how many activations can be loading their state at once, among those that are started
	// only to send undelivered events (see the type takeover).
	maxStarts = 64
	// pageSize is the number of entities that are read from the store at once.
	pageSize = 256
)

// takeover starts the activations of entities that have undelivered events, so that those events are sent. At
// the start of a term it finds all such entities in the store. Later it restarts individual ones whose
// activations have failed. Other entities start only when they are called, so their number does not affect
// the cost of a change of leader.
type takeover struct {
	queue    []entity.Ref // entities to start
	later    []entity.Ref // entities whose start is delayed; they are queued at the time in the field "due"
	due      time.Time
	starting int
	resumed  int        // number of entities that the takeover has started and that may still be sending
	rescan   bool       // set if entities with undelivered events were evicted, so they must be found in the store again
	after    entity.Ref // the last entity read from the store; the next page begins after it
	reading  bool
	read     bool // set when all pages have been read
}

// begin starts the takeover of a new term.
func (t *takeover) begin(s *shardActor) {
	*t = takeover{}
	t.nextPage(s)
}

// nextPage reads the next page of entities with undelivered events from the store. It does so in a separate
// goroutine, which sends the page to the shard actor.
func (t *takeover) nextPage(s *shardActor) {
	if t.reading || t.read {
		return
	}
	t.reading = true
	leadership, after, store, to := s.leadership, t.after, s.shard.Store, s.shard.shardActor
	s.rt.system.Go(func() {
		refs, err := store.PendingSources(after, pageSize)
		s.rt.system.Send(to, &page{leadership: leadership, refs: refs, err: err})
	})
}

// turnPage handles one page of entities with undelivered events that nextPage has read from the store. It
// queues the entities, and starts as many as the limits allow.
func (s *shardActor) turnPage(c actor.Context, p *page) {
	t := &s.takeover
	if p.leadership != s.leadership || !s.leads() {
		return
	}
	t.reading = false
	if p.err != nil {
		s.rt.cfg.LogReadError("cannot list the entities that have undelivered events", p.err, s.attr())
		return // the next tick reads again
	}
	if len(p.refs) == 0 {
		t.read = true
	} else {
		t.after = p.refs[len(p.refs)-1]
		t.queue = append(t.queue, p.refs...)
	}
	t.pump(s, c)
}

// pump starts as many queued entities as the limits allow.
func (t *takeover) pump(s *shardActor, c actor.Context) {
	for t.starting < maxStarts && len(t.queue) > 0 && t.resumed < s.maxBacklog() {
		ref := t.queue[0]
		t.queue = t.queue[1:]
		if s.entries[ref] != nil {
			continue // the entity is already active, and finds its undelivered events by itself
		}
		t.starting, t.resumed = t.starting+1, t.resumed+1
		if _, err := s.activate(c, ref, true); err != nil {
			t.starting, t.resumed = t.starting-1, t.resumed-1
			t.add(s, c, ref, true)
			s.rt.log.Error("cannot start an activation", s.attr(), slog.Any("error", err))
		}
	}
	if len(t.queue) < maxStarts {
		t.nextPage(s)
	}
}

// started records that an activation has loaded its state. It then no longer counts against maxStarts, so the
// next entity with undelivered events can be started.
func (s *shardActor) started(c actor.Context, e *entry) {
	if !e.starting {
		return
	}
	e.starting = false
	if e.state == orphaned {
		// Do not decrement takeover.starting. This activation was started in an earlier term, and the count
		// has been reset since then.
		return
	}
	s.takeover.starting--
	if s.leads() {
		s.takeover.pump(s, c)
	}
}

// release removes an entity from t.resumed, the count of entities that were started only to send their
// events. This makes room to start another one. It reports whether the entity had been counted.
func (t *takeover) release(e *entry) bool {
	if !e.resumed {
		return false
	}
	e.resumed = false
	t.resumed--
	return true
}

// add queues an entity that has stopped with undelivered events, so that it is started again. If the parameter
// "later" is true, that start is delayed.
func (t *takeover) add(s *shardActor, c actor.Context, ref entity.Ref, later bool) {
	if !s.leads() {
		return
	}
	if later {
		if len(t.later) == 0 {
			t.due = s.now.Add(retryStart)
		}
		t.later = append(t.later, ref)
		return
	}
	t.queue = append(t.queue, ref)
	t.pump(s, c)
}

// retry queues the entities whose start was delayed, if the delay is over. It then continues to find and
// start entities with undelivered events. It runs at every tick.
func (t *takeover) retry(s *shardActor, c actor.Context) {
	if len(t.later) > 0 && !s.now.Before(t.due) {
		t.queue = append(t.queue, t.later...)
		t.later = nil
	}
	if t.rescan && t.read && len(t.queue) == 0 {
		t.rescan, t.read, t.after = false, false, entity.Ref{}
	}
	t.pump(s, c)
}
