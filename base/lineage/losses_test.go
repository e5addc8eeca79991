package lineage_test

import (
	"strconv"
	"testing"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/base/lineage"
	nodev1 "writ/proto/writ/node/v1"
)

func TestLossesOutliveLaterRestoresWithinALimit(t *testing.T) {
	var many []lineage.Loss
	for i := range 20_000 {
		many = append(many, lineage.Loss{Source: entity.Ref{Kind: "order", ID: strconv.Itoa(i)}, AtSource: true})
	}
	otherEnd := lineage.Loss{Source: many[0].Source}
	state := &nodev1.MetaState{}
	restore := func(found []lineage.Loss) *nodev1.Restore {
		epoch := len(state.GetRestores()) + 1
		state.Restores = append(state.Restores, &nodev1.Restore{Epoch: uint64(epoch), CutAt: 1, ResumedAt: int64(100 * epoch)})
		lineage.RecordLosses(state, found, false)
		return lineage.Latest(state)
	}
	if !lineage.WasForced(restore(many)) || lineage.WasForced(restore(nil)) {
		t.Error("only the restore with losses must count as forced")
	}
	first := lineage.Latest(state).GetLosses()[0]
	for _, loss := range many {
		if !lineage.MayInclude(first, loss) {
			t.Fatalf("%v is not listed", loss)
		}
	}
	if lineage.MayInclude(first, otherEnd) || first.GetFencedAt() != 100 {
		t.Errorf("the wrong end is listed, or the fence is at %d", first.GetFencedAt())
	}
	both := restore(many).GetLosses()
	if !lineage.MayInclude(both[0], otherEnd) || lineage.MayInclude(both[1], otherEnd) || proto.Size(state) > 128<<10 {
		t.Errorf("the older list must give way, and rule nothing out; the state has %d bytes", proto.Size(state))
	}
}
