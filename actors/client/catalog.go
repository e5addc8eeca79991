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

// ListOptions say which entities of a kind are meant. The zero value means all that have a state.
type ListOptions struct {
	// Prefix is what their ids begin with.
	Prefix string
	// Index names an index of the kind. Their value in it is Value; or it is at least From and
	// less than To, of which one may be empty; or, with AnyValue, they only have one. So a
	// Value that is empty by mistake is an error, and does not select everything.
	Index, Value, From, To string
	AnyValue               bool
	// Partial takes what an index has while it lacks entities. Otherwise a call waits for an
	// index that is being built.
	Partial bool
	// Deleted entities too.
	Deleted bool
	// Stale lets any replica answer.
	Stale bool
	// States brings each entity's state.
	States bool
	// PageSize is the most that one call fetches, up to 10,000; 0: 1,000.
	PageSize uint32
	// PageToken goes on behind the page whose Next it was.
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

// Entity is an entity in a list or in a stream of changes. A caller that does not know the
// state's type names the kind as an entity.Name[proto.Message].
type Entity[S proto.Message] struct {
	ID      string
	Version uint64
	Deleted bool
	// State is nil if the entity is deleted, and in a list without States.
	State S
	// IndexValue is set in a list by index.
	IndexValue string
}

func entitiesOf[S proto.Message](list []*writv1.Entity) ([]Entity[S], error) {
	entities := make([]Entity[S], len(list))
	for i, e := range list {
		state, err := as[S](unpack(e.GetState()))
		if err != nil {
			return nil, fmt.Errorf("entity %q: %w", e.GetId(), err)
		}
		entities[i] = Entity[S]{e.GetId(), e.GetVersion(), e.GetDeleted(), state, e.GetIndexValue()}
	}
	return entities, nil
}

// Page is a part of a list. It may be short, or empty, without being the last.
type Page[S proto.Message] struct {
	Entities []Entity[S]
	// Next is the PageToken of the next page, "" on the last one.
	Next string
	// Age says how old a stale answer may be, and Unindexed how many entities a partial one
	// has not considered.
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
	entities, err := entitiesOf[S](res.GetEntities())
	return Page[S]{entities, res.GetNextPageToken(), res.GetAge().AsDuration(), res.GetUnindexed()}, err
}

// List yields the entities of a kind: by their value in the index, if there is one, then short
// ids before long ones, then by id. It holds one page at a time, and retries each like Read.
// An entity that stays in its place all the while comes exactly once; one whose value changes
// may come twice, or not at all. An error is the last thing yielded.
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
			if o.PageToken = page.Next; page.Next == "" {
				return
			}
		}
	}
}

// Counted is the answer of [Count], with Age and Unindexed as in a [Page].
type Counted struct {
	Entities  uint64
	Age       time.Duration
	Unindexed uint64
}

// Count tells how many entities a whole [List] would yield. Without prefix and index it reads
// none of them.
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

// ShowOptions change one Show.
type ShowOptions struct {
	// Limit is the length of each list, up to 1,000; 0: 20.
	Limit uint32
	// Stale lets any replica answer.
	Stale bool
}

// Show returns an entity with its latest commands, its lanes and its timers.
func (c *Client) Show(ctx context.Context, kind, id string, opts ...ShowOptions) (res *writv1.ShowResponse, err error) {
	if err := checkNames(kind, id); err != nil {
		return nil, err
	}
	o := lastOf(opts)
	err = c.search(ctx, pageTimeout, func(ctx context.Context, s writv1.CatalogServiceClient) (err error) {
		res, err = s.Show(ctx, &writv1.ShowRequest{Entity: &writv1.EntityRef{Kind: kind, Id: id}, Limit: o.Limit, Consistency: consistency(o.Stale)})
		return err
	})
	return res, err
}

// An attempt that is cut short is lost work here, and busy nodes read slowly on purpose. A
// count takes as long as its call may; pings find a node that has vanished.
const (
	pageTimeout  = 8 * time.Second
	countTimeout = time.Hour
)

// search makes a call of the catalog, with retries.
func (c *Client) search(ctx context.Context, timeout time.Duration, try func(context.Context, writv1.CatalogServiceClient) error) error {
	k := c.newCall(false, nil)
	k.search, k.timeout = try, timeout
	return k.run(ctx)
}
