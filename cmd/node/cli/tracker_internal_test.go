package cli

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestProgressShowsTheTimeLeft(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		progress := newTracker(&out)
		progress.set("short", 0, 1)
		<-time.After(9 * time.Second)
		progress.end()

		for shard := range 3 {
			progress.set("auditing shards", float64(2+shard), 200)
			<-time.After(12 * time.Second)
		}
		progress.set("exporting entities", 0, 0)
		<-time.After(time.Second)
		progress.set("exporting entities", 500, 0)
		<-time.After(5 * time.Second)
		progress.set("overdue", 0, 2)
		<-time.After(time.Second)
		progress.set("overdue", 1, 2)
		<-time.After(10 * time.Second)
		progress.end()
		<-time.After(time.Minute)

		want := `auditing shards: 2 of 200, 1 %, 10s so far
auditing shards: 3 of 200, 1 %, about 39m left
auditing shards: 4 of 200, 2 %, about 39m left
exporting entities: 500, 4s so far
overdue: 1 of 2, 50 %, 8s so far
`
		if diff := cmp.Diff(want, out.String()); diff != "" {
			t.Error(diff)
		}
	})
}
