package query

import (
	"log/slog"
	"math"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/base/format"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
	"writ/sharding"
	testingv1 "writ/test/proto/writ/testing/v1"
)

func FuzzToken(f *testing.F) {
	f.Add("alice")
	f.Fuzz(func(t *testing.T, text string) {
		s, place := scopeOf("a", "b"), &nodev1.ListPlace{}
		s.read(text, place)
		token, err := s.token(&nodev1.ListPlace{Id: text})
		if err == nil && (!s.read("\ufeff"+token+"\r\n", place) || place.GetId() != text || scopeOf("ab", "").read(token, place)) {
			t.Errorf("token %s gives %v, or holds elsewhere", token, place)
		}
	})
}

// alone is the leadership of a shard with one replica and no log, whose time a test can move.
type alone struct {
	*persistence.Store
	format atomic.Uint32
}

func (*alone) Barrier(done func(error)) { done(nil) }

func (a *alone) Propose(rec *recordv1.Record, done func(error)) {
	rec.Epoch, rec.Term = 1, 1
	entry, _ := proto.Marshal(&recordv1.Entry{Format: a.format.Load(), Records: []*recordv1.Record{rec}})
	results, err := a.Apply(a.Meta().GetIndex()+1, 1, entry)
	done(append(results, err)[0])
}

// An entity of an earlier format and an earlier message is indexed after the upgrade, and
// leaves the index some time after that is removed.
func TestLifeOfAnIndex(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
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
		var running sync.WaitGroup
		t.Cleanup(func() { running.Wait(); _ = store.Close() })
		leadership := &alone{Store: store}
		leadership.format.Store(format.Base)
		old, _ := proto.Marshal(&testingv1.Act{Text: "x"})
		leadership.Propose(&recordv1.Record{Body: &recordv1.Record_Commit{Commit: &recordv1.Commit{
			Entity:    &recordv1.Ref{Tenant: "t", Kind: "memo", Id: "a"},
			Mutations: []*recordv1.Mutation{{Bucket: recordv1.Bucket_STATE, Value: &recordv1.Payload{Type: "writ.testing.v1.Act", Data: old}}},
		}}}, must)
		leadership.format.Store(format.Max) // like a new leader's first entry, the next one raises the shard's format
		leadership.Propose(&recordv1.Record{Body: &recordv1.Record_Checkpoint{Checkpoint: &recordv1.Checkpoint{}}}, must)
		var deployed atomic.Value
		deploy := func(index string, upgrade bool) *Service {
			k := entity.NewKind[*testingv1.Told]("memo")
			entity.On(k, func(*entity.Context, *testingv1.Told, *testingv1.Told) error { return nil })
			if upgrade {
				entity.Upgrade(k, func(a *testingv1.Act) *testingv1.Told { return &testingv1.Told{Text: a.GetText()} })
			}
			deployed.Store(k)
			if index != "" {
				entity.Index(k, index, (*testingv1.Told).GetText)
			}
			registry, err := entity.NewRegistry(k)
			must(err)
			c := New(Config{
				Registry: registry, ClusterID: func() string { return "c" }, Map: func() sharding.Map { return sharding.Unsplit(1) }, Logger: slog.New(slog.DiscardHandler),
				Replica: func(uint32) Replica {
					if deployed.Load() != k {
						return Replica{Store: store}
					}
					return Replica{Store: store, Leadership: leadership}
				},
			})
			running.Go(func() { c.Run(t.Context()) })
			synctest.Wait()
			return c
		}
		c := deploy("text", true)
		req := &writv1.ListRequest{Selection: &writv1.Selection{Kind: "memo", Index: "text", Value: new("x")}, States: true, Consistency: writv1.Consistency_STALE}
		deploy("text", false) // as in a rolling deployment: a leader that cannot read the state
		deploy("", true)
		<-time.After(keepRemoved - time.Second)
		if res, err := c.List(t.Context(), "t", req); len(res.GetEntities()) != 1 || !res.GetEntities()[0].GetState().MessageIs(&testingv1.Told{}) {
			t.Errorf("after the upgrade: %v, %v", res, err)
		}
		<-time.After(2 * checkInterval)
		if _, err := c.List(t.Context(), "t", req); entity.ReasonOf(err) != entity.NotExecuted || store.Meta().GetHashes()[recordv1.Bucket_INDEXES-1] != 0 {
			t.Errorf("after the removal: %v, %v", err, store.Meta())
		}
	})
}

func (*alone) LogTime() int64 { return 0 }
