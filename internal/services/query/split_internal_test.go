package query

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/base/format"
	"writ/base/model"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
	"writ/sharding"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// splitting is a service over stores that the test splits. Its map stays that of the start, so
// it learns of each split only by a refusal.
type splitting struct {
	*Service
	t        *testing.T
	now      sharding.Map
	stores   sync.Map // *alone by shard
	versions map[string]uint64
	state    []byte // what write stores
	indexed  []byte
	// beforeCall runs on the way of each call to a shard.
	beforeCall func(*nodev1.SearchRequest)
}

func newSplitting(t *testing.T, initial uint32, entities int) *splitting {
	t.Helper()
	s := &splitting{t: t, now: sharding.Unsplit(initial), versions: map[string]uint64{}, beforeCall: func(*nodev1.SearchRequest) {}}
	for shard := range initial {
		store, err := persistence.Create(persistence.Config{
			Path: filepath.Join(t.TempDir(), "shard"), ClusterID: "c", Shard: shard, Range: s.now.Tree().Range(shard), Epoch: 1, Generation: 1, GenerationWidth: time.Hour,
		})
		s.must(err)
		s.add(shard, store)
	}
	k := entity.NewKind[*testingv1.Told]("memo")
	entity.On(k, func(*entity.Context, *testingv1.Told, *testingv1.Told) error { return nil })
	entity.Index(k, "text", (*testingv1.Told).GetText)
	registry, err := entity.NewRegistry(k)
	s.must(err)
	s.Service = New(Config{
		Registry: registry, ClusterID: func() string { return "c" }, Logger: slog.New(slog.DiscardHandler),
		Map:     func() sharding.Map { return sharding.Unsplit(initial) },
		Sealed:  func(shard uint32) bool { return s.leader(shard).Seal() != nil },
		Replica: func(shard uint32) Replica { return Replica{Store: s.leader(shard).Store, Leadership: s.leader(shard)} },
		Route: func(ctx context.Context, req *nodev1.SearchRequest, local Search) (*nodev1.SearchResponse, error) {
			s.beforeCall(req)
			return local(ctx, req)
		},
	})
	for i := range entities {
		s.write(fmt.Sprintf("%03d", i))
	}
	return s
}

func (s *splitting) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *splitting) add(shard uint32, store *persistence.Store) {
	s.t.Cleanup(func() { _ = store.Close() })
	leader := &alone{Store: store}
	leader.format.Store(format.Max)
	s.stores.Store(shard, leader)
}

func (s *splitting) leader(shard uint32) *alone {
	leader, _ := s.stores.Load(shard)
	return leader.(*alone)
}

func (s *splitting) write(ids ...string) {
	for _, id := range ids {
		ref := entity.Ref{Tenant: "t", Kind: "memo", ID: id}
		s.leader(s.now.Locate(ref)).Propose(&recordv1.Record{Body: &recordv1.Record_Commit{Commit: &recordv1.Commit{
			Entity: model.RecordRef(ref), BaseVersion: s.versions[id],
			Mutations: []*recordv1.Mutation{{Bucket: recordv1.Bucket_STATE, Value: &recordv1.Payload{Type: "writ.testing.v1.Told", Data: s.state}, Indexed: s.indexed}},
		}}}, s.must)
		s.versions[id]++
	}
}

// split starts the children before it seals the parent, so that no call has to wait for them.
func (s *splitting) split(shard uint32) {
	parent := s.leader(shard)
	low, high := s.now.Tree().Children(shard)
	var children [2]persistence.Child
	for i, child := range [...]uint32{low, high} {
		children[i] = persistence.Child{Path: filepath.Join(s.t.TempDir(), "shard"), Shard: child, Range: s.now.Tree().Range(child), Generation: 1, Configuration: []byte{1}}
	}
	s.must(parent.Halve(s.t.Context(), children))
	for _, child := range children {
		store, err := persistence.OpenOrphan(child.Path)
		s.must(err)
		s.add(child.Shard, store.Store)
	}
	parent.Propose(&recordv1.Record{Body: &recordv1.Record_Seal{Seal: persistence.SealOf(children)}}, s.must)
	s.now = s.now.Split(shard)
}

var errCaughtUp = errors.New("caught up")

// catchUp returns the ids that a stream delivers until it has caught up, and its cursor.
func (s *splitting) catchUp(req *writv1.WatchRequest) (ids []string, cursor string) {
	s.t.Helper()
	if err := s.Watch(s.t.Context(), "t", req, func(batch *writv1.WatchResponse) error {
		for _, e := range batch.GetEntities() {
			ids = append(ids, e.GetId())
		}
		cursor = batch.GetCursor()
		if batch.GetCaughtUp() {
			return errCaughtUp
		}
		return nil
	}); !errors.Is(err, errCaughtUp) {
		s.t.Fatal(err)
	}
	slices.Sort(ids)
	return ids, cursor
}

