package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/base/syncutil"
	writv1 "writ/proto/writ/v1"
)

// WatchOptions select what is watched. The zero value watches the whole kind,
// starting now.
type WatchOptions struct {
	// ID restricts the watch to one entity.
	ID string
	// Cursor resumes an earlier watch. Set it to the Changes.Cursor of the last batch that was processed. A
	// cursor does not expire with age, but it is refused as EXPIRED after a restore of the cluster.
	Cursor string
	// Existing makes the watch begin by yielding all existing entities, including deleted ones. It is ignored
	// if Cursor is set.
	Existing bool
}

// Changes are the latest states of entities that have changed.
type Changes[S proto.Message] struct {
	Entities []Entity[S]
	// Cursor is the position after this batch, from which WatchOptions.Cursor can resume the watch. Store it
	// once you have processed the batch's entities.
	Cursor string
	// CaughtUp is set if the cluster had no further changes to send. This batch and the earlier ones then
	// cover every change that was acknowledged before Watch was called.
	CaughtUp bool
}

// Watch yields changes in batches. The first batch is empty and confirms that
// the stream is established; later empty batches carry newer cursors.
// Intermediate states may be skipped and a state may be repeated, but an older
// state never follows a newer one.
//
// If its node fails, Watch continues on another, and if the client's token is
// replaced, it continues with the new one. It always ends with an error: the
// context ended, the request was refused, or no node was reachable within the
// call timeout.
func Watch[S proto.Message](ctx context.Context, c *Client, kind entity.Name[S], opts ...WatchOptions) iter.Seq2[Changes[S], error] {
	return func(yield func(Changes[S], error) bool) {
		o := lastOf(opts)
		w := watcher{client: c, req: &writv1.WatchRequest{Kind: string(kind), Id: o.ID, Cursor: o.Cursor, Existing: o.Existing}, end: func() {}}
		defer func() { w.end() }()
		for {
			res, err := w.next(ctx)
			batch := Changes[S]{Cursor: res.GetCursor(), CaughtUp: res.GetCaughtUp()}
			if err == nil {
				batch.Entities, err = entitiesOf[S](c, res.GetEntities())
			}
			if err != nil {
				yield(Changes[S]{}, err)
				return
			}
			if !yield(batch, nil) {
				return
			}
			w.req.Cursor = batch.Cursor
		}
	}
}

// watcher reads a change stream, and opens a new stream whenever the current one fails.
type watcher struct {
	client *Client
	req    *writv1.WatchRequest
	stream writv1.CatalogService_WatchClient // nil until the first stream is opened
	end    context.CancelFunc
	token  string // the stream's
	// advanced is set once the stream has delivered more than its first, empty batch. Only then does a new token replace
	// it, so that frequent renewals cannot starve a slow caller.
	advanced bool
}

func (w *watcher) next(ctx context.Context) (*writv1.WatchResponse, error) {
	tokens := w.client.nodes.tokens
	if w.stream == nil || w.advanced && tokens.Latest() != w.token {
		return w.open(ctx)
	}
	res, err := w.stream.Recv()
	if err == nil {
		w.advanced = true
		return res, nil
	}
	a := read(status.Convert(err))
	if a.refusesToken() && tokens.Renewed(ctx, w.token) {
		return w.open(ctx)
	}
	if ctx.Err() == nil {
		// Do not retry a batch that exceeds a gRPC size limit, because it would exceed it again.
		if !classify(a, true).again || !a.info && a.err.Code == codes.ResourceExhausted {
			return nil, a.err
		}
		if troubled := w.client.cfg.Troubled; troubled != nil {
			troubled(a.err)
		}
	}
	if syncutil.Sleep(ctx, max(w.client.cfg.BackoffMin, a.err.RetryAfter)) {
		return w.open(ctx)
	}
	return nil, &Error{Code: status.FromContextError(ctx.Err()).Code(), Message: "the change stream was closed by its caller", Err: context.Cause(ctx)}
}

func (w *watcher) open(ctx context.Context) (first *writv1.WatchResponse, err error) {
	if err := cmp.Or(checkNames(w.req.GetKind(), w.req.GetId()), checkUTF8("cursor", w.req.GetCursor())); err != nil {
		return nil, err
	}
	err = w.client.search(ctx, 0, func(attempt context.Context, s writv1.CatalogServiceClient) (err error) {
		w.end()
		w.token, w.advanced = w.client.nodes.tokens.Latest(), false
		// Give the stream its own context, because it must outlive this attempt. The attempt only waits for
		// the stream's first answer.
		lasting, end := context.WithCancel(w.client.cfg.authorize(ctx, w.token))
		w.end = end
		defer context.AfterFunc(attempt, end)()
		if w.stream, err = s.Watch(lasting, proto.CloneOf(w.req)); err == nil {
			first, err = w.stream.Recv()
		}
		return err
	})
	return first, err
}

// ErrDeleted is the error, in wrapped form, that [Await] returns if the entity was deleted.
var ErrDeleted = errors.New("the entity is deleted")

// Await returns an entity's state as soon as it meets a condition, which may be at once. It sees every change
// that was acknowledged before the call, and waits for an entity that has no state yet. Only ctx limits the
// wait. On error, it also returns the last state that it saw.
//
// Await can miss a short-lived state, so use a condition that stays true. For example, wait until an order
// has left the state "reserving", instead of waiting for "reserved", which "paid" may soon replace.
func Await[S proto.Message](ctx context.Context, c *Client, kind entity.Name[S], id string, met func(S) bool) (state S, err error) {
	if id == "" {
		return state, &Error{Reason: ReasonInvalid, Code: codes.InvalidArgument, Message: "the id is empty: Await is for one entity, Watch for a kind"}
	}
	for batch, err := range Watch(ctx, c, kind, WatchOptions{ID: id, Existing: true}) {
		if err != nil {
			return state, fmt.Errorf("await %s/%q: %w", kind, id, err)
		}
		for _, e := range batch.Entities {
			if e.Deleted {
				return state, fmt.Errorf("await %s/%q: %w", kind, id, ErrDeleted)
			}
			state = e.State
			if met(state) {
				return state, nil
			}
		}
	}
	panic("client: Watch has ended without an error")
}
