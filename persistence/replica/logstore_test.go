package replica

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/google/go-cmp/cmp"

	"writ/persistence/consensus"
)

func openTestLog(t *testing.T, dir string) *nodeLog {
	t.Helper()
	l, err := openNodeLog(dir, nil, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.close() })
	return l
}

func testGroup(node *nodeLog, shard uint32) *groupLog {
	return newGroupLog(node, groupKey{shard: shard, epoch: 1, generation: 7})
}

func tryWrite(l *groupLog, w consensus.Write) error {
	return aside(func() error { l.write(w); return nil })
}

func (l *groupLog) putNumber(name string, value uint64) {
	l.put(name, binary.BigEndian.AppendUint64(nil, value))
}

// loseEnd takes the entries from an index on out of a log.
func loseEnd(t *testing.T, l *groupLog, index uint64) {
	t.Helper()
	if err := l.node.db.DeleteRange(l.key.log(index), l.key.end(), pebble.Sync); err != nil {
		t.Fatal(err)
	}
}

func entries(from, to, term uint64) (logs []consensus.Entry) {
	for i := from; i <= to; i++ {
		logs = append(logs, consensus.Entry{Index: i, Term: term, Data: fmt.Appendf(nil, "entry %d of %d", i, term)})
	}
	return logs
}

func store(t *testing.T, l *groupLog, logs []consensus.Entry) {
	t.Helper()
	if err := tryWrite(l, consensus.Write{Entries: logs}); err != nil {
		t.Fatal(err)
	}
}

func wantBounds(t *testing.T, l *groupLog, first, last uint64) {
	t.Helper()
	gotFirst, gotLast := l.bounds()
	if gotFirst != first || gotLast != last {
		t.Errorf("log runs from %d to %d, want %d to %d", gotFirst, gotLast, first, last)
	}
}

func wantEntry(t *testing.T, l *groupLog, index, term uint64) {
	t.Helper()
	got, err := l.read(index, index+1, 0)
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
	odd := []consensus.Entry{{Index: 201, Term: 4, Kind: consensus.KindConfiguration, Data: []byte{}}}
	store(t, l, odd)
	other := testGroup(node, 2)
	store(t, other, entries(1, 3, 9))
	if err := node.close(); err != nil {
		t.Fatal(err)
	}

	node = openTestLog(t, dir)
	l = testGroup(node, 1)
	wantBounds(t, l, 1, 201)
	wantEntry(t, l, 1, 3)
	wantEntry(t, l, 200, 3)
	if got, err := l.read(201, 202, 0); err != nil || !cmp.Equal(odd, got) {
		t.Errorf("entry 201 is %v, %v", got, err)
	}
	if got, err := l.read(1, 202, 100); err != nil || len(got) != 4 {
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
		if err := tryWrite(l, consensus.Write{Trim: l.firstNeeded(100-to, floor)}); err != nil {
			t.Fatal(err)
		}
		wantBounds(t, l, first, 100)
	}
	cut(50, 1) // nothing is flushed
	floor = 40
	cut(50, 40) // the entry at the floor stays
	floor = 80
	l.pin(60, time.Now().Add(time.Hour))
	cut(70, 60) // a snapshot on its way
	l.pin(60, time.Now())
	cut(70, 71)
	wantEntry(t, l, 71, 1)
	if err := node.close(); err != nil {
		t.Fatal(err)
	}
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
	if err := node.close(); err != nil {
		t.Fatal(err)
	}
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
	l.empty(500)
	if _, err := l.load(consensus.Snapshot{}); !damaged(err) {
		t.Errorf("without its snapshot the replica passes for a new one: %v", err)
	}
	wantBounds(t, l, 0, 0)
	store(t, l, entries(501, 502, 2))
	wantBounds(t, l, 501, 502)
	if err := node.close(); err != nil {
		t.Fatal(err)
	}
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
	l.write(consensus.Write{Trim: l.firstNeeded(l.above(4<<20), 640)})
	if after := l.sizes.total; after >= before || after < 4<<20 || after > 6<<20 {
		t.Errorf("trimmed from %d to %d bytes, want about 4 MiB", before, after)
	}
	first, last := l.bounds()
	if last != 640 || first < 440 || first > 520 {
		t.Errorf("log runs from %d to %d", first, last)
	}
}

