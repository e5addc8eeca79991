package actors

import (
	"fmt"
	"testing"

	"writ/actors/entity"
	"writ/sharding"
)

func TestQuieterHalfTellsAHotEntityFromABusyShard(t *testing.T) {
	t.Parallel()
	const number = 8 // a descendant that the map does not have
	shards, s := sharding.Unsplit(1), &shard{}
	r := &Runtime{cfg: Config{Map: func() sharding.Map { return shards }}, shards: map[uint32]*shard{number: s}}
	var owned []entity.Ref
	for i := 0; len(owned) < 1000; i++ {
		ref := entity.Ref{Tenant: "t", Kind: "k", ID: fmt.Sprint(i)}
		if owns, _ := r.owns(number, ref); owns {
			owned = append(owned, ref)
			s.commits.count(r.halfOf(number, ref))
		}
	}
	if got := r.QuieterHalf(number); got < 45 {
		t.Errorf("under an even load, the quieter half has %d%%", got)
	}
	for range 4 * halvesWindow {
		s.commits.count(r.halfOf(number, owned[0]))
	}
	if got := r.QuieterHalf(number); got != 0 {
		t.Errorf("with one hot entity, the quieter half has %d%%", got)
	}
}
