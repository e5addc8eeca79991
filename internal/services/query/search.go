package query

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"writ/actors/entity"
	"writ/internal/base/shardmap"
	"writ/internal/base/task"
	"writ/internal/kinds/journal"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	// maxWait is how long a change stream's request waits at a replica for the next change.
	maxWait = 3 * time.Second
	// maxTenantsWait replaces it for a stream of all tenants, whose receiver learns its lag from the answers.
	maxTenantsWait = 500 * time.Millisecond
)

// Search answers a request for one shard from this node's replica.
func (s *Service) Search(ctx context.Context, req *nodev1.SearchRequest) (*nodev1.SearchResponse, error) {
	res, err := s.search(ctx, req)
	// Check for a split after the search, because a split during the search may have cut it short.
	if s.sealed(req.GetShard()) {
		return nil, shardmap.ErrSealed(req.GetShard())
	}
	return res, err
}

func (s *Service) search(ctx context.Context, req *nodev1.SearchRequest) (res *nodev1.SearchResponse, err error) {
	r, changes := s.cfg.Replica(req.GetShard()), req.GetChanges()
	switch {
	case s.serving.Err() != nil:
		return nil, errStopping()
	case r.Store == nil:
		return nil, entity.Errorf(entity.NotExecuted, "the node has no replica of shard %d", req.GetShard())
	case req.GetLeader() && r.Leadership == nil:
		return nil, entity.Errorf(entity.NotExecuted, "the node does not lead shard %d", req.GetShard())
	// Refuse a request for changes if the replica knows no leader. The replica may be out of date, and would
	// wrongly report that nothing has changed.
	case changes != nil && r.Leaderless:
		return nil, entity.Errorf(entity.NotExecuted, `the replica of shard %d hears no leader: see "writ cluster status"`, req.GetShard())
	case req.GetLeader() && (changes == nil || changes.GetOpening()):
		if err := awaitCommit(ctx, r.Leadership.Barrier); err != nil {
			return nil, err
		}
	}
	switch {
	case req.GetList() != nil:
		res, err = s.searchList(ctx, r.Store, req.GetTenant(), req.GetList(), req.GetMaxBytes())
	case req.GetShow() != nil:
		res, err = s.searchShow(ctx, r.Store, req.GetTenant(), req.GetShow(), req.GetMaxBytes())
	case req.GetUsage() != nil:
		res, err = s.searchUsage(ctx, r.Store, req.GetUsage())
	case req.GetStored() != nil:
		res, err = s.searchStored(ctx, r.Store, req.GetStored())
	case req.GetCommands() != nil:
		res, err = s.searchCommands(ctx, r.Store, req.GetTenant(), req.GetCommands())
	case req.GetGroups() != nil:
		res, err = searchGroups(r.Store, req.GetTenant(), req.GetGroups())
	case req.GetJournal() != nil:
		res, err = s.searchJournal(ctx, r.Store, req.GetTenant(), req.GetJournal())
	case req.GetProjection() != nil:
		res, err = s.searchProjection(req.GetShard(), r.Store, journal.Model{Tenant: req.GetTenant(), Kind: req.GetProjection().GetKind()})
	case changes.GetPlace() != nil:
		res, err = s.searchChanges(ctx, r.Store, req.GetTenant(), changes, req.GetMaxBytes())
	default:
		err = r.ensureChangeNumbers(ctx)
		res = &nodev1.SearchResponse{Place: protoPlace(r.Store.ChangePlace())}
	}
	if err != nil {
		return nil, s.publicError(ctx, req.GetShard(), err)
	}
	res.AgeNanos = int64(r.Age)
	return res, nil
}

// publicError converts an error into one that a client may see. It logs unexpected errors, and hides their
// details.
func (s *Service) publicError(ctx context.Context, shard uint32, err error) error {
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case entity.ReasonOf(err) != "":
		return err
	case errors.Is(err, persistence.ErrRestored):
		return errRestored()
	case errors.Is(err, persistence.ErrBehind), errors.Is(err, persistence.ErrClosed):
		return entity.Errorf(entity.NotExecuted, "shard %d: %v", shard, err)
	}
	s.cfg.Logger.Error("cannot search a shard", slog.Uint64("shard", uint64(shard)), slog.Any("error", err))
	return entity.Errorf(entity.NotExecuted, "shard %d cannot be read: see the nodes' logs", shard)
}

