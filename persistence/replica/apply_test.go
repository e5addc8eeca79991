package replica

import (
	"path/filepath"
	"strings"
	"testing"

	"writ/persistence/consensus"
	"writ/persistence/replica/internal/raftlog"
	"writ/persistence/replica/internal/transport"
	"writ/test/helpers/virtual"
)

// The core counts on a snapshot that it has taken. If that cannot be swapped in the replica
// fails, and is well again once it is opened again.
func TestFailedSwapFailsTheReplica(t *testing.T) { virtual.Test(t, testFailedSwapFailsTheReplica) }

func testFailedSwapFailsTheReplica(t *testing.T) {
	c := startCluster(t, 1, nil)
	c.write(0, "e", 0, "x")
	r := c.host("a").Replica(0)
	leader, term := c.server("b", 1), r.view().Term+1
	s := consensus.Snapshot{Index: 100, Term: term, Configuration: *r.members.Load()}
	r.do(func(core *consensus.Core) {
		core.Offer(leader, term, s, &received{Snapshot: s, path: filepath.Join(t.TempDir(), "gone")})
	})
	<-r.ctx.Done()
	if s := r.Status(); s.State != Failed || !strings.Contains(s.Reason, "install the received file") {
		t.Errorf("the replica stands as %s: %s", s.State, s.Reason)
	}
	if s := c.reopen("a").Status(); s.State != Serving {
		t.Errorf("opened again it stands as %s: %s", s.State, s.Reason)
	}
	c.wantEverywhere(0, "e", "x")
}

// A file with a configuration that cannot be decoded is
// damaged, wherever it is met, and ends no process.
func TestConfigurationThatCannotBeReadIsDamage(t *testing.T) {
	virtual.Test(t, testConfigurationThatCannotBeReadIsDamage)
}

func testConfigurationThatCannotBeReadIsDamage(t *testing.T) {
	c := startCluster(t, 1, nil)
	c.write(0, "e", 0, "x")
	r := c.host("a").Replica(0)
	r.store.SetConfiguration(1<<20, []byte{0xc1}) // no value begins with this byte
	c.write(0, "e", 1, "y")
	flush(t, r)

	want := func(what string, err error) {
		t.Helper()
		if reason, corrupt := raftlog.QuarantineReason(err); !corrupt || !strings.Contains(reason, "the group's configuration in the shard file") {
			t.Errorf("%s: %v", what, err)
		}
	}
	s := r.snapshotFiles
	_, _, err := s.open(t.Context())
	want("sent", err)

	path, _, err := r.store.CopyFile(t.Context(), t.TempDir(), nil)
	noError(t, err)
	want("received", r.verify(path, transport.SnapshotHeader{}))
	if names := temporaryFiles(t, c.dirs["a"]); len(names) != 0 {
		t.Errorf("files are left: %v", names)
	}

	noError(t, c.stop("a"))
	c.start("a")
	if s := c.open("a", shardConfig(0, 1, nil)).Status(); s.State != Quarantined || !strings.Contains(s.Reason, "configuration") {
		t.Errorf("opened it stands as %s: %s", s.State, s.Reason)
	}
}
