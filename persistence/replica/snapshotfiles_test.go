package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/persistence/replica/internal/transport"
	"writ/test/helpers/virtual"
)

// told is a log that several hosts write to.
type told struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *told) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

// count is how often a text was said.
func (b *told) count(text string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Count(b.text.String(), text)
}

// A replica that is dropped leaves no copy of its file, not even one that is read to
// its end later, and makes no more.
func TestClosedReplicaLeavesNoCopy(t *testing.T) { virtual.Test(t, testClosedReplicaLeavesNoCopy) }

func testClosedReplicaLeavesNoCopy(t *testing.T) {
	var midway func()
	c := newCluster(t, 1, func(config *Config) {
		config.CheckSpace = func(int64) error {
			if midway != nil {
				midway()
			}
			return nil
		}
	})
	c.startAll(3)
	want := func(what string, files int) {
		t.Helper()
		if names := temporaryFiles(t, c.dirs["a"]); len(names) != files {
			t.Errorf("%s: left are %v, want %d", what, names, files)
		}
	}
	drop := func(shard uint32) {
		t.Helper()
		noError(t, c.host("a").Drop(shard))
	}
	open := func(shard uint32) (*snapshotFiles, io.Closer) {
		t.Helper()
		c.write(shard, "e", 0, "x")
		s := c.host("a").Replica(shard).snapshotFiles
		_, sent, err := s.open(t.Context())
		noError(t, err)
		return s, sent
	}

	_, sent := open(0)
	if err := sent.Close(); err != nil {
		t.Error(err)
	}
	want("a copy whose transfer has failed", 1)
	drop(0)
	want("dropped", 0)

	s, sent := open(1)
	drop(1)
	if _, _, err := s.open(t.Context()); !errors.Is(err, ErrClosed) {
		t.Errorf("a copy of a closed replica: %v", err)
	}
	if err := sent.Close(); err != nil {
		t.Error(err)
	}
	want("dropped while it was sent", 0)

	c.write(2, "e", 0, "x")
	s = c.host("a").Replica(2).snapshotFiles
	midway = s.close
	if _, _, err := s.open(t.Context()); !errors.Is(err, ErrClosed) {
		t.Errorf("a copy that was finished too late: %v", err)
	}
	want("closed while it was made", 0)
}

func TestSentCopyGoesWithItsLastReader(t *testing.T) {
	virtual.Test(t, testSentCopyGoesWithItsLastReader)
}

func testSentCopyGoesWithItsLastReader(t *testing.T) {
	c := startCluster(t, 1, nil)
	c.write(0, "e", 0, "x")
	r := c.host("a").Replica(0)
	closeAndWant := func(file io.Closer, copies int) {
		t.Helper()
		noError(t, file.Close())
		if names := temporaryFiles(t, c.dirs["a"]); len(names) != copies {
			t.Errorf("left are %v, want %d", names, copies)
		}
	}
	_, sent, err := r.snapshot()
	noError(t, err)
	_, shared, err := r.snapshot()
	noError(t, err)
	_, err = io.Copy(io.Discard, sent)
	noError(t, err)
	closeAndWant(sent, 1)
	closeAndWant(shared, 0)
	interrupted, err := r.Copy(t.Context())
	noError(t, err)
	closeAndWant(interrupted, 0)
}

// sendTo sends a replica a snapshot as its leader would.
func sendTo(t *testing.T, g *group, o transport.Offer, content io.Reader) error {
	t.Helper()
	return g.host.transport.SendSnapshot(t.Context(), g.self, o, content)
}

func offerFor(g *group, header transport.SnapshotHeader) transport.Offer {
	return transport.Offer{Shard: g.key.Shard, Epoch: g.key.Epoch, LeaderTerm: g.view().Term, From: g.view().Leader, To: g.self, Head: header}
}

func patientDials(config *Config) { config.Timing.Dial, config.Timing.RPC = timeout, timeout }

// A file that is coming in is deleted with its replica.
func TestClosedReplicaLeavesNoReceivedFile(t *testing.T) {
	virtual.Test(t, testClosedReplicaLeavesNoReceivedFile)
}

func testClosedReplicaLeavesNoReceivedFile(t *testing.T) {
	c := startCluster(t, 1, patientDials)
	r := c.host("a").Replica(0)
	content, more := io.Pipe()
	result := make(chan error)
	go func() { result <- sendTo(t, r.group, offerFor(r.group, transport.SnapshotHeader{Size: 100}), content) }()
	eventually(t, "the file to begin", func() bool { return len(temporaryFiles(t, c.dirs["a"])) == 1 })
	noError(t, errors.Join(c.host("a").Drop(0), more.Close()))
	if names, err := temporaryFiles(t, c.dirs["a"]), <-result; len(names) != 0 || err == nil {
		t.Errorf("left are %v, the sender hears %v", names, err)
	}
}

