package query

import (
	"strings"
	"testing"

	"writ/actors/apps/journal"
	"writ/base/model"
	journalv1 "writ/proto/writ/journal/v1"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/readmodel"
)

func TestStatusOfAReadModel(t *testing.T) {
	t.Parallel()
	registry, err := model.NewRegistry(readmodel.Kinds(1)...)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		leaders    []uint32
		mismatches uint64
		state      writv1.Projection_State
		newest     uint32
		reason     string
	}{
		{[]uint32{1, 1, 1}, 0, writv1.Projection_CURRENT, 1, ""},
		{[]uint32{1, 2, 1}, 0, writv1.Projection_DEPLOYING, 2, "2 of 3 shards do not have revision 2"},
		{[]uint32{2, 2, 2}, 0, writv1.Projection_DEPLOYING, 2, "the node that answered has revision 1"},
		{[]uint32{1, 1, 1}, 3, writv1.Projection_INCOMPLETE, 1, "the same functions as revision 2"},
	} {
		ledger := &journalv1.Ledger{Serving: map[string]uint32{"digest": 1}}
		journal.AddMismatches(ledger, "digest", 1, c.mismatches)
		var parts []*nodev1.ProjectionPart
		for _, revision := range c.leaders {
			parts = append(parts, &nodev1.ProjectionPart{Revision: revision})
		}
		p := projectionStatus(registry.Kind("digest"), ledger, parts)
		if p.GetState() != c.state || p.GetRevision() != c.newest || !strings.Contains(p.GetReason(), c.reason) {
			t.Errorf("%+v: the status is {%v}", c, p)
		}
	}
}

// A forced recovery has taken the ledger from before revision 3 served, and the binary has revision 1.
func TestStatusWithALedgerThatLostASwitch(t *testing.T) {
	t.Parallel()
	registry, err := model.NewRegistry(readmodel.Kinds(1)...)
	if err != nil {
		t.Fatal(err)
	}
	digest, ledger := registry.Kind("digest"), &journalv1.Ledger{}
	p := projectionStatus(digest, ledger, []*nodev1.ProjectionPart{{Revision: 1, Entities: 2, Shown: map[uint32]uint64{3: 2}}})
	if p.GetState() != writv1.Projection_STUCK || p.GetServingRevision() != 3 || !strings.Contains(p.GetReason(), "as revision 4") {
		t.Errorf("with entities that show revision 3, the status is {%v}", p)
	}
	shown := []*nodev1.ProjectionPart{{Revision: 1, Entities: 2, Shown: map[uint32]uint64{1: 2}}}
	if p = reportedStatus(digest, ledger, shown); p.GetServingRevision() != 1 || !canSwitch(projectionStatus(digest, ledger, shown)) {
		t.Errorf("with entities that show revision 1, the status is {%v}, or the switch is not repeated", p)
	}
	journal.AddMismatches(ledger, "digest", 3, 5)
	p = projectionStatus(digest, ledger, []*nodev1.ProjectionPart{{Revision: 1, Entities: 2}})
	if p.GetState() != writv1.Projection_INCOMPLETE || !strings.Contains(p.GetReason(), "as revision 4") {
		t.Errorf("with journals that have fed revision 3, the status is {%v}", p)
	}
}