func TestStoredCursorsHoldAcrossSplits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSplitting(t, 2, 40)
		_, kind := s.catchUp(&writv1.WatchRequest{Kind: "memo"})
		_, one := s.catchUp(&writv1.WatchRequest{Kind: "memo", Id: "001"})
		if stored := (&nodev1.ChangeCursor{}); !scopeOf("watch", "t", "memo", "").read(kind, stored) ||
			slices.ContainsFunc(stored.GetShards(), func(p *nodev1.ChangePlace) bool { return p.GetShard() != 0 }) {
			t.Errorf("before any split, a cursor must be positional, as earlier versions wrote it: %v", stored)
		}
		for round, shards := range [][]uint32{{0}, {1, 3}, {9, 2, 4}} {
			var want []string
			for i := range 12 {
				want = append(want, fmt.Sprintf("%03d", 1+i*(round+1)))
			}
			s.write(want[:6]...)
			for _, shard := range shards {
				s.split(shard)
			}
			s.write(want[6:]...)
			var got []string
			got, kind = s.catchUp(&writv1.WatchRequest{Kind: "memo", Cursor: kind})
			if !slices.Equal(got, want) {
				t.Errorf("round %d: the kind's stream has %v, want %v", round, got, want)
			}
			got, one = s.catchUp(&writv1.WatchRequest{Kind: "memo", Id: "001", Cursor: one})
			if len(got) != 1 {
				t.Errorf("round %d: the entity's stream has %v, want its one change", round, got)
			}
		}
		if got, _ := s.catchUp(&writv1.WatchRequest{Kind: "memo", Existing: true}); len(got) != 40 {
			t.Errorf("a new stream has %d entities, want 40", len(got))
		}
	})
}

func TestOpenStreamFollowsSplitsAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSplitting(t, 1, 20)
		var mu sync.Mutex
		seen := map[string]uint64{}
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		wg.Go(func() {
			if err := s.Watch(ctx, "t", &writv1.WatchRequest{Kind: "memo", Existing: true}, func(batch *writv1.WatchResponse) error {
				mu.Lock()
				defer mu.Unlock()
				for _, e := range batch.GetEntities() {
					seen[e.GetId()] = e.GetVersion()
				}
				return nil
			}); ctx.Err() == nil {
				t.Errorf("the stream has ended: %v", err)
			}
		})
		for _, shard := range []uint32{0, 2, 5} {
			synctest.Wait()
			s.split(shard)
			s.write(slices.Collect(maps.Keys(s.versions))...)
			<-time.After(maxWait / 2)
			mu.Lock()
			if !maps.Equal(seen, s.versions) {
				t.Errorf("after the split of %d: %v, want %v", shard, seen, s.versions)
			}
			mu.Unlock()
		}
	})
}

// No shard returns a large state before there is memory for it. Here only one reservation fits at a time, so a
// search that waited while it held one would deadlock.
func TestLargeAnswersReserveMemory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const size = 300 << 10
		s := newSplitting(t, 8, 30)
		s.state, s.bytes = make([]byte, size), 256<<10
		want := slices.Sorted(maps.Keys(s.versions))
		s.write(want[5:20]...)
		memory := make(chan int64, 1)
		s.cfg.Reserve = func(_ context.Context, _ string, bytes int64) (func(), error) {
			memory <- bytes
			return func() { <-memory }, nil
		}
		s.cfg.Route = func(ctx context.Context, req *nodev1.SearchRequest, local Search) (*nodev1.SearchResponse, error) {
			res, err := local(ctx, req)
			if proto.Size(res) > size && (req.GetMaxBytes() < size || len(memory) == 0) {
				t.Errorf("%v got a large answer without a reservation", req)
			}
			return res, err
		}
		var listed []string
		for req := (&writv1.ListRequest{Selection: &writv1.Selection{Kind: "memo"}, States: true}); listed == nil || req.GetPageToken() != ""; {
			page, err := s.List(t.Context(), "t", req)
			s.must(err)
			for _, e := range page.GetEntities() {
				listed = append(listed, e.GetId())
			}
			req.PageToken = page.GetNextPageToken()
		}
		if watched, _ := s.catchUp(&writv1.WatchRequest{Kind: "memo", Existing: true}); !slices.Equal(listed, want) || !slices.Equal(watched, want) {
			t.Errorf("listed %v, watched %v", listed, watched)
		}
		one, _ := s.catchUp(&writv1.WatchRequest{Kind: "memo", Id: want[5], Existing: true})
		shown, err := s.Show(t.Context(), "t", &writv1.ShowRequest{Entity: &writv1.EntityRef{Kind: "memo", Id: want[5]}})
		if len(one) != 1 || len(shown.GetEntity().GetState().GetValue()) != size || len(memory) > 0 {
			t.Errorf("one entity: watched %v, shown with %v; %d reservations are left", one, err, len(memory))
		}
	})
}

