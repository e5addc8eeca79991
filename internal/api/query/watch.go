package query

import (
	"context"
	"slices"
	"sync"
	"time"

	"writ/actors/entity"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/sharding"
)

const (
	// linger lies between two batches of a kind, so that a stream costs by the batch and not
	// by the command.
	linger = 100 * time.Millisecond
	// maxQuiet is the longest silence on a stream: proxies and clients take more for a fault.
	maxQuiet = 5 * time.Second
	// A shard that does not answer is asked every retryInterval. After maxOutage the stream
	// ends, since this node may be the one that is cut off.
	retryInterval = 100 * time.Millisecond
	maxOutage     = 3 * time.Second
)

// watch is one stream. Its shards are counted from first: for one entity there is only one.
type watch struct {
	*Service
	of          entity.Ref
	first       uint32
	scope       scope
	cursor      *nodev1.ChangeCursor
	caughtUp    []bool
	changeBatch chan changeBatch
}

// changeBatch is an answer of one of a watch's shards.
type changeBatch struct {
	nth uint32
	*nodev1.SearchResponse
}

func errRestored() error {
	return entity.Errorf(entity.Expired, "the cursor is from another cluster or from before a restore, so changes already delivered may have been undone: start again with the existing entities")
}

// Watch sends batches of changes until something fails. A receiver that is slow holds up
// nothing but its own stream.
func (c *Service) Watch(ctx context.Context, tenant string, req *writv1.WatchRequest, send func(*writv1.WatchResponse) error) error {
	w := &watch{
		Service: c, of: entity.Ref{Tenant: tenant, Kind: req.GetKind(), ID: req.GetId()},
		scope: scopeOf("watch", tenant, req.GetKind(), req.GetId()), cursor: &nodev1.ChangeCursor{}, changeBatch: make(chan changeBatch),
	}
	if err := w.begin(ctx, req); err != nil {
		return err
	}
	var followers sync.WaitGroup
	defer followers.Wait()
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	defer context.AfterFunc(c.serving, func() { end(errStopping()) })()
	for nth, place := range w.cursor.GetShards() {
		followers.Go(func() { end(w.follow(ctx, uint32(nth), place, req.GetCursor() != "")) })
	}
	for batch := (&writv1.WatchResponse{}); ctx.Err() == nil; batch = w.next(ctx) {
		var err error
		if batch.Cursor, err = w.scope.token(w.cursor); err != nil {
			return err
		}
		if err := send(batch); err != nil {
			return err
		}
		if w.of.ID == "" && batch.GetCaughtUp() && len(batch.GetEntities()) > 0 {
			pause(ctx, linger)
		}
	}
	return context.Cause(ctx)
}

// begin finds the place in each shard.
func (w *watch) begin(ctx context.Context, req *writv1.WatchRequest) error {
	shards, err := w.shards()
	if err != nil {
		return err
	}
	if w.of.ID != "" {
		w.first, shards = sharding.Locate(shards, w.of), 1
	}
	w.caughtUp = make([]bool, shards)
	switch {
	case w.serving.Err() != nil:
		return errStopping()
	case req.GetCursor() == "":
	case !w.scope.read(req.GetCursor(), w.cursor):
		return entity.Errorf(entity.Invalid, "the cursor is invalid or belongs to another stream: pass it unchanged, with the same kind and id")
	case w.cursor.GetClusterId() != w.cfg.ClusterID() || len(w.cursor.GetShards()) != int(shards):
		return errRestored()
	default:
		return nil
	}
	w.cursor.ClusterId, w.cursor.Shards = w.cfg.ClusterID(), make([]*nodev1.ChangePlace, shards)
	return together(ctx, shards, func(ctx context.Context, nth uint32) error {
		res, err := w.changes(ctx, nth, &nodev1.SearchChanges{Opening: true})
		if w.cursor.Shards[nth] = res.GetPlace(); err == nil && req.GetExisting() {
			res.Place.Next = 0
		}
		return err
	})
}

// changes asks a shard. Only its leader knows what "now" is, and it knows first what somebody
// who waits for one entity wants to hear; a kind is read where it is cheapest.
func (w *watch) changes(ctx context.Context, nth uint32, question *nodev1.SearchChanges) (*nodev1.SearchResponse, error) {
	question.Kind, question.Id = w.of.Kind, w.of.ID
	return w.ask(ctx, &nodev1.SearchRequest{
		Shard: w.first + nth, Tenant: w.of.Tenant, Leader: question.GetOpening() || w.of.ID != "",
		Call: &nodev1.SearchRequest_Changes{Changes: question},
	})
}

// follow asks one shard again and again. It is at most one answer ahead of the receiver.
func (w *watch) follow(ctx context.Context, nth uint32, place *nodev1.ChangePlace, opening bool) error {
	var failingSince time.Time
	for wait := false; ctx.Err() == nil; {
		res, err := w.changes(ctx, nth, &nodev1.SearchChanges{Place: place, Wait: wait, Opening: opening})
		switch {
		case err == nil:
			failingSince, opening = time.Time{}, false
		case entity.ReasonOf(err) != entity.NotExecuted:
			return err
		case failingSince.IsZero():
			failingSince = time.Now()
		case time.Since(failingSince) > maxOutage:
			return err
		}
		if err != nil {
			res = &nodev1.SearchResponse{Place: place} // not caught up
			pause(ctx, retryInterval)
		}
		place, wait = res.GetPlace(), res.GetCaughtUp()
		select {
		case w.changeBatch <- changeBatch{nth, res}:
		case <-ctx.Done():
		}
	}
	return nil
}

// next waits until there is something to say, takes what else is ready, and moves the cursor.
func (w *watch) next(ctx context.Context) *writv1.WatchResponse {
	before, size := !slices.Contains(w.caughtUp, false), 0
	batch := &writv1.WatchResponse{CaughtUp: before}
	take := func(n changeBatch) {
		w.cursor.Shards[n.nth], w.caughtUp[n.nth] = n.GetPlace(), n.GetCaughtUp()
		batch.Entities, batch.CaughtUp = append(batch.Entities, n.GetEntities()...), !slices.Contains(w.caughtUp, false)
		for _, e := range n.GetEntities() {
			size += sizeOf(e)
		}
	}
	for quiet := time.After(maxQuiet); size == 0 && batch.GetCaughtUp() == before; {
		select {
		case n := <-w.changeBatch:
			take(n)
		case <-quiet:
			return batch
		case <-ctx.Done():
			return batch
		}
	}
	for i := 1; i < len(w.caughtUp) && size < w.bytes; i++ {
		select {
		case n := <-w.changeBatch:
			take(n)
		default:
			return batch
		}
	}
	return batch
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
