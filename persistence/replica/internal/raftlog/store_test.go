package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/google/go-cmp/cmp"

	"writ/base/syncutil"
	"writ/persistence/consensus"
	"writ/sharding"
)

func openTestLog(t *testing.T, dir string) *Store {
	t.Helper()
	l, err := Open(dir, nil, slog.New(slog.DiscardHandler))
	noError(t, err)
	t.Cleanup(func() { _ = l.close() })
	return l
}

func testGroup(node *Store, shard uint32) *Log {
	return node.Log(Key{Shard: shard, Epoch: 1, Generation: 7}, 0)
}

func tryWrite(l *Log, w consensus.Write) error {
	return syncutil.Isolate(func() error { l.Write(w); return nil })
}

func (l *Log) putNumber(name string, value uint64) {
	l.Put(name, binary.BigEndian.AppendUint64(nil, value))
}

func entries(from, to, term uint64) (logs []consensus.Entry) {
	for i := from; i <= to; i++ {
		logs = append(logs, consensus.Entry{Index: i, Term: term, Data: fmt.Appendf(nil, "entry %d of %d", i, term)})
	}
	return logs
}

func store(t *testing.T, l *Log, logs []consensus.Entry) {
	t.Helper()
	noError(t, tryWrite(l, consensus.Write{Entries: logs}))
}

func wantBounds(t *testing.T, l *Log, first, last uint64) {
	t.Helper()
	gotFirst, gotLast := l.Bounds()
	if gotFirst != first || gotLast != last {
		t.Errorf("log runs from %d to %d, want %d to %d", gotFirst, gotLast, first, last)
	}
}

func wantEntry(t *testing.T, l *Log, index, term uint64) {
	t.Helper()
	got, err := l.Read(index, index+1, 0)
	if err != nil {
		t.Fatalf("entry %d: %v", index, err)
	}
	want := entries(index, index, term)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("entry %d (-want +got):\n%s", index, diff)
	}
}

func TestLogKeepsEntriesAcrossReopening(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	node := openTestLog(t, dir)
	l := testGroup(node, 1)
	wantBounds(t, l, 0, 0)
	store(t, l, entries(1, 200, 3))
	corrupt := []consensus.Entry{{Index: 201, Term: 4, Kind: consensus.KindConfiguration, Data: []byte{}}}
	store(t, l, corrupt)
	other := testGroup(node, 2)
	store(t, other, entries(1, 3, 9))
	noError(t, node.close())

	node = openTestLog(t, dir)
	l = testGroup(node, 1)
	wantBounds(t, l, 1, 201)
	wantEntry(t, l, 1, 3)
	wantEntry(t, l, 200, 3)
	if got, err := l.Read(201, 202, 0); err != nil || !cmp.Equal(corrupt, got) {
		t.Errorf("entry 201 is %v, %v", got, err)
	}
	if got, err := l.Read(1, 202, 100); err != nil || len(got) != 4 {
		t.Errorf("100 bytes are %d entries, %v", len(got), err)
	}
	wantBounds(t, testGroup(node, 2), 1, 3)
	wantBounds(t, testGroup(node, 3), 0, 0)
}

func TestCutAtTheBeginningStopsAtTheFloor(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	node := openTestLog(t, dir)
	l := testGroup(node, 1)
	store(t, l, entries(1, 100, 1))
	floor := uint64(0)
	cut := func(to, first uint64) {
		t.Helper()
		noError(t, tryWrite(l, consensus.Write{Trim: l.FirstNeeded(100-to, floor, 0)}))
		wantBounds(t, l, first, 100)
	}
	cut(50, 1) // nothing is flushed
	floor = 40
	cut(50, 40) // the entry at the floor stays
	floor = 80
	unpin := l.Pin(60)
	cut(70, 60) // a snapshot on its way
	unpin(0)
	cut(70, 71)
	wantEntry(t, l, 71, 1)
	noError(t, node.close())
	wantBounds(t, testGroup(openTestLog(t, dir), 1), 71, 100)
}

func TestCutAtTheEnd(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	node := openTestLog(t, dir)
	l := testGroup(node, 1)
	store(t, l, entries(1, 100, 1))
	store(t, l, entries(61, 62, 2))
	wantEntry(t, l, 61, 2)
	noError(t, node.close())
	l = testGroup(openTestLog(t, dir), 1)
	wantBounds(t, l, 1, 62)
	wantEntry(t, l, 60, 1)
	wantEntry(t, l, 62, 2)
}

