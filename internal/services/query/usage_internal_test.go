package query

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/format"
	"writ/base/model"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// Both the entities of one tenant and the table of one entity take more than one piece.
func TestUsageCountsEverythingOnce(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	store, err := persistence.Create(persistence.Config{
		Path: filepath.Join(t.TempDir(), "shard"), ClusterID: "c", Range: sharding.Range{Last: math.MaxUint64}, Epoch: 1, Generation: 1, GenerationWidth: time.Hour,
	})
	must(err)
	defer func() { _ = store.Close() }()
	leadership := &alone{Store: store}
	leadership.format.Store(format.Max)
	value, want := &recordv1.Payload{Type: "t", Data: []byte("123")}, map[string]*nodev1.TenantStorage{}
	var withTables uint64
	put := func(tenant, kind, id string, entries int, deleted bool) {
		commit, sum := &recordv1.Commit{Entity: &recordv1.Ref{Tenant: tenant, Kind: kind, Id: id}, Tombstone: deleted}, storageOf(want, tenant)
		sum.StateBytes += uint64(len(id))
		if deleted {
			sum.Deleted++
		} else {
			sum.Entities, sum.StateBytes = sum.GetEntities()+1, sum.GetStateBytes()+3
			commit.Mutations = []*recordv1.Mutation{{Bucket: recordv1.Bucket_STATE, Value: value}}
		}
		withTables += uint64(min(entries, 1))
		for i := range entries {
			key := fmt.Append(nil, "table\x00", i)
			commit.Mutations = append(commit.Mutations, &recordv1.Mutation{Bucket: recordv1.Bucket_TABLES, Subkey: key, Value: value})
			sum.TableBytes += uint64(len(key) + 3)
		}
		leadership.Propose(&recordv1.Record{Body: &recordv1.Record_Commit{Commit: commit}}, must)
	}
	for i := range maxScanned {
		put("many", "a", fmt.Sprint(i), i%3, i%9 == 0)
	}
	put("many", "b", "x", 0, false)
	put("a table", "a", "x", maxScanned+10, false)
	put("a table", "a", "y", 1, false)
	pieces := 0
	registry, err := model.NewRegistry()
	must(err)
	service := New(Config{
		Registry:  registry,
		ClusterID: func() string { return "c" }, Map: func() sharding.Map { return sharding.Unsplit(1) }, Logger: slog.New(slog.DiscardHandler),
		Replica: func(uint32) Replica { return Replica{Store: store, Leadership: leadership} },
		Route: func(ctx context.Context, req *nodev1.SearchRequest, local Search) (*nodev1.SearchResponse, error) {
			pieces++
			return local(ctx, req)
		},
	})
	got, err := service.Usage(t.Context())
	if err != nil || pieces < 3 || !proto.Equal(&nodev1.SearchUsage{Tenants: got}, &nodev1.SearchUsage{Tenants: want}) {
		t.Errorf("in %d pieces: %v, %v; want %v", pieces, got, err, want)
	}

	pieces = 0
	stored, err := service.CountStored(t.Context(), &nodev1.CountStoredRequest{Kind: "a"})
	wantStored := &nodev1.CountStoredResponse{Kinds: map[string]*nodev1.KindStorage{"a": {
		States: map[string]uint64{"t": want["many"].GetEntities() - 1 + 2},
		Tables: map[string]*nodev1.KindStorage_Table{"table": {Entities: map[string]uint64{"t": withTables}}},
	}}}
	if err != nil || pieces < 2 || !proto.Equal(stored, wantStored) {
		t.Errorf("by type, in %d pieces: %v, %v; want %v", pieces, stored, err, wantStored)
	}

	// "writ check" compares the messages of all kinds that it gets.
	value = &recordv1.Payload{Type: "writ.sink.v1.Ledger", Data: []byte("\x78\x01")}
	put("many", "vendor", "x", 0, false)
	for _, own := range []bool{false, true} {
		stored, err := service.CountStored(t.Context(), &nodev1.CountStoredRequest{OwnKinds: own})
		if err != nil || stored.GetKinds()["a"] == nil || (stored.GetKinds()["vendor"] != nil) != own {
			t.Errorf("with own kinds %v: %v, %v", own, stored, err)
		}
	}
}
