package raftlog

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"writ/persistence/consensus"
)

func TestStartReadsFewOfTheAppliedEntries(t *testing.T) {
	t.Parallel()
	const entryBytes = 8 << 10
	written := slices.Concat(entries(1, 300, 1), entries(301, 301, 2), entries(302, 1000, 5))
	noise := rand.NewChaCha8([32]byte{})
	for i := range written {
		written[i].Data = make([]byte, entryBytes)
		_, _ = noise.Read(written[i].Data)
	}
	dir := t.TempDir()
	node := openTestLog(t, dir)
	noError(t, tryWrite(testGroup(node, 1), consensus.Write{Vote: &consensus.Vote{Term: 5}, Entries: written}))
	noError(t, node.Flush(t.Context()))
	noError(t, node.Close())

	node = openTestLog(t, dir)
	l := testGroup(node, 1)
	at := consensus.Snapshot{Index: 990, Term: 5}
	got, err := l.Load(at)
	noError(t, err)
	if blocks := node.db.Metrics().BlockCache.Misses; blocks > 100 {
		t.Errorf("the start has read %d blocks for %d entries", blocks, len(written))
	}
	if size, want := l.Size(), int64(len(written)*entryBytes); size < want*9/10 || size > want*11/10 {
		t.Errorf("the log's size is %d, want about %d", size, want)
	}

	want := &consensus.Stored{Vote: consensus.Vote{Term: 5}, Snapshot: at}
	for _, e := range written {
		noError(t, want.Add(e))
	}
	if diff := cmp.Diff(want, got, cmp.Exporter(func(reflect.Type) bool { return true })); diff != "" {
		t.Errorf("Raft's view of the log (-want +got):\n%s", diff)
	}
}
