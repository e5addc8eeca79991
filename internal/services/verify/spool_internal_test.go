package verify

import (
	"testing"
	"time"

	"writ/sharding"
)

func TestSpoolsStayWhileTheirAuditRuns(t *testing.T) {
	t.Parallel()
	old := time.Now().Add(-2 * spoolLife)
	a := &Auditor{spools: map[spoolName]*spool{
		{0, "running"}: {run: "running", used: old},
		{1, "running"}: {run: "running", used: time.Now()},
		{0, "ended"}:   {run: "ended", used: old},
	}}
	a.dropSpools(spoolLife)
	if len(a.spools) != 2 || a.spools[spoolName{0, "ended"}] != nil {
		t.Errorf("these are left: %v", a.spools)
	}
}

func TestSpoolServesTheChildrenOfASplit(t *testing.T) {
	t.Parallel()
	shards, err := sharding.NewMap(2, []uint32{0, 1})
	if err != nil {
		t.Fatal(err)
	}
	s := &spool{shards: shards, buffers: map[uint32][]uint64{1: {7}}}
	_, child := shards.Tree().Children(1)
	if res, err := s.read(child, 0); err != nil || len(res.GetFingerprints()) != 1 {
		t.Errorf("the child gets %v: %v", res, err)
	}
}
