package client

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	writv1 "writ/proto/writ/v1"
)

// ListOptions select entities of a kind. The zero value selects all entities
// that have a state.
type ListOptions struct {
	// Prefix selects the ids that start with it.
	Prefix string
	// Index names an index of the kind. Choose its entities in one of three ways: set Value for an exact
	// match, set From (inclusive) and To (exclusive) for a range, or set AnyValue for all entities in the
	// index. One bound of a range may be empty. Setting none of these fields is an error, so that an
	// accidentally empty Value does not select everything.
	Index, Value, From, To string
	AnyValue               bool
	// Partial accepts results from an incomplete index. Otherwise the call
	// waits until the index is built.
	Partial bool
	// Deleted includes deleted entities.
	Deleted bool
	// Stale lets any replica answer, so the result may be out of date.
	Stale bool
	// States includes each entity's state.
	States bool
	// PageSize is the maximum number of entities per call, up to 10,000. The
	// default is 1,000.
	PageSize uint32
	// PageToken continues a list. It is the Next field of the previous page.
	PageToken string
}

func (o ListOptions) selection(kind string) (*writv1.Selection, error) {
	s := &writv1.Selection{Kind: kind, Prefix: o.Prefix, Index: o.Index, From: o.From, To: o.To, Deleted: o.Deleted, Partial: o.Partial}
	if o.Value != "" || o.Index != "" && o.From == "" && o.To == "" && !o.AnyValue {
		s.Value = &o.Value
	}
	return s, cmp.Or(checkUTF8("kind", kind), checkUTF8("prefix", o.Prefix), checkUTF8("index", o.Index),
		checkUTF8("value", o.Value), checkUTF8("range", o.From+" "+o.To), checkUTF8("page token", o.PageToken))
}

func consistency(stale bool) writv1.Consistency {
	if stale {
		return writv1.Consistency_STALE
	}
	return writv1.Consistency_LINEARIZABLE
}

// Entity is one result of a list or of a change stream. S is the type of its state. If you do not know that
// type, pass the kind as an entity.Name[proto.Message].
type Entity[S proto.Message] struct {
	ID      string
	Version uint64
	Deleted bool
	// State is nil if the entity is deleted, or if it was listed without ListOptions.States.
	State S
	// IndexValue is the entity's value in the index. It is set only if ListOptions.Index was set.
	IndexValue string
}

func entitiesOf[S proto.Message](c *Client, list []*writv1.Entity) ([]Entity[S], error) {
	entities := make([]Entity[S], len(list))
	for i, e := range list {
		state, err := as[S](c.unpack(e.GetState()))
		if err != nil {
			return nil, fmt.Errorf("entity %q: %w", e.GetId(), err)
		}
		entities[i] = Entity[S]{e.GetId(), e.GetVersion(), e.GetDeleted(), state, e.GetIndexValue()}
	}
	return entities, nil
}

// Page is one part of a list. A page may be short or empty even if it is not the last.
type Page[S proto.Message] struct {
	Entities []Entity[S]
	// Next is the PageToken of the next page, "" on the last one.
	Next string
	// Age is an upper bound on how out of date the result of a stale read is. Unindexed is the number of
	// entities that a partial result did not consider, because they are not indexed yet.
	Age       time.Duration
	Unindexed uint64
}

// ListPage fetches one page of [List].
func ListPage[S proto.Message](ctx context.Context, c *Client, kind entity.Name[S], opts ...ListOptions) (Page[S], error) {
	o := lastOf(opts)
	sel, err := o.selection(string(kind))
	if err != nil {
		return Page[S]{}, err
	}
	req := &writv1.ListRequest{Selection: sel, Consistency: consistency(o.Stale), States: o.States, PageSize: cmp.Or(o.PageSize, 1000), PageToken: o.PageToken}
	var res *writv1.ListResponse
	if err := c.search(ctx, pageTimeout, func(ctx context.Context, s writv1.CatalogServiceClient) (err error) {
		res, err = s.List(ctx, req)
		return err
	}); err != nil {
		return Page[S]{}, err
	}
	entities, err := entitiesOf[S](c, res.GetEntities())
	return Page[S]{entities, res.GetNextPageToken(), res.GetAge().AsDuration(), res.GetUnindexed()}, err
}

