//go:build !portable

package persistence_test

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"writ/base/system"
	recordv1 "writ/proto/writ/record/v1"
)

// cachedShare is the part of a file's pages that can be read without waiting for the disk.
func cachedShare(t *testing.T, path string) float64 {
	t.Helper()
	f, err := os.Open(path)
	noError(t, err)
	defer func() { _ = f.Close() }()
	info, err := f.Stat()
	noError(t, err)
	var stat unix.Cachestat_t
	if err := unix.Cachestat(uint(f.Fd()), &unix.CachestatRange{}, &stat, 0); err != nil {
		t.Skip("SKIP: cachestat needs Linux 6.5:", err)
	}
	return float64(stat.Cache) * float64(os.Getpagesize()) / float64(info.Size())
}

func needExt4(tb testing.TB, path string) {
	tb.Helper()
	var fs unix.Statfs_t
	if err := unix.Statfs(path, &fs); err != nil || fs.Type != unix.EXT4_SUPER_MAGIC {
		tb.Skip("SKIP: file systems other than ext4 may ignore the advice")
	}
}

func TestOutcomesOfALargeFileLeaveThePageCache(t *testing.T) {
	t.Parallel()
	needExt4(t, t.TempDir())
	for cacheBytes, evicted := range map[int64]bool{64 << 10: true, 1 << 30: false} {
		cfg := configOnDisk(t)
		cfg.CacheBytes = func() int64 { return cacheBytes }
		s := newShard(t, create(t, cfg))
		var records []*recordv1.Record
		for i := range 2000 {
			r, reply := s.command(ref("a"), fmt.Sprint(i)), []byte(nil)
			for part := range 32 { // compression must not shrink it
				reply = fmt.Appendf(reply, "%s", sha256.Sum256(fmt.Append(nil, i, "/", part)))
			}
			r.GetCommit().Outcome.Reply = payload(string(reply))
			records = append(records, r)
		}
		s.must(records...)
		flush(t, s.Store)
		if share := cachedShare(t, cfg.Path); evicted != (share < 0.5) {
			t.Errorf("with CacheBytes %d, %.2f of the file is cached", cacheBytes, share)
		}
		for _, r := range records {
			want := r.GetCommit()
			got, err := s.Key(ref("a"), want.GetKey().GetCommandType(), want.GetKey().GetKey())
			if err != nil || !proto.Equal(got.GetOutcome().GetReply(), want.GetOutcome().GetReply()) {
				t.Fatalf("key %s: %v, %v", want.GetKey().GetKey(), got, err)
			}
		}
	}
}

// reopenCold opens the store again without a full check, and with none of its file in the page cache.
func (d *docs) reopenCold() {
	d.tb.Helper()
	needExt4(d.tb, d.cfg.Path)
	noError(d.tb, d.Close())
	f, err := os.Open(d.cfg.Path)
	noError(d.tb, err)
	noError(d.tb, errors.Join(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close()))
	d.cfg.QuickOpen = 1
	d.reopen()
}

func TestScrubLeavesThePageCacheAlone(t *testing.T) {
	t.Parallel()
	d := newDocs(t, configOnDisk(t), newest)
	for range 5000 {
		d.putState(d.uuid(), 1000)
	}
	flush(t, d.Store)
	d.reopenCold()
	noError(t, d.Scrub(t.Context(), noPause))
	share := cachedShare(t, d.cfg.Path)
	t.Logf("%.3f of the file is cached after the scrub", share)
	if share > 0.5 {
		t.Error("the scrub has filled the page cache")
	}
}

// Commands read through the page cache, so whatever reads a whole file must not drop their pages from it.
func TestWholeReadsEvictNothing(t *testing.T) {
	t.Parallel()
	d := newDocs(t, configOnDisk(t), newest)
	ids := make([]string, 5000)
	for i := range ids {
		ids[i] = d.uuid()
		d.putState(ids[i], 1000)
	}
	flush(t, d.Store)
	d.reopenCold()
	for _, id := range ids[:200] {
		_, err := d.Entity(ref(id))
		noError(t, err)
	}
	before := cachedShare(t, d.cfg.Path)
	noError(t, d.Scrub(t.Context(), noPause))
	audit(t, d.Store)
	_, _, err := d.CopyFile(t.Context(), t.TempDir(), nil)
	noError(t, err)
	if after := cachedShare(t, d.cfg.Path); before < 0.1 || after < before-0.02 || after > before+0.05 {
		t.Errorf("%.2f of the file was cached, and now %.2f is", before, after)
	}
}