func TestAppendWithAGapFailsTheLog(t *testing.T) {
	t.Parallel()
	l := newGroupLog(openTestLog(t, t.TempDir()), groupKey{shard: 1})
	store(t, l, entries(1, 5, 1))
	if err := tryWrite(l, consensus.Write{Entries: entries(7, 8, 1)}); !errors.Is(err, errEnded) {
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
	l := newGroupLog(node, groupKey{shard: 1})
	if !l.pristine() {
		t.Error("a new log is not pristine")
	}
	for _, vote := range []consensus.Vote{{Term: 5, For: Server{Node: "a", Incarnation: "i", Generation: 1}}, {Term: 6}} {
		if err := errors.Join(tryWrite(l, consensus.Write{Vote: &vote}), l.node.close()); err != nil {
			t.Fatal(err)
		}
		l = newGroupLog(openTestLog(t, dir), l.key)
		if l.vote() != vote {
			t.Errorf("the vote is %v, want %v", l.vote(), vote)
		}
	}
	l.putNumber(stableVoteTerm, 6) // an older version wrote the candidate in a second step
	l.put(stableVoteFor, nil)
	if l.vote().For == (Server{}) {
		t.Error("a vote without a candidate can be given again")
	}
	if l.pristine() {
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
	node.drop(a.key)
	a = testGroup(node, 1)
	wantBounds(t, a, 0, 0)
	if term := a.number(stableTerm); term != 0 {
		t.Errorf("term %d survived", term)
	}
	if a.value(stableDropped) == nil {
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
	node, err := openNodeLog(t.TempDir(), fs, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	l := newGroupLog(node, groupKey{shard: 1})
	store(t, l, entries(1, 5, 1))
	broken.Store(true)
	if err := tryWrite(l, consensus.Write{Entries: entries(6, 6, 1)}); !errors.Is(err, errEnded) {
		t.Fatalf("append: %v, want the goroutine to end", err)
	}
	<-node.failed
	if err := tryWrite(l, consensus.Write{Vote: &consensus.Vote{Term: 1}}); !errors.Is(err, errEnded) {
		t.Errorf("stable write: %v, want the goroutine to end", err)
	}
	if err := node.close(); err == nil {
		t.Error("closing a failed log is no error")
	}
}

func TestDamagedLogIsAnError(t *testing.T) {
	t.Parallel()
	for _, damage := range []struct {
		name string
		do   func(path string) error
	}{
		{"manifest zeroed", func(path string) error { return forEach(filepath.Join(path, "MANIFEST-*"), zero) }},
		{"manifest missing", func(path string) error { return forEach(filepath.Join(path, "MANIFEST-*"), os.Remove) }},
		{"write-ahead log damaged in the middle", func(path string) error { return forEach(filepath.Join(path, "*.log"), damageMiddle) }},
		{"a file in its place", func(path string) error {
			return errors.Join(os.RemoveAll(path), os.WriteFile(path, []byte("x"), 0o600))
		}},
	} {
		t.Run(damage.name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "log")
			node := openTestLog(t, dir)
			l := newGroupLog(node, groupKey{shard: 1})
			for i := uint64(1); i <= 100; i++ {
				store(t, l, []consensus.Entry{{Index: i, Term: 1, Data: make([]byte, 4<<10)}})
			}
			if err := node.close(); err != nil {
				t.Fatal(err)
			}
			if err := damage.do(dir); err != nil {
				t.Fatal(err)
			}
			if _, err := openNodeLog(dir, nil, slog.New(slog.DiscardHandler)); err == nil {
				t.Error("it was opened")
			} else {
				t.Log(err)
			}
		})
	}
}

func TestLogIsOpenedOnce(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	openTestLog(t, dir)
	if _, err := openNodeLog(dir, nil, slog.New(slog.DiscardHandler)); !errors.Is(err, errLocked) {
		t.Errorf("second opening: %v, want %v", err, errLocked)
	}
}

func damageMiddle(path string) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	written := bytes.TrimRight(content, "\x00") // see aheadFS
	for i := range 16 {
		content[len(written)/3+i] ^= 0xff
	}
	return os.WriteFile(path, content, 0o600)
}

func TestSlowDiskUnderTheLogIsWarnedOf(t *testing.T) {
	t.Parallel()
	var slow atomic.Bool
	answers, said := make(chan struct{}), &told{}
	fs := errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if slow.Load() && op.Kind == errorfs.OpFileSyncData {
			<-answers
		}
		return nil
	}))
	log, err := openNodeLog(t.TempDir(), fs, slog.New(slog.NewTextHandler(said, nil)))
	if err != nil {
		t.Fatal(err)
	}
	slow.Store(true)
	written := make(chan error)
	go func() { written <- log.db.Set([]byte("k"), nil, nil) }()
	defer func() {
		close(answers)
		if err := errors.Join(<-written, log.close()); err != nil {
			t.Error(err)
		}
	}()
	eventually(t, "a warning", func() bool { return said.count("slow disk") > 0 })
}
