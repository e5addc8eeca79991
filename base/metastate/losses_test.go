package metastate_test

import (
	"strconv"
	"testing"

	"google.golang.org/protobuf/proto"

	"writ/base/metastate"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

func TestLossesOutliveLaterRestoresWithinALimit(t *testing.T) {
	var many []metastate.Loss
	for i := range 20_000 {
		many = append(many, metastate.Loss{Source: model.Ref{Kind: "order", ID: strconv.Itoa(i)}, AtSource: true})
	}
	otherEnd := metastate.Loss{Source: many[0].Source}
	state := &nodev1.MetaState{}
	restore := func(found []metastate.Loss) *nodev1.Restore {
		epoch := len(state.GetRestores()) + 1
		state.Restores = append(state.Restores, &nodev1.Restore{Epoch: uint64(epoch), CutAt: 1, ResumedAt: int64(100 * epoch)})
		metastate.RecordLosses(state, found, false)
		return metastate.LatestRestore(state)
	}
	if !metastate.WasForced(restore(many)) || metastate.WasForced(restore(nil)) {
		t.Error("only the restore with losses must count as forced")
	}
	first := metastate.LatestRestore(state).GetLosses()[0]
	for _, loss := range many {
		if !metastate.MayInclude(first, loss) {
			t.Fatalf("%v is not listed", loss)
		}
	}
	if metastate.MayInclude(first, otherEnd) || first.GetFencedAt() != 100 {
		t.Errorf("the wrong end is listed, or the fence is at %d", first.GetFencedAt())
	}
	both := restore(many).GetLosses()
	if !metastate.MayInclude(both[0], otherEnd) || metastate.MayInclude(both[1], otherEnd) || proto.Size(state) > 128<<10 {
		t.Errorf("the older list must give way, and rule nothing out; the state has %d bytes", proto.Size(state))
	}
}