func TestEmptiedLogContinuesBehindASnapshot(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	node := openTestLog(t, dir)
	l := testGroup(node, 1)
	store(t, l, entries(1, 100, 1))
	l.Reset(500)
	if _, err := l.Load(consensus.Snapshot{}); !IsCorruptAtOpen(err) {
		t.Errorf("without its snapshot the replica passes for a new one: %v", err)
	}
	wantBounds(t, l, 0, 0)
	store(t, l, entries(501, 502, 2))
	wantBounds(t, l, 501, 502)
	noError(t, node.close())
	wantBounds(t, testGroup(openTestLog(t, dir), 1), 501, 502)
}

func TestLogTrimsByBytes(t *testing.T) {
	t.Parallel()
	l := testGroup(openTestLog(t, t.TempDir()), 1)
	l.limit = 8 << 20
	big := make([]byte, 32<<10)
	for i := uint64(1); i <= 640; i++ {
		store(t, l, []consensus.Entry{{Index: i, Term: 1, Data: big}})
	}
	select {
	case <-l.oversize:
	default:
		t.Fatal("20 MiB did not count as oversize")
	}
	before := l.sizes.total
	l.Write(consensus.Write{Trim: l.FirstNeeded(l.EntriesIn(4<<20), 640, 0)})
	if after := l.sizes.total; after >= before || after < 4<<20 || after > 6<<20 {
		t.Errorf("trimmed from %d to %d bytes, want about 4 MiB", before, after)
	}
	first, last := l.Bounds()
	if last != 640 || first < 440 || first > 520 {
		t.Errorf("log runs from %d to %d", first, last)
	}
}

func TestAppendWithAGapFailsTheLog(t *testing.T) {
	t.Parallel()
	l := openTestLog(t, t.TempDir()).Log(Key{Shard: 1}, 0)
	store(t, l, entries(1, 5, 1))
	if err := tryWrite(l, consensus.Write{Entries: entries(7, 8, 1)}); !errors.Is(err, syncutil.ErrEnded) {
		t.Errorf("append: %v, want the goroutine to end", err)
	}
	if l.node.failure.Load() == nil {
		t.Error("the log did not fail")
	}
	wantBounds(t, l, 1, 5)
}

func TestStableValues(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	node := openTestLog(t, dir)
	l := node.Log(Key{Shard: 1}, 0)
	if !l.Pristine() {
		t.Error("a new log is not pristine")
	}
	for _, vote := range []consensus.Vote{{Term: 5, For: sharding.Server{Node: "a", Incarnation: "i", Generation: 1}}, {Term: 6}} {
		noError(t, errors.Join(tryWrite(l, consensus.Write{Vote: &vote}), l.node.close()))
		l = openTestLog(t, dir).Log(l.key, 0)
		if l.vote() != vote {
			t.Errorf("the vote is %v, want %v", l.vote(), vote)
		}
	}
	l.putNumber(stableVoteTerm, 6) // an older version wrote the candidate in a second step
	l.Put(stableVoteFor, nil)
	if l.vote().For == (sharding.Server{}) {
		t.Error("a vote without a candidate can be given again")
	}
	if l.Pristine() {
		t.Error("a log with a term is pristine")
	}
}

func TestDropRemovesOneGroupAndLeavesItsMark(t *testing.T) {
	t.Parallel()
	node := openTestLog(t, t.TempDir())
	a, b := testGroup(node, 1), testGroup(node, 2)
	store(t, a, entries(1, 10, 1))
	store(t, b, entries(1, 10, 1))
	a.putNumber(stableTerm, 3)
	node.Drop(a.key)
	a = testGroup(node, 1)
	wantBounds(t, a, 0, 0)
	if term := a.number(stableTerm); term != 0 {
		t.Errorf("term %d survived", term)
	}
	if a.Value(stableDropped) == nil {
		t.Error("no mark was left")
	}
	wantBounds(t, testGroup(node, 2), 1, 10)
	if got := len(node.groups()); got != 2 {
		t.Errorf("%d groups have keys, want 2", got)
	}
}

