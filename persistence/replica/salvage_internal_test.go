package replica

import (
	"errors"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/format"
	"writ/base/model"
	"writ/persistence"
	"writ/persistence/consensus"
	"writ/persistence/replica/internal/raftlog"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// The log has three commands beyond the file. The first is known to be committed, and Apply refuses the third.
func TestSalvageMarksWhatMayBeUncommitted(t *testing.T) {
	t.Parallel()
	check := func(err error) {
		t.Helper()
		noError(t, err)
	}
	dir, file, key := t.TempDir(), filepath.Join(t.TempDir(), "shard.db"), raftlog.Key{Shard: 0, Epoch: 2, Generation: 1}
	store, err := persistence.Create(persistence.Config{Path: file, ClusterID: "c", Epoch: 1, Generation: 1, Range: sharding.Range{Last: 1<<64 - 1}, GenerationWidth: time.Hour})
	check(err)
	check(store.Close())
	place := &nodev1.ShardPlacement{Epoch: key.Epoch, Replicas: []*nodev1.ReplicaPlacement{{Generation: key.Generation}}}
	check(Seed(dir, Server{Node: "n1", Incarnation: "i", Generation: 1}, &nodev1.MetaState{ClusterId: "c", Shards: []*nodev1.ShardPlacement{place}}, []string{file}))

	from, to := &recordv1.Ref{Tenant: "t", Kind: "account", Id: "x"}, &recordv1.Ref{Tenant: "t", Kind: "pay", Id: "x"}
	w := consensus.Write{Commit: 2}
	for i, version := range []uint64{0, 1, 7} {
		n := uint64(i) + 1
		data, err := proto.Marshal(&recordv1.Entry{Format: format.Max, LogTime: 1, Records: []*recordv1.Record{{Epoch: key.Epoch, Term: 1, Body: &recordv1.Record_Commit{Commit: &recordv1.Commit{
			Entity: from, BaseVersion: version, Outcome: &recordv1.Outcome{Decision: recordv1.Outcome_EXECUTED, Version: version + 1},
			Key:  &recordv1.Key{CommandType: "Deposit", Key: fmt.Append(nil, n), ExpiresAt: int64(time.Hour)},
			Rows: []*recordv1.Row{{Source: from, Destination: to, Epoch: key.Epoch, Sequence: n, LaneSequence: n, Event: &recordv1.Payload{Type: "Posted"}}},
		}}}}})
		check(err)
		w.Entries = append(w.Entries, consensus.Entry{Index: n + 1, Term: 1, Kind: consensus.KindCommand, Data: data})
	}
	h := idleHost(Config{Dir: dir, Node: "n1", Incarnation: "i", ClusterID: "c"})
	check(h.openLog())
	h.log.Log(key, 0).Write(w)
	check(h.log.Close())

	remains, err := Salvage(t.Context(), dir, t.TempDir(), "c", 1)
	check(err)
	if listed := remains.Shards[0].Uncommitted; len(listed) != 1 || string(listed[0].Key.GetKey()) != "2" || listed[0].Events != 1 {
		t.Errorf("listed: %v; damage: %v", listed, remains.Damage)
	}
	salvaged, err := persistence.OpenOrphan(remains.Shards[0].File)
	check(err)
	rows, err := salvaged.Rows(model.RefOf(from), model.RefOf(to), 1, 0, 0)
	check(errors.Join(err, salvaged.Close()))
	if len(rows) != 2 || rows[0].GetSalvaged() != recordv1.Row_SALVAGED_UNSPECIFIED || rows[1].GetSalvaged() != recordv1.Row_ITSELF {
		t.Errorf("rows: %v", rows)
	}
}
