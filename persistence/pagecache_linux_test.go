//go:build !portable

package persistence_test

import (
	"crypto/sha256"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	recordv1 "writ/proto/writ/record/v1"
)

// mappedBytes is how much of a file this process has read through its memory map.
func mappedBytes(t *testing.T, path string) int {
	t.Helper()
	maps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		t.Skip(err)
	}
	found := regexp.MustCompile(`(?s)` + regexp.QuoteMeta(path) + `\n.*?\nRss: +(\d+) kB`).FindSubmatch(maps)
	if found == nil {
		t.Fatalf("%s is not mapped", path)
	}
	kB, _ := strconv.Atoi(string(found[1]))
	return kB << 10
}

// The kernel keeps a page in a full page cache only if it has seen it used.
func TestFlushTouchesTheBlocksItWrites(t *testing.T) {
	t.Parallel()
	const entities, stateBytes = 2000, 500
	cfg := config(t)
	s := newShard(t, create(t, cfg))
	var records []*recordv1.Record
	for i := range entities {
		r := s.command(ref(fmt.Sprint(i)), "key")
		r.GetCommit().Mutations[0].Value = payload(strings.Repeat("x", stateBytes))
		records = append(records, r)
	}
	s.must(records...)
	flush(t, s.Store)
	if mapped := mappedBytes(t, cfg.Path); mapped < entities*stateBytes {
		t.Errorf("the flush has touched %d bytes of the file, but the states take %d", mapped, entities*stateBytes)
	}
}

// cachedShare is the part of a file's pages that can be read without waiting for the disk.
func cachedShare(t *testing.T, path string) float64 {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	info, err := f.Stat()
	if err != nil {
		t.Fatal(err)
	}
	var stat unix.Cachestat_t
	if err := unix.Cachestat(uint(f.Fd()), &unix.CachestatRange{}, &stat, 0); err != nil {
		t.Skip("SKIP: cachestat needs Linux 6.5:", err)
	}
	return float64(stat.Cache) * float64(os.Getpagesize()) / float64(info.Size())
}

func TestOutcomesOfALargeFileLeaveThePageCache(t *testing.T) {
	t.Parallel()
	var fs unix.Statfs_t
	if err := unix.Statfs(t.TempDir(), &fs); err != nil || fs.Type != unix.EXT4_SUPER_MAGIC {
		t.Skip("SKIP: file systems other than ext4 may ignore the advice")
	}
	for cacheBytes, evicted := range map[int64]bool{64 << 10: true, 1 << 30: false} {
		cfg := config(t)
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
