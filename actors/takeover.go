package actors

import (
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"writ/actors/entity"
)

const (
	// retryStart is the time before an entity that could not be read, or whose relay
	// failed, is started again.
	retryStart = 5 * time.Second
	// maxStarts bounds the activations that the shard actor starts at once by itself.
	maxStarts = 64
	// pageSize is the number of sources read at once.
	pageSize = 256
)

// takeover starts the entities whose outbox holds rows: all of them after a new
// leadership, single ones after they have broken. Entities without rows start when
// somebody asks for them, so a takeover costs the same however many there are.
type takeover struct {
	queue    []entity.Ref // to be started
	later    []entity.Ref // to be queued when due
	due      time.Time
	starting int
	resumed  int        // entities that it has started and that may still be sending
	rescan   bool       // entities were evicted with events: read all pages again
	after    entity.Ref // where the next page begins
	reading  bool
	read     bool // all pages
}

// begin starts reading the sources of a new term.
func (t *takeover) begin(s *shardActor) {
	*t = takeover{}
	t.nextPage(s)
}

// nextPage reads on in a goroutine of its own.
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

// turnPage queues what was read.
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

// pump starts what is queued, as much as the bound allows.
func (t *takeover) pump(s *shardActor, c actor.Context) {
	for t.starting < maxStarts && len(t.queue) > 0 && t.resumed < s.maxBacklog() {
		ref := t.queue[0]
		t.queue = t.queue[1:]
		if s.entries[ref] != nil {
			continue // active: it has found its rows by itself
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

// started frees a slot for the next one.
func (s *shardActor) started(c actor.Context, e *entry) {
	if !e.starting {
		return
	}
	e.starting = false
	if e.state == orphaned {
		return // counted in a term that is over
	}
	s.takeover.starting--
	if s.leads() {
		s.takeover.pump(s, c)
	}
}

// release stops counting an entity against maxBacklog, and reports whether it was counted.
func (t *takeover) release(e *entry) bool {
	if !e.resumed {
		return false
	}
	e.resumed = false
	t.resumed--
	return true
}

// add has an entity started again that has ended with rows in its outbox.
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

// retry is called with every tick.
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