// The log behind a copy is kept for as long as the copy is open, also after its last byte and beside other copies.
func TestOpenCopyKeepsTheLog(t *testing.T) { virtual.Test(t, testOpenCopyKeepsTheLog) }

func testOpenCopyKeepsTheLog(t *testing.T) {
	c := startCluster(t, 1, fewTrailingLogs)
	c.write(0, "e", 0, "x")
	r := c.host("a").Replica(0)
	header, sent, err := r.snapshot()
	noError(t, err)
	_, err = io.Copy(io.Discard, sent)
	noError(t, err)
	for i := range 100 {
		c.write(0, fmt.Sprint("e", i), 0, "x")
	}
	keeps := func() bool {
		t.Helper()
		r.snapshotFiles.purge(t.Context())
		flush(t, r)
		trimNow(t, r.group)
		first, _ := r.log.Bounds()
		return first <= header.Index
	}
	r.snapshotFiles.discard()
	newer, err := r.Copy(t.Context())
	noError(t, err)
	noError(t, newer.Close())
	if !keeps() {
		t.Error("the log behind an open copy is gone")
	}
	noError(t, sent.Close())
	if keeps() {
		t.Error("the log is kept for a closed copy")
	}
}

// A backup that stalls with its copy open does not keep the log for ever.
func TestBackupPinEnds(t *testing.T) { virtual.Test(t, testBackupPinEnds) }

func testBackupPinEnds(t *testing.T) {
	c := startCluster(t, 1, fewTrailingLogs)
	c.write(0, "e", 0, "x")
	r := c.host("a").Replica(0)
	sent, err := r.Copy(t.Context())
	index := sent.Index
	noError(t, err)
	defer func() { noError(t, sent.Close()) }()
	for i := range 100 {
		c.write(0, fmt.Sprint("e", i), 0, "x")
	}
	flush(t, r)
	outgrownAfter := func(virtualTime time.Duration) bool {
		t.Helper()
		<-time.After(virtualTime)
		trimNow(t, r.group)
		return r.hasOutgrown(index)
	}
	if outgrownAfter(2 * pinAfter) {
		t.Error("the log behind a backup's new copy is gone")
	}
	if !outgrownAfter(backupPin) {
		t.Error("the log is kept for a backup that has stalled")
	}
}

// One file is copied at a time, however many are being sent.
func TestOneCopyIsMadeAtATime(t *testing.T) { virtual.Test(t, testOneCopyIsMadeAtATime) }

func testOneCopyIsMadeAtATime(t *testing.T) {
	c := newCluster(t, 1, nil)
	c.startAll(3)
	h := c.host("a")
	for shard := range uint32(3) {
		c.write(shard, "e", 0, "x")
		flush(t, h.Replica(shard))
	}
	for shard := range uint32(2) {
		_, sent, err := h.Replica(shard).snapshotFiles.open(t.Context())
		noError(t, err)
		defer func() {
			if err := sent.Close(); err != nil {
				t.Error(err)
			}
		}()
	}
	h.copySlot <- struct{}{} // as if another file were being copied
	r := h.Replica(2)
	impatient, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if _, err := r.Copy(impatient); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a copy whose caller has left: %v", err)
	}
	r.cancel(nil) // who waits ends with its replica
	if _, err := r.Copy(t.Context()); !errors.Is(err, context.Canceled) {
		t.Errorf("a second copy beside one that is being made: %v", err)
	}
	<-h.copySlot
	if names := temporaryFiles(t, c.dirs["a"]); len(names) != 2 {
		t.Errorf("copies: %v", names)
	}
}

func TestSnapshotsReachOnlyTheirReplica(t *testing.T) {
	virtual.Test(t, testSnapshotsReachOnlyTheirReplica)
}

func testSnapshotsReachOnlyTheirReplica(t *testing.T) {
	c := startCluster(t, 1, patientDials)
	c.write(0, "e", 0, "x")
	r := c.host("a").Replica(0)
	for want, change := range map[string]func(*transport.Offer){
		"is a#disk-a#1":                func(o *transport.Offer) { o.To.Generation++ },
		"serves no replica of shard 9": func(o *transport.Offer) { o.Shard = 9 },
		"is at epoch 1":                func(o *transport.Offer) { o.Epoch++ },
		"the sender announced":         func(o *transport.Offer) { o.Head.Index++ },
	} {
		header, content, err := r.snapshot()
		noError(t, err)
		o := offerFor(r.group, header)
		change(&o)
		if err := errors.Join(sendTo(t, r.group, o, content), content.Close()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want a refusal with %q", err, want)
		}
	}
}