// awaitCommit calls start, which begins a read barrier or proposes a no-op record, and waits for the result.
// It reports any failure as NotExecuted, because neither operation changes data.
func awaitCommit(ctx context.Context, start func(done func(error))) error {
	result := make(chan error, 1)
	start(func(err error) { result <- err })
	select {
	case err := <-result:
		if err != nil {
			return entity.Errorf(entity.NotExecuted, "the shard's leader is not confirmed: %v", err)
		}
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *Service) searchList(ctx context.Context, store *persistence.Store, tenant string, req *nodev1.SearchList, room uint64) (*nodev1.SearchResponse, error) {
	asked := req.GetSelection()
	sel := persistence.Selection{
		Tenant: tenant, Kind: asked.GetKind(), Prefix: asked.GetPrefix(), Deleted: asked.GetDeleted(),
		Index: persistence.Index{Name: asked.GetIndex(), Revision: req.GetRevision()}, From: asked.GetFrom(), To: asked.GetTo(),
	}
	if !asked.GetPartial() {
		if err := s.checkSwitched(ctx, store, journal.Model{Tenant: tenant, Kind: sel.Kind}); err != nil {
			return nil, err
		}
	}
	if value := asked.GetValue(); value != "" {
		sel.From, sel.To = value, value+"\x00"
	}
	p := partialResult{limit: int(min(req.GetLimit(), maxPage)), maxBytes: int(req.GetBytes()), states: req.GetStates(), room: room, continued: req.GetAfter().GetId() != ""}
	var visit persistence.Visitor
	if p.limit > 0 {
		visit = p.take
	}
	res, step := &nodev1.SearchResponse{}, persistence.Step{More: true, Last: placeOf(req.GetAfter())}
	for step.More && p.hasSpace() {
		var err error
		if step, err = store.Select(sel, step.Last, visit); err != nil {
			return nil, err
		}
		p.scanned += step.Looked
		res.Count += uint64(step.Count)
		res.Unindexed, res.Failed = max(res.GetUnindexed(), uint64(step.Unindexed)), uint64(step.Failed)
		if step.Unindexed > 0 && !asked.GetPartial() {
			s.Poke()
			return res, nil // the index is incomplete: Service.gather sees res.Unindexed and refuses the request
		}
	}
	if p.needed > 0 {
		return &nodev1.SearchResponse{NeededBytes: p.needed}, nil
	}
	if step.More {
		res.Last = &nodev1.ListPlace{Value: step.Last.Value, Id: step.Last.ID}
	}
	res.Entities = s.upgraded(sel.Kind, p.entities)
	return res, s.throttle(ctx, &p)
}

func protoPlace(at persistence.ChangePlace) *nodev1.ChangePlace {
	return &nodev1.ChangePlace{Epoch: at.Epoch, Next: at.Next, Id: at.ID, Then: at.Then, Seen: at.Seen, Tenant: at.Tenant}
}

// changesBytes returns the size at which a shard ends an answer with changes.
func (s *Service) changesBytes() int { return s.bytes / 16 }

func (s *Service) searchChanges(ctx context.Context, store *persistence.Store, tenant string, req *nodev1.SearchChanges, room uint64) (*nodev1.SearchResponse, error) {
	of, from := entity.Ref{Tenant: tenant, Kind: req.GetKind(), ID: req.GetId()}, req.GetPlace()
	at := persistence.ChangePlace{Epoch: from.GetEpoch(), Next: from.GetNext(), ID: from.GetId(), Then: from.GetThen(), Seen: from.GetSeen(), Tenant: from.GetTenant()}
	p := partialResult{limit: maxPage, maxBytes: s.changesBytes(), states: true, room: room}
	if room > 0 {
		p.maxBytes = min(p.maxBytes, int(room/2)) // so that the last entity most likely fits too
	}
	read := func() (persistence.Step, error) { return store.Changes(of, &at, p.take) }
	await := func(ctx context.Context) { store.AwaitChange(ctx, of, &at) }
	longest, class := maxWait, task.Listing
	if tenant == "" {
		kind := persistence.TenantKind{Kind: of.Kind, Tenants: req.GetTenants()}
		read = func() (persistence.Step, error) { return store.TenantChanges(kind, &at, p.takeOf) }
		await = func(ctx context.Context) { store.AwaitTenantChange(ctx, kind, &at) }
		longest, class = maxTenantsWait, task.Mirror
	}
	more := true
	for wait := req.GetWait(); more && p.hasSpace(); {
		step, err := read()
		if err != nil {
			return nil, err
		}
		if p.needed > 0 {
			return &nodev1.SearchResponse{NeededBytes: p.needed}, nil
		}
		p.scanned += step.Looked
		more = step.More
		if !more && wait && len(p.entities) == 0 {
			waiting, cancel := context.WithTimeout(ctx, longest)
			stay := context.AfterFunc(s.serving, cancel)
			await(waiting)
			stay()
			cancel()
			more, wait, p.scanned = true, false, 0
		}
	}
	res := &nodev1.SearchResponse{Entities: s.upgraded(of.Kind, p.entities), Place: protoPlace(at), CaughtUp: !more}
	// Throttle only the initial listing of a kind's entities. A stream that follows new changes might never
	// catch up if it were throttled.
	if from.GetNext() > 0 || of.ID != "" {
		return res, nil
	}
	return res, p.throttle(ctx, s.tasks, class)
}
