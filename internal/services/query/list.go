package query

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strconv"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"writ/actors/apps/journal"
	"writ/base/fieldtype"
	"writ/base/model"
	"writ/internal/api/route"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/sharding"
)

const (
	defaultPage = 100
	maxPage     = 10_000
	// maxID is the length of the longest id that a store can hold, regardless of the configured limits.
	maxID = 32 << 10
)

// List returns one page of the entities that match a selection.
func (s *Service) List(ctx context.Context, tenant string, req *writv1.ListRequest) (*writv1.ListResponse, error) {
	shards, err := s.shards()
	if err != nil {
		return nil, err
	}
	sel, field, err := s.withIndexKeys(req.GetSelection())
	if err != nil {
		return nil, err
	}
	size := min(cmp.Or(req.GetPageSize(), defaultPage), maxPage)
	list := &nodev1.SearchList{Selection: sel, After: &nodev1.ListPlace{}, States: req.GetStates(), Limit: size, Bytes: uint32(s.bytes)}
	scope := scopeOf("list", tenant, sel.GetKind(), sel.GetPrefix(), sel.GetIndex(), sel.GetValue(), sel.GetFrom(), sel.GetTo())
	if token := req.GetPageToken(); token != "" && !scope.read(token, list.GetAfter()) {
		return nil, model.Errorf(model.Invalid, "the page token is invalid or belongs to another list: pass it unchanged, with the same selection")
	}
	parts, all, err := s.gather(ctx, tenant, shards, req.GetConsistency(), list)
	if err != nil {
		return nil, err
	}
	entities, last := merge(parts, int(size), s.bytes)
	if field != nil {
		for _, e := range entities {
			e.IndexValue = fieldtype.IndexKeyText(field, e.GetIndexValue())
		}
	}
	res := &writv1.ListResponse{Entities: entities, Age: all.GetAge(), Unindexed: all.GetUnindexed()}
	if last != nil {
		res.NextPageToken, err = scope.token(last)
	}
	return res, err
}

// Count returns the number of entities that match a selection.
func (s *Service) Count(ctx context.Context, tenant string, req *writv1.CountRequest) (*writv1.CountResponse, error) {
	shards, err := s.shards()
	if err != nil {
		return nil, err
	}
	sel, _, err := s.withIndexKeys(req.GetSelection())
	if err != nil {
		return nil, err
	}
	_, all, err := s.gather(ctx, tenant, shards, req.GetConsistency(), &nodev1.SearchList{Selection: sel})
	return all, err
}

// gather sends a list request to all shards. It returns the responses to merge, and the sum of their counts.
func (s *Service) gather(ctx context.Context, tenant string, shards sharding.Map, consistency writv1.Consistency, list *nodev1.SearchList) (
	parts []*nodev1.SearchResponse, all *writv1.CountResponse, err error,
) {
	if list.Revision, err = s.checkSelection(list.GetSelection()); err != nil {
		return nil, nil, err
	}
	list.Selection = proto.CloneOf(list.GetSelection())
	if list.Selection.Value != nil {
		list.Selection.Value = new(model.IndexValue(list.GetSelection().GetValue()))
	}
	leader := consistency != writv1.Consistency_STALE
	parts, err = s.askNodes(ctx, tenant, shards, leader, list)
	if errors.Is(err, errDeclined) {
		parts, err = s.askShards(ctx, tenant, shards, leader, list)
	}
	if err != nil {
		return nil, nil, err
	}
	var failed uint64
	var age int64
	all = &writv1.CountResponse{}
	for _, p := range parts {
		all.Count += p.GetCount()
		all.Unindexed += p.GetUnindexed()
		failed, age = failed+p.GetFailed(), max(age, p.GetAgeNanos())
	}
	if all.GetUnindexed() > 0 && !list.GetSelection().GetPartial() {
		return nil, nil, incomplete(list.GetSelection(), all.GetUnindexed(), failed)
	}
	// An empty list of a read model may only mean that its first rebuild has not created any entities yet. So
	// check that the read model has a serving revision. For a list that is not empty, the shards that hold
	// the entities have already checked this.
	if sel := list.GetSelection(); all.GetCount() == 0 && !sel.GetPartial() && s.isModel(sel.GetKind()) {
		if err := s.checkServing(ctx, journal.Model{Tenant: tenant, Kind: sel.GetKind()}); err != nil {
			return nil, nil, err
		}
	}
	all.Age = durationpb.New(time.Duration(age))
	return parts, all, nil
}

// askShards sends a list request to each shard by itself.
func (s *Service) askShards(ctx context.Context, tenant string, shards sharding.Map, leader bool, list *nodev1.SearchList) ([]*nodev1.SearchResponse, error) {
	// Each shard returns at least one entity, however large. Merge such answers as they arrive, and keep only
	// what fits into the page.
	var mu sync.Mutex
	large := &nodev1.SearchResponse{}
	parts, err := route.AllShards(ctx, shards, func(ctx context.Context, shard uint32) (*nodev1.SearchResponse, error) {
		var held reservation
		defer held.free()
		share := shareOf(list, shards.Tree(), shard)
		res, err := s.part(ctx, &held, &nodev1.SearchRequest{
			Shard: shard, Tenant: tenant, Leader: leader, Call: &nodev1.SearchRequest_List{List: share},
			MaxBytes: max(2*uint64(share.GetBytes()), smallAnswer),
		})
		if held.release != nil {
			mu.Lock()
			defer mu.Unlock()
			large.Entities, large.Last = merge([]*nodev1.SearchResponse{large, res}, int(list.GetLimit()), s.bytes)
			large.Entities, res.Entities = slices.Clone(large.GetEntities()), nil
		}
		return res, err
	})
	return append(parts, large), err
}