// A file that is received and sent on does not push the data of commands out of the page cache.
func TestStreamedFilesStayOutOfThePageCache(t *testing.T) {
	t.Parallel()
	f, err := os.Create(configOnDisk(t).Path)
	noError(t, err)
	defer func() { _ = f.Close() }()
	content := make([]byte, 9<<20+1)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content)
	w := system.NewUncachedWriter(f)
	for chunk := range slices.Chunk(content, 32<<10) {
		_, err := w.Write(chunk)
		noError(t, err)
	}
	if got, err := io.ReadAll(system.NewUncachedReader(f, int64(len(content)))); err != nil || !bytes.Equal(got, content) {
		t.Fatalf("%d other bytes were read: %v", len(got), err)
	}
	needExt4(t, f.Name())
	if share := cachedShare(t, f.Name()); share > 0.5 {
		t.Errorf("%.2f of the file is cached", share)
	}
}

func majorFaults() int64 {
	var usage unix.Rusage
	_ = unix.Getrusage(unix.RUSAGE_SELF, &usage)
	return int64(usage.Majflt) //nolint:unconvert // 32 bits on some systems
}

// The pages of expired keys are not read while a flush holds its slot. The test is not parallel,
// because it counts the page faults of the whole process.
func TestExpiryReadsNoColdPagesInAFlush(t *testing.T) {
	const keys, replyBytes, maxFaults = 8000, 2000, 200
	var worst atomic.Int64
	cfg := configOnDisk(t)
	cfg.Flushing = func() func() {
		before := majorFaults()
		return func() { worst.Store(max(worst.Load(), majorFaults()-before)) }
	}
	d := newDocs(t, cfg, newest)
	d.logTime = 1
	for i := range keys {
		r, c := d.commit(ref("a"))
		d.key(c, fmt.Sprint(i))
		c.Outcome.Reply.Data = d.bytes(replyBytes)
		d.must(r)
	}
	flush(t, d.Store)
	d.reopenCold()
	_, before := d.FileBytes()
	commits, _ := d.FileWrites()
	worst.Store(0)
	faults := majorFaults()
	d.logTime = 2 * window
	d.must(d.expire(uint64(d.logTime / int64(width))))
	flush(t, d.Store)
	noError(t, d.Close()) // a restart in the middle of the sweep
	d.cfg.QuickOpen = 0
	d.reopen()
	d.AwaitSweep()
	now, _ := d.FileWrites()
	t.Logf("%d major faults in %d commits, %d of them in the flush", majorFaults()-faults, now-commits, worst.Load())
	if worst.Load() > maxFaults {
		t.Error("the generation was not deleted outside of the flush")
	}
	if _, after := d.FileBytes(); after > before/100 {
		t.Errorf("%d of %d bytes are left", after, before)
	}
}

// A quick open reads only the list of runs. The test is not parallel, because it counts the disk reads of the whole process.
func TestQuickOpenReadsFewPages(t *testing.T) {
	d := newDocs(t, configOnDisk(t), newest)
	ids := make([]string, 10_000)
	for i := range ids {
		ids[i] = d.uuid()
		d.putState(ids[i], 1000)
	}
	for _, overwritten := range []int{0, 500} {
		for _, id := range ids[:overwritten] {
			d.putState(id, 1000)
		}
		flush(t, d.Store)
		noError(t, d.Close())
		var before, after unix.Rusage
		noError(t, unix.Getrusage(unix.RUSAGE_SELF, &before))
		d.reopenCold()
		noError(t, unix.Getrusage(unix.RUSAGE_SELF, &after))
		total, live := d.FileBytes()
		read := 512 * int64(after.Inblock-before.Inblock) //nolint:unconvert // 32 bits on some systems
		t.Logf("%d kB were read of %d kB, of which %d kB are free", read>>10, total>>10, (total-live)>>10)
		if read > live/30+total-live || read > 128<<10 {
			t.Error("the open has read too much")
		}
	}
}
