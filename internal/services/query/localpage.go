package query

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sync/atomic"

	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// parallelReads is the number of reads that one list makes at a time on a node.
const parallelReads = 16

var errPageFull = errors.New("the page is full")

// localPage is this node's part of a page, from several shards.
type localPage struct {
	*Service
	req       *nodev1.SearchRequest
	shards    []uint32
	list      *nodev1.SearchList
	selection persistence.Selection
	// stores and parts have one element for each shard.
	stores []*persistence.Store
	parts  []*nodev1.SearchResponse

	res     *nodev1.SearchResponse
	scanned atomic.Int64
}

// searchShards answers a list request for several shards. After any error it declines, so that the request to the
// shard itself reports or retries that.
func (s *Service) searchShards(ctx context.Context, req *nodev1.SearchRequest) *nodev1.SearchResponse {
	call := req.GetShards()
	p := &localPage{
		Service: s, req: req, shards: call.GetShards(), list: call.GetList(), selection: selectionOf(req.GetTenant(), call.GetList()),
		parts: make([]*nodev1.SearchResponse, len(call.GetShards())), res: &nodev1.SearchResponse{},
	}
	if s.serving.Err() != nil || s.cfg.Map().Len() == 0 || p.read(ctx) != nil || slices.ContainsFunc(p.shards, s.sealed) {
		return &nodev1.SearchResponse{Declined: true}
	}
	return p.res
}

func (p *localPage) read(ctx context.Context) error {
	if err := p.confirmReplicas(ctx); err != nil {
		return err
	}
	byIndex := p.selection.Index.Name != ""
	readShard := p.readEntities
	if byIndex {
		readShard = p.readPlaces
	}
	if err := inParallel(len(p.shards), parallelReads, func(i int) error { return readShard(ctx, i) }); err != nil {
		return err
	}
	p.mergeParts()
	p.res.PlacesOnly = byIndex && len(p.res.GetEntities()) > int(p.req.GetShards().GetMaxLoads())
	if byIndex && !p.res.GetPlacesOnly() {
		if err := p.loadEntities(ctx); err != nil {
			return err
		}
	}
	return p.throttleAll(ctx)
}

