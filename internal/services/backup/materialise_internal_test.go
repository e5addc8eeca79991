package backup

import (
	"bytes"
	"errors"
	"math"
	"os"
	"strings"
	"testing"
	"time"

	"writ/base/model"
	"writ/persistence"
	"writ/sharding"
)

// A shard that fails its audit must still be unpacked, because there may be no other copy. The restore
// decides what to do about the findings.
func TestShardThatFailsItsAuditIsStillUnpacked(t *testing.T) {
	t.Parallel()
	path, alice := ShardPath(t.TempDir(), 0), model.Ref{Tenant: "t", Kind: "k", ID: "alice"}
	store, err := persistence.Create(persistence.Config{
		Path: path, ClusterID: "c", Range: sharding.Range{Last: math.MaxUint64}, Epoch: 1, Generation: 1, GenerationWidth: time.Hour,
	})
	must(t, err)
	must(t, persistence.Orphan{Store: store}.RaiseLane(persistence.LaneName{Source: alice, Destination: alice}, 1))
	_, hash := store.StateHash()
	must(t, store.Close())
	content, err := os.ReadFile(path)
	must(t, err)

	archived := func(content []byte) *Archive {
		a, id := newArchive(t), newID(time.Now())
		file, err := a.put(t.Context(), id, "shard-0", writing(compress(content)))
		must(t, err)
		meta, err := a.put(t.Context(), id, "meta", writing(compress(nil)))
		must(t, errors.Join(err, a.writeManifest(t.Context(), &Cut{ID: id, Backup: id, Cluster: "c", MetaFile: meta, Shards: []ShardCut{{Epoch: 1, Hash: hash, File: file}}})))
		return a
	}
	a := archived(content)
	if _, _, err := a.Verify(t.Context(), Point{}, t.TempDir(), func(Progress) {}); err == nil || !strings.Contains(err.Error(), "but applied only") {
		t.Errorf("verify: %v, want what an audit finds", err)
	}
	_, err = a.Materialise(t.Context(), Point{}, t.TempDir(), func(Progress) {})
	must(t, err)
	a = archived(bytes.ReplaceAll(content, []byte("alice"), []byte("alike")))
	if _, err := a.Materialise(t.Context(), Point{}, t.TempDir(), func(Progress) {}); !IsDamage(err) {
		t.Errorf("a file that has rotted: %v", err)
	}
}
