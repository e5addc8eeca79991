package query

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/proto"

	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
	testingv1 "writ/test/proto/writ/testing/v1"
)

func (s *splitting) writeIndexed(id, value string, padding int) {
	revision, err := s.cfg.Registry.Kind("memo").IndexRevision("text")
	s.must(err)
	s.state, _ = proto.Marshal(&testingv1.Told{Text: value + strings.Repeat(" ", padding)})
	s.indexed, _ = proto.Marshal(&recordv1.Indexed{Values: []*recordv1.IndexValue{{Name: "text", Revision: revision, Value: value}}})
	s.write(id)
}

// spread puts the shards on a number of nodes. With 0, each shard is asked by itself.
func (s *splitting) spread(nodes uint32) {
	s.cfg.Group = nil
	if nodes > 0 {
		s.cfg.Group = func(shard uint32, _ bool) string { return fmt.Sprint(shard % nodes) }
	}
}

func (s *splitting) allPages(sel *writv1.Selection, size uint32) (all []*writv1.Entity) {
	sel.Kind = "memo"
	for req := (&writv1.ListRequest{Selection: sel, PageSize: size, States: true}); ; {
		res, err := s.List(s.t.Context(), "t", req)
		s.must(err)
		all = append(all, res.GetEntities()...)
		req.PageToken = res.GetNextPageToken()
		if req.GetPageToken() == "" {
			return all
		}
	}
}

func TestListsOfNodesEqualThoseOfShards(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	t.Log("seed", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	s := newSplitting(t, 8, 0)
	value := func() string { return fmt.Sprint(10 + r.IntN(20)) }
	for round, padding := range []int{10, 15_000, 100_000, 10} {
		for range 200 {
			s.writeIndexed(fmt.Sprint(r.IntN(300)), value(), r.IntN(padding))
		}
		if round == 3 {
			s.split(2)
		}
		for _, sel := range []*writv1.Selection{{}, {Index: "text", Prefix: "1"}, {Index: "text", Value: new(value())}, {Index: "text", From: "12", To: "27"}} {
			s.spread(0)
			want := s.allPages(sel, 1000)
			for _, nodes := range []uint32{1, 3} {
				s.spread(nodes)
				size := uint32(1) << r.IntN(10)
				if got := s.allPages(sel, size); !slices.EqualFunc(got, want, func(a, b *writv1.Entity) bool { return proto.Equal(a, b) }) {
					t.Fatalf("round %d: %v on %d nodes in pages of %d has %d entities, want %d", round, sel, nodes, size, len(got), len(want))
				}
			}
		}
	}
}

func TestListCallsNodesAndFollowsChanges(t *testing.T) {
	t.Parallel()
	s := newSplitting(t, 8, 0)
	for i := range 100 {
		s.writeIndexed(fmt.Sprint(i), fmt.Sprint(100+i), 0)
	}
	s.writeIndexed("50", "150", s.bytes/4)
	s.spread(2)
	var calls atomic.Int64
	leave := sync.OnceFunc(func() { s.writeIndexed("0", "999", 0) })
	s.beforeCall = func(req *nodev1.SearchRequest) {
		calls.Add(1)
		if req.GetShards().GetUntil() != nil {
			leave()
		}
	}
	if found := s.allPages(&writv1.Selection{Index: "text", Value: new("150")}, 10); len(found) != 1 || calls.Swap(0) != 2 {
		t.Errorf("a lookup must call each node once, and finds %v", found)
	}
	page, err := s.List(t.Context(), "t", &writv1.ListRequest{Selection: &writv1.Selection{Kind: "memo", Index: "text"}, PageSize: 10, States: true})
	s.must(err)
	if found := page.GetEntities(); len(found) != 9 || found[0].GetId() != "1" || calls.Load() != 4 {
		t.Errorf("%d calls have found %v, although the first entity has left the page", calls.Load(), found)
	}
}

func TestLargeStatesNeedNoCallForEachShard(t *testing.T) {
	t.Parallel()
	const entities = 20
	s := newSplitting(t, 8, 0)
	for i := range entities {
		s.writeIndexed(fmt.Sprint(i), "a", s.bytes/6)
	}
	s.spread(1)
	s.beforeCall = func(req *nodev1.SearchRequest) {
		if req.GetShards() == nil {
			t.Error("the node has declined a page")
		}
	}
	sel := &writv1.Selection{Kind: "memo", Index: "text", Value: new("a")}
	want := s.allPages(sel, 1000)
	for _, e := range want {
		e.State = nil
	}
	page, err := s.List(t.Context(), "t", &writv1.ListRequest{Selection: sel, PageSize: 1000})
	s.must(err)
	if len(want) != entities || !slices.EqualFunc(page.GetEntities(), want, func(a, b *writv1.Entity) bool { return proto.Equal(a, b) }) {
		t.Errorf("with states, it finds %v, and without them %v", want, page.GetEntities())
	}
}