func TestListsAndCountsAcrossSplits(t *testing.T) {
	t.Parallel()
	const entities = 90
	s := newSplitting(t, 1, entities)
	req, got := &writv1.ListRequest{Selection: &writv1.Selection{Kind: "memo"}, PageSize: 20}, []string{}
	for next := []uint32{0, 1, 4}; ; next = next[min(1, len(next)):] {
		page, err := s.List(t.Context(), "t", req)
		s.must(err)
		for _, e := range page.GetEntities() {
			got = append(got, e.GetId())
		}
		req.PageToken = page.GetNextPageToken()
		if req.GetPageToken() == "" {
			break
		}
		if len(next) > 0 {
			s.split(next[0])
		}
	}
	if want := slices.Sorted(maps.Keys(s.versions)); !slices.Equal(got, want) {
		t.Errorf("the pages have %v, want %v", got, want)
	}
	// These two split after the walk has read their siblings.
	s.beforeCall = func(req *nodev1.SearchRequest) {
		if req.GetShard() == 2 && req.GetList() != nil || req.GetShard() == 10 && req.GetUsage() != nil {
			s.split(req.GetShard())
		}
	}
	if res, err := s.Count(t.Context(), "t", &writv1.CountRequest{Selection: req.GetSelection()}); res.GetCount() != entities {
		t.Errorf("count: %v, %v", res, err)
	}
	if usage, err := s.Usage(t.Context()); usage["t"].GetEntities() != entities {
		t.Errorf("usage: %v, %v", usage, err)
	}
	for id := range s.versions {
		if res, err := s.Show(t.Context(), "t", &writv1.ShowRequest{Entity: &writv1.EntityRef{Kind: "memo", Id: id}}); res.GetEntity().GetVersion() != 1 {
			t.Errorf("show %s: %v, %v", id, res, err)
		}
	}
}

// A stream of several tenants resumes after each batch here, in the middle of scans and across a split.
func TestStreamOfTenants(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSplitting(t, 1, 0)
		stored := map[entity.Ref]uint64{}
		commit := func(ref entity.Ref, mutations ...*recordv1.Mutation) {
			s.leader(s.now.Locate(ref)).Propose(&recordv1.Record{Body: &recordv1.Record_Commit{Commit: &recordv1.Commit{
				Entity: model.RecordRef(ref), BaseVersion: stored[ref], Mutations: mutations,
			}}}, s.must)
			stored[ref]++
		}
		writeAll := func(entities int) {
			for _, tenant := range []string{"a", "b", "c", "aa"} {
				for i := range 2 * entities {
					commit(entity.Ref{Tenant: tenant, Kind: []string{"memo", "other"}[i%2], ID: fmt.Sprint(i)},
						&recordv1.Mutation{Bucket: recordv1.Bucket_STATE, Value: &recordv1.Payload{Type: "writ.testing.v1.Told"}})
				}
			}
		}
		for _, tenants := range [][]string{nil, {"0", "aa", "b"}} {
			seen, cursor := map[entity.Ref]uint64{}, ""
			s.beforeCall = func(req *nodev1.SearchRequest) { // each position in a cursor is sent back to its shard
				if named := req.GetChanges().GetPlace().GetTenant(); tenants != nil && named != "" && !slices.Contains(tenants, named) {
					t.Errorf("a cursor for %q names the tenant %s", tenants, named)
				}
			}
			catchUp := func() {
				t.Helper()
				for complete := false; !complete; {
					if err := s.WatchTenants(t.Context(), tenants, &writv1.WatchRequest{Kind: "memo", Existing: true, Cursor: cursor}, func(b *writv1.WatchResponse) error {
						for _, e := range b.GetEntities() {
							seen[entity.Ref{Tenant: e.GetTenant(), Kind: "memo", ID: e.GetId()}] = e.GetVersion()
						}
						cursor, complete = b.GetCursor(), b.GetCompleteUntil() != nil
						if complete || len(b.GetEntities()) > 0 {
							return errCaughtUp
						}
						return nil
					}); !errors.Is(err, errCaughtUp) {
						t.Fatal(err)
					}
				}
				want := maps.Clone(stored)
				maps.DeleteFunc(want, func(r entity.Ref, _ uint64) bool {
					return r.Kind != "memo" || (tenants != nil && !slices.Contains(tenants, r.Tenant))
				})
				if !maps.Equal(seen, want) {
					t.Fatalf("tenants %q: got %v, want %v", tenants, seen, want)
				}
			}
			// This fills a batch at the end of a tenant, where the cursor moves on to the next one.
			commit(entity.Ref{Tenant: "0", Kind: "memo", ID: "only"},
				&recordv1.Mutation{Bucket: recordv1.Bucket_STATE, Value: &recordv1.Payload{Type: "writ.testing.v1.Told", Data: make([]byte, narrowAnswer*2/3)}})
			writeAll(60)
			catchUp()
			commit(entity.Ref{Tenant: "b", Kind: "memo", ID: "0"}) // only the version changes
			catchUp()
			writeAll(70)
			s.split(s.now.Shards()[0])
			catchUp()
			if err := s.WatchTenants(t.Context(), []string{"a"}, &writv1.WatchRequest{Kind: "memo", Cursor: cursor}, nil); entity.ReasonOf(err) != entity.Expired {
				t.Errorf("a cursor of other tenants: %v", err)
			}
		}
	})
}