// List yields the entities of a kind, ordered by index value (if an index is
// used), then by length of id, then by id. It holds one page in memory at a
// time, and retries each page as [Client.Read] does. An entity whose position
// does not change during the iteration is yielded exactly once; one whose index
// value changes may be yielded twice or not at all. An error ends the
// iteration.
func List[S proto.Message](ctx context.Context, c *Client, kind entity.Name[S], opts ...ListOptions) iter.Seq2[Entity[S], error] {
	return func(yield func(Entity[S], error) bool) {
		for o := lastOf(opts); ; {
			page, err := ListPage(ctx, c, kind, o)
			if err != nil {
				yield(Entity[S]{}, err)
				return
			}
			for _, e := range page.Entities {
				if !yield(e, nil) {
					return
				}
			}
			o.PageToken = page.Next
			if page.Next == "" {
				return
			}
		}
	}
}

// Counted is the result of [Count]. Age and Unindexed have the same meaning as in a [Page].
type Counted struct {
	Entities  uint64
	Age       time.Duration
	Unindexed uint64
}

// Count returns the number of entities that [List] would yield. Without a
// prefix or an index, it does not need to scan them.
func Count[S proto.Message](ctx context.Context, c *Client, kind entity.Name[S], opts ...ListOptions) (Counted, error) {
	o := lastOf(opts)
	sel, err := o.selection(string(kind))
	if err != nil {
		return Counted{}, err
	}
	var res *writv1.CountResponse
	err = c.search(ctx, countTimeout, func(ctx context.Context, s writv1.CatalogServiceClient) (err error) {
		res, err = s.Count(ctx, &writv1.CountRequest{Selection: sel, Consistency: consistency(o.Stale)})
		return err
	})
	return Counted{res.GetCount(), res.GetAge().AsDuration(), res.GetUnindexed()}, err
}

// ShowOptions are the options of Show.
type ShowOptions struct {
	// Limit is the maximum length of each list in the response, such as the commands or the timers. It can be
	// up to 1,000, and the default is 20.
	Limit uint32
	// Stale lets any replica answer, so the result may be out of date.
	Stale bool
	// Table names a table whose entries Show also returns, starting at the key From. This needs the "view"
	// permission.
	Table, From string
}

// Show returns an entity with its latest commands, its lanes and its timers.
func (c *Client) Show(ctx context.Context, kind, id string, opts ...ShowOptions) (res *writv1.ShowResponse, err error) {
	if err := checkNames(kind, id); err != nil {
		return nil, err
	}
	o := lastOf(opts)
	err = c.search(ctx, pageTimeout, func(ctx context.Context, s writv1.CatalogServiceClient) (err error) {
		res, err = s.Show(ctx, &writv1.ShowRequest{
			Entity: &writv1.EntityRef{Kind: kind, Id: id}, Limit: o.Limit, Consistency: consistency(o.Stale), Table: o.Table, TableFrom: []byte(o.From),
		})
		return err
	})
	return res, err
}

// These are the timeouts of one attempt to list or to count entities. They are long, because an interrupted
// scan is wasted work and busy nodes throttle scans. countTimeout is too long to detect a dead node, so a
// count relies on keepalive pings for that.
const (
	pageTimeout  = 8 * time.Second
	countTimeout = time.Hour
)

// search calls the catalog service, with retries.
func (c *Client) search(ctx context.Context, timeout time.Duration, try func(context.Context, writv1.CatalogServiceClient) error) error {
	k := c.newCall(false, nil)
	k.search, k.timeout = try, timeout
	return k.run(ctx)
}
