package actors

import (
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"writ/actors/internal/activation"
	"writ/actors/internal/relay"
	"writ/base/model"
)

// This file passes lanes whose events wait in the store to the relays of their emitters. An activation that
// is started for this does not load its entity.

const (
	// restartDelay is the delay before an entity's lanes are resumed after it could not be read or its relay
	// failed.
	restartDelay = 5 * time.Second
	// maxUnreadResumes limits the activation.Resume messages in one mailbox, whose entity may hang.
	maxUnreadResumes = 8
)

// restarts holds the entities whose lanes are resumed after restartDelay.
type restarts struct {
	entities map[model.Ref]struct{}
	due      time.Time
}

// shardShare returns one shard's equal share of Config.WorkBytes.
func (r *Runtime) shardShare() int64 { return r.cfg.WorkLimit() / max(1, r.hosted.Load()) }

// startBacklog returns the backlog of a new term.
func (s *shardActor) startBacklog() *relay.Backlog {
	rt, leadership, self := s.rt, s.leadership, s.shard.shardActor
	outbox := relay.Outbox{
		Shard: s.shard.Number, Store: s.shard.Store,
		Resume: func(page relay.Page) { rt.system.Send(self, &resumable{leadership, page}) },
	}
	if rt.cfg.WorkBytes != nil {
		outbox.Limit = rt.shardShare
	}
	return relay.StartBacklog(&rt.cfg, rt.system, leadership, outbox)
}

// resumeLanes passes lanes to their emitters. It sets aside those whose emitter cannot take them now.
func (s *shardActor) resumeLanes(c actor.Context, page relay.Page) {
	for lanes := page.Lanes; len(lanes) > 0; {
		source, destinations := lanes[0].Source, relay.WaitingLanes(nil)
		for ; len(lanes) > 0 && lanes[0].Source == source; lanes = lanes[1:] {
			destinations = append(destinations, lanes[0].Destination)
		}
		if !s.resumeEntity(c, source, activation.Resume{Lanes: destinations, Inherited: page.Inherited}) {
			for _, to := range destinations {
				s.backlog.SetAside(to.Kind)
			}
		}
	}
}

// resumeEntity makes an entity send on the given lanes, or on all its lanes if none is given. It returns false
// if the entity is stopping, hangs or cannot be started.
func (s *shardActor) resumeEntity(c actor.Context, ref model.Ref, m activation.Resume) bool {
	e := s.entries[ref]
	if e == nil {
		var err error
		if e, err = s.activate(c, ref); err != nil {
			s.rt.log.Error("cannot start an activation", s.attr(), slog.Any("error", err))
			return false
		}
	}
	if e.state != serving || e.UnreadResumes.Load() >= maxUnreadResumes {
		return false
	}
	e.UnreadResumes.Add(1)
	s.rt.system.Send(e.pid, m)
	return true
}

// restart resumes the lanes of an entity whose activation has stopped before its events were delivered.
func (s *shardActor) restart(c actor.Context, ref model.Ref, exit activation.Exit) {
	if !exit.Failed && s.resumeEntity(c, ref, activation.Resume{}) {
		return
	}
	if s.restarts.entities == nil {
		s.restarts = restarts{map[model.Ref]struct{}{}, s.now.Add(restartDelay)}
	}
	s.restarts.entities[ref] = struct{}{}
}

// restartDue restarts the entities whose delay is over. It runs at every tick.
func (s *shardActor) restartDue(c actor.Context) {
	if s.now.Before(s.restarts.due) {
		return
	}
	due := s.restarts.entities
	s.restarts = restarts{}
	for ref := range due {
		s.restart(c, ref, activation.Exit{Undelivered: true})
	}
}