func TestFailingDiskFailsTheNodeAndEndsGoroutines(t *testing.T) {
	t.Parallel()
	var broken atomic.Bool
	fs := errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if broken.Load() && (op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData || op.Kind == errorfs.OpFileWrite) {
			return errors.New("the disk is gone")
		}
		return nil
	}))
	node, err := Open(t.TempDir(), fs, slog.New(slog.DiscardHandler))
	noError(t, err)
	l := node.Log(Key{Shard: 1}, 0)
	store(t, l, entries(1, 5, 1))
	broken.Store(true)
	if err := tryWrite(l, consensus.Write{Entries: entries(6, 6, 1)}); !errors.Is(err, syncutil.ErrEnded) {
		t.Fatalf("append: %v, want the goroutine to end", err)
	}
	<-node.failed
	if err := tryWrite(l, consensus.Write{Vote: &consensus.Vote{Term: 1}}); !errors.Is(err, syncutil.ErrEnded) {
		t.Errorf("stable write: %v, want the goroutine to end", err)
	}
	if err := node.close(); err == nil {
		t.Error("closing a failed log is no error")
	}
}

func TestLogIsOpenedOnce(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	openTestLog(t, dir)
	if _, err := Open(dir, nil, slog.New(slog.DiscardHandler)); !errors.Is(err, errLocked) {
		t.Errorf("second opening: %v, want %v", err, errLocked)
	}
}

// What the log has acknowledged survives the loss of everything that was not
// synced, and so do votes.
func TestAcknowledgedEntriesSurviveAPowerCut(t *testing.T) {
	t.Parallel()
	disk := vfs.NewCrashableMem()
	node, err := Open("log", disk, slog.New(slog.DiscardHandler))
	noError(t, err)
	defer func() { _ = node.close() }()
	l := testGroup(node, 1)
	for n := range uint64(20) {
		store(t, l, entries(n+1, n+1, 3))
		noError(t, tryWrite(l, consensus.Write{Vote: &consensus.Vote{Term: n + 1}}))
		after, err := Open("log", disk.CrashClone(vfs.CrashCloneCfg{}), slog.New(slog.DiscardHandler))
		noError(t, err)
		found := testGroup(after, 1)
		wantBounds(t, found, 1, n+1)
		wantEntry(t, found, n+1, 3)
		if term := found.vote().Term; term != n+1 {
			t.Errorf("remembered term %d, want %d", term, n+1)
		}
		noError(t, after.close())
		if t.Failed() {
			return
		}
	}
}

// Only a file that was itself swapped in is excused: else a log that has lost its end
// would pass for one in the middle of a snapshot.
func TestMarksOfASnapshot(t *testing.T) {
	t.Parallel()
	l := openTestLog(t, t.TempDir()).Log(Key{Shard: 1, Epoch: 1, Generation: 1}, 0)
	want := func(what string, indexes ...uint64) {
		t.Helper()
		for index := range uint64(60) {
			if got := l.Installed(index); got != slices.Contains(indexes, index) {
				t.Errorf("%s: file at %d excused: %v", what, index, got)
			}
		}
	}
	want("none")
	l.putNumber(stableInstalled, 10) // by a program that keeps one mark
	want("an older program's", 10)
	l.Installing(20, 10)
	want("on top of it", 20, 10)
	l.Installing(30, 10)
	want("again on top of it", 30, 10)
	l.Installing(40, 35)
	want("in the place of a flushed file", 40)
	l.Installing(50, 0)
	want("in the place of nothing", 50)
}

func noError(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

func TestALargeCommitOnASlowDiskHasNotStalled(t *testing.T) {
	var slow atomic.Pointer[Store] // its next sync is slow
	stalled := make(chan time.Duration, 1)
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if l := slow.Load(); l != nil && op.Kind == errorfs.OpFileSyncData && l.AppendingFor() > 0 && slow.CompareAndSwap(l, nil) {
			<-time.After(slowCommit)
			stalled <- l.AppendingFor() - l.StalledFor()
		}
		return nil
	}))
	l, err := Open("log", fs, slog.New(slog.DiscardHandler))
	noError(t, err)
	defer func() { noError(t, l.close()) }()
	slow.Store(l)
	store(t, testGroup(l, 0), []consensus.Entry{{Index: 1, Term: 1, Data: make([]byte, 1<<20)}})
	if excused := <-stalled; excused < slowCommit/2 || !l.SaturatedWithin(time.Hour) {
		t.Errorf("%v of the commit are put down to its size; the disk is saturated: %t", excused, l.SaturatedWithin(time.Hour))
	}
}
