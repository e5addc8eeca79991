package persistence_test

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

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