// confirmReplicas finds the stores, and waits for their read barriers if the request needs the leaders.
func (p *localPage) confirmReplicas(ctx context.Context) error {
	confirmed := make(chan error, len(p.shards))
	done := func(err error) { confirmed <- err }
	for _, shard := range p.shards {
		r := p.cfg.Replica(shard)
		switch {
		case r.Store == nil, p.req.GetLeader() && r.Leadership == nil:
			return errDeclined
		case p.req.GetLeader():
			r.Leadership.Barrier(done)
		default:
			done(nil)
		}
		p.stores = append(p.stores, r.Store)
		p.res.AgeNanos = max(p.res.GetAgeNanos(), int64(r.Age))
	}
	for range p.shards {
		select {
		case err := <-confirmed:
			if err != nil {
				return err
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// readEntities reads a shard's share of a list by id. The states lie beside the ids, so it takes them at once.
func (p *localPage) readEntities(ctx context.Context, i int) error {
	share := shareOf(p.list, p.cfg.Map().Tree(), p.shards[i])
	res, work, err := p.readList(ctx, p.stores[i], p.req.GetTenant(), share, max(2*uint64(share.GetBytes()), smallAnswer))
	if res.GetNeededBytes() > 0 {
		return errDeclined
	}
	p.parts[i] = res
	p.scanned.Add(int64(work.scanned))
	return err
}

// readPlaces reads a shard's share of the index entries.
func (p *localPage) readPlaces(ctx context.Context, i int) error {
	if err := p.checkListable(ctx, p.stores[i], p.req.GetTenant(), p.list); err != nil {
		return err
	}
	share := shareOfLimit(p.list.GetLimit(), p.cfg.Map().Tree(), p.shards[i])
	found := partialResult{limit: int(share), maxBytes: math.MaxInt}
	part := &nodev1.SearchResponse{}
	step := persistence.Step{More: true, Last: placeOf(p.list.GetAfter())}
	for step.More && found.hasSpace() {
		places, next, err := p.stores[i].SelectPlaces(p.selection, step.Last, found.limit-len(found.entities))
		if err != nil || (next.Unindexed > 0 && !p.list.GetSelection().GetPartial()) {
			return errDeclined
		}
		for _, at := range places {
			found.take(persistence.Selected{Place: at})
		}
		step = next
		found.scanned += step.Looked
		part.Unindexed = max(part.GetUnindexed(), uint64(step.Unindexed))
	}
	part.Entities = found.entities
	part.Count = uint64(len(found.entities))
	if step.More {
		part.Last = &nodev1.ListPlace{Value: step.Last.Value, Id: step.Last.ID}
	}
	p.parts[i] = part
	p.scanned.Add(int64(found.scanned))
	return nil
}

func (p *localPage) mergeParts() {
	end := &nodev1.SearchResponse{Last: p.req.GetShards().GetUntil()}
	p.res.Entities, p.res.Last = merge(append(p.parts, end), int(p.list.GetLimit()), int(p.req.GetMaxBytes()))
	for _, part := range p.parts {
		p.res.Count += part.GetCount()
		p.res.Unindexed += part.GetUnindexed()
	}
}

// loadEntities replaces the places of the page by their entities, until the page has its bytes. It declines if one has
// moved in the index, because the page could otherwise miss an entity that has matched all the time.
func (p *localPage) loadEntities(ctx context.Context) error {
	storeOf := map[*writv1.Entity]*persistence.Store{}
	for i, part := range p.parts {
		for _, e := range part.GetEntities() {
			storeOf[e] = p.stores[i]
		}
	}
	places := p.res.GetEntities()
	loaded := make([]*writv1.Entity, len(places))
	load := func(i, maxBytes int) (err error) {
		loaded[i], err = p.loadEntity(storeOf[places[i]], placeOf(placeOfEntity(places[i])), maxBytes)
		return cmp.Or(ctx.Err(), err)
	}
	room := int(p.req.GetMaxBytes())
	small := max(room/parallelReads, smallAnswer)
	var bytes atomic.Int64
	// Only small records are read in parallel. The loop below reads the others, and repeats any read that has failed.
	_ = inParallel(len(places), parallelReads, func(i int) error {
		size := small
		if err := load(i, small); err == nil {
			size = sizeOf(loaded[i])
		} else if !errors.Is(err, persistence.ErrTooLarge) {
			return err
		}
		if bytes.Add(int64(size)) > int64(room) {
			return errPageFull
		}
		return nil
	})
	for i := range loaded {
		var err error
		if loaded[i] == nil && room >= 0 {
			err = load(i, room)
		}
		if i > 0 && (room < 0 || errors.Is(err, persistence.ErrTooLarge)) {
			loaded = loaded[:i]
			p.res.Last = placeOfEntity(loaded[i-1])
			break
		}
		if err != nil {
			return err
		}
		room -= sizeOf(loaded[i])
	}
	p.res.Entities, p.res.Last = merge([]*nodev1.SearchResponse{{Entities: loaded, Last: p.res.GetLast()}}, len(loaded), int(p.req.GetMaxBytes()))
	p.upgraded(p.selection.Kind, p.res.GetEntities())
	return nil
}

// loadEntity reads the entity at a place. It declines if that has moved.
func (p *localPage) loadEntity(store *persistence.Store, at persistence.Place, maxBytes int) (*writv1.Entity, error) {
	one := partialResult{states: p.list.GetStates()}
	err := store.VisitAt(p.selection, at, one.states, maxBytes, one.take)
	if err != nil || len(one.entities) == 0 {
		return nil, cmp.Or(err, errDeclined)
	}
	return one.entities[0], nil
}

// throttleAll charges the work of all shards at once.
func (p *localPage) throttleAll(ctx context.Context) error {
	work := partialResult{entities: p.res.GetEntities(), scanned: int(p.scanned.Load()), shards: len(p.shards), continued: p.list.GetAfter().GetId() != ""}
	for _, e := range work.entities {
		work.bytes += sizeOf(e)
	}
	return p.throttle(ctx, &work)
}