// shareOf returns the limits to request from one shard for a page. It scales the page's limits to the
// fraction of the hash space that the shard owns, because hashes spread entities evenly. It adds a margin of
// three standard deviations, so that pages are rarely short.
func shareOf(page *nodev1.SearchList, tree sharding.Tree, shard uint32) *nodev1.SearchList {
	share, parts := proto.CloneOf(page), uint32(tree)<<tree.Depth(shard)
	share.Limit = shareOfLimit(page.GetLimit(), tree, shard)
	share.Bytes = page.GetBytes() / parts
	return share
}

func shareOfLimit(limit uint32, tree sharding.Tree, shard uint32) uint32 {
	mean := float64(limit) / float64(uint32(tree)<<tree.Depth(shard))
	return min(limit, uint32(mean+3*math.Sqrt(mean))+3)
}

// part sends a search request to one shard, and returns the response. If the request only counts entities,
// part repeats it until the whole shard is counted.
func (s *Service) part(ctx context.Context, held *reservation, req *nodev1.SearchRequest) (*nodev1.SearchResponse, error) {
	var before *nodev1.SearchResponse
	for {
		res, err := s.askWithin(ctx, req, held)
		if err != nil {
			return nil, err
		}
		res.Count += before.GetCount()
		res.Unindexed, res.AgeNanos = max(res.GetUnindexed(), before.GetUnindexed()), max(res.GetAgeNanos(), before.GetAgeNanos())
		if req.GetList().GetLimit() > 0 || res.GetLast() == nil {
			return res, nil
		}
		before, req.GetList().After = res, res.GetLast()
	}
}

func incomplete(sel *writv1.Selection, unindexed, failed uint64) error {
	e := model.Errorf(model.NotExecuted, "index %q of kind %q is being built and still lacks %d entities: make sure that all nodes declare it and retry, or ask for a partial answer",
		sel.GetIndex(), sel.GetKind(), unindexed).Retry(250 * time.Millisecond)
	if failed > 0 {
		e = model.Errorf(model.HandlerPanic, "the function of index %q of kind %q has failed for %d entities, see the nodes' logs: fix it, or ask for a partial answer",
			sel.GetIndex(), sel.GetKind(), failed)
	}
	return e.With("unindexed", strconv.FormatUint(unindexed, 10))
}

// checkSelection validates a selection, and returns the revision of its index. It refuses selections whose
// result would be misleading, such as an inverted range.
func (s *Service) checkSelection(sel *writv1.Selection) (uint32, error) {
	def, err := s.cfg.Registry.Find(sel.GetKind())
	if err != nil {
		return 0, err
	}
	var problem string
	switch exact, ranged := sel.Value != nil, sel.GetFrom() != "" || sel.GetTo() != ""; {
	case len(sel.GetPrefix()) > maxID:
		problem = "the prefix is longer than any id"
	case sel.GetIndex() == "" && (exact || ranged):
		problem = "value, from and to are for an index: name one"
	case sel.GetIndex() == "":
		return 0, nil
	case exact && ranged:
		problem = "give either a value, or from and to"
	case exact && sel.GetValue() == "":
		problem = "the value is empty, and an index leaves such entities out: give one, or leave it out for all entities in the index (in Go, set AnyValue)"
	case sel.GetDeleted():
		problem = "deleted entities are in no index: list them without one"
	case max(len(sel.GetFrom()), len(sel.GetTo())) > model.IndexOrderBytes:
		problem = "from and to have at most " + strconv.Itoa(model.IndexOrderBytes) + " bytes"
	case sel.GetTo() != "" && sel.GetFrom() > sel.GetTo():
		problem = "from is greater than to: values are compared as text, so write numbers with leading zeros"
	default:
		return def.IndexRevision(sel.GetIndex())
	}
	return 0, model.Errorf(model.Invalid, "%s", problem)
}

// merge combines the shards' responses into one sorted page. If a shard's response was truncated, the page
// does not go beyond that response's end, because that shard's later entities would be missing from it.
func merge(parts []*nodev1.SearchResponse, size, bytes int) (page []*writv1.Entity, last *nodev1.ListPlace) {
	for _, p := range parts {
		page = append(page, p.GetEntities()...)
		if p.GetLast() != nil && (last == nil || placeOf(p.GetLast()).Compare(placeOf(last)) < 0) {
			last = p.GetLast()
		}
	}
	at := func(e *writv1.Entity) persistence.Place {
		return persistence.Place{Value: e.GetIndexValue(), ID: e.GetId()}
	}
	slices.SortFunc(page, func(a, b *writv1.Entity) int { return at(a).Compare(at(b)) })
	for i, e := range page {
		if last != nil && at(e).Compare(placeOf(last)) > 0 {
			return page[:i], last
		}
		bytes -= sizeOf(e)
		if i == size || i > 0 && bytes < 0 {
			return page[:i], placeOfEntity(page[i-1])
		}
	}
	return page, last
}

func placeOf(p *nodev1.ListPlace) persistence.Place {
	return persistence.Place{Value: p.GetValue(), ID: p.GetId()}
}
