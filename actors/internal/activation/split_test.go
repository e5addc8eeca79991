package activation

import (
	"fmt"
	"testing"

	"writ/actors/internal/config"
	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

func TestQuieterHalfTellsAHotEntityFromABusyShard(t *testing.T) {
	t.Parallel()
	const number = 8 // a descendant that the map does not have
	shards, s := sharding.Unsplit(1), &Shard{}
	cfg := &config.Config{Map: func() sharding.Map { return shards }}
	var owned []model.Ref
	for i := 0; len(owned) < 1000; i++ {
		ref := model.Ref{Tenant: "t", Kind: "k", ID: fmt.Sprint(i)}
		if owns, _ := cfg.Owns(number, ref); owns {
			owned = append(owned, ref)
			s.changes.count(halfOf(cfg, number, ref), &recordv1.Commit{})
		}
	}
	if got := s.QuieterHalf(); got < 45 {
		t.Errorf("under an even load, the quieter half has %d%%", got)
	}
	// The hot entity takes its events in batches, so it has few of the commits.
	for i := range halvesWindow {
		s.changes.count(halfOf(cfg, number, owned[i%len(owned)]), &recordv1.Commit{})
		if i%10 == 0 {
			s.changes.count(halfOf(cfg, number, owned[0]), &recordv1.Commit{FurtherVersions: 79})
		}
	}
	if got := s.QuieterHalf(); got > 10 {
		t.Errorf("with eight of nine changes in one entity, the quieter half has %d%%", got)
	}
	for range 4 * halvesWindow {
		s.changes.count(halfOf(cfg, number, owned[0]), &recordv1.Commit{})
	}
	if got := s.QuieterHalf(); got != 0 {
		t.Errorf("with one hot entity, the quieter half has %d%%", got)
	}
}
