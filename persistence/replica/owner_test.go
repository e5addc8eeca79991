package replica

import (
	"archive/zip"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"writ/persistence/consensus"
	"writ/test/helpers/virtual"
)

// testdata/protocol1.zip holds the directories of four nodes as this package left them in
// version 0.1, with shard files as of a crash. The meta group and shard 0 have one history:
//
//  1. a, b and c vote. 100 values are written, and all logs are trimmed.
//  2. d is added, gets a snapshot, and is promoted. All four have that in their logs, but
//     b and c in no snapshot.
//  3. b and c stop. a removes c and writes "last": a and d are a majority of the rest.
//  4. d stops. a appends the addition of a learner e, which is never committed.
//
// If b and c went by the configuration that they know to be committed, they would elect
// each other and lose "last".
func TestDirectoriesOfTheFirstProtocolAreConverted(t *testing.T) {
	virtual.Test(t, testDirectoriesOfTheFirstProtocolAreConverted)
}

func testDirectoriesOfTheFirstProtocolAreConverted(t *testing.T) {
	archive, err := zip.OpenReader("testdata/protocol1.zip")
	noError(t, err)
	c := newCluster(t, 4, nil)
	noError(t, errors.Join(os.CopyFS(filepath.Dir(c.dirs["a"]), archive), archive.Close()))
	metas := map[string]*Meta{}
	start := func(name string) (held []consensus.Configuration) {
		if metas[name], err = c.start(name).OpenMeta(MetaConfig{Generation: 1}); err != nil {
			t.Fatal(err)
		}
		for _, g := range []*group{metas[name].group, c.open(name, shardConfig(0, 1, nil)).group} {
			if err := g.await(t.Context(), g.ask(func(core *consensus.Core, r *request) {
				held = append(held, core.Configuration())
				answer(r, nil, nil)
			})); err != nil {
				t.Fatal(err)
			}
		}
		return held
	}
	for _, held := range append(start("b"), start("c")...) {
		if len(held.Voters) != 4 {
			t.Errorf("b or c goes by %v", held)
		}
	}
	if voters, _ := metas["b"].Members(); len(voters) != 3 || metas["b"].State().GetNodes()["n"].GetZone() != "99" {
		t.Errorf("b's snapshot has %v and %v", voters, metas["b"].State())
	}
	start("d")
	put(t, metas, "m", "new")
	c.write(0, "new", 0, "x")
	c.sever("c")
	delete(metas, "c")
	start("a")
	c.wantEverywhere(0, "e", "last")
	c.wantEqualHashes(0, "taken over")
	for name, m := range metas {
		eventually(t, "the state on "+name, func() bool { return m.State().GetNodes()["m"].GetZone() == "new" })
		if voters, learners := m.Members(); len(voters) != 3 || len(learners) != 0 || m.State().GetNodes()["n"].GetZone() != "last" {
			t.Errorf("%s has %v, %v and %v", name, voters, learners, m.State())
		}
	}
}
