package chaos

import (
	"cmp"
	"context"
	cryptorand "crypto/rand"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/client"
	"writ/base/testutil"
)

// The tests of this file measure how much throughput background work takes from 64 clients.

type item = *wrapperspb.StringValue

// shelves is the number of values in the index of items.
const shelves = 100

// startItems starts a cluster with as many items as CHAOS_ENTITIES says, or else the given number.
func startItems(t *testing.T, shards string, items int, value func(n int) string) (*rig, int) {
	t.Helper()
	alone(t)
	onlyLong(t)
	items, err := strconv.Atoi(cmp.Or(os.Getenv("CHAOS_ENTITIES"), strconv.Itoa(items)))
	must(t, err)
	binary, err := Build("test/chaos/items", "")
	must(t, err)
	r := start(t, ProcessConfig{Binary: binary, Args: []string{"--shards", shards}})
	r.succeeds("cluster", "split", "--auto", "off", "--addr", r.addr())
	r.each(items, func(n int) error { return r.put(t.Context(), n, value(n)) })
	return r, items
}

func (r *rig) put(ctx context.Context, n int, shelf string) error {
	_, err := r.client.Submit(ctx, "item", strconv.Itoa(n), client.NewKey(), wrapperspb.String(shelf), client.SubmitOptions{})
	return err
}

func shelfOf(n int) string { return strconv.Itoa(n % shelves) }

// randomText returns 2,000 characters.
func randomText(int) string {
	var text strings.Builder
	for text.Len() < 2000 {
		text.WriteString(cryptorand.Text())
	}
	return text.String()
}

// keepsThroughput runs some work a number of times beside 64 clients. They must keep a share of the throughput
// that they have before and after each time, because nodes get slower as their files grow.
func (r *rig) keepsThroughput(share float64, times int, work func()) {
	r.t.Helper()
	load, stop := context.WithCancel(r.t.Context())
	var answered atomic.Int64
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	for range 64 {
		clients.Go(func() {
			for n := rand.N(1000); ; n = rand.N(1000) {
				if err := r.put(load, n, shelfOf(n)); err != nil {
					if load.Err() == nil {
						r.t.Errorf("a command has failed: %v", err)
					}
					return
				}
				answered.Add(1)
			}
		})
	}
	measure := func(meanwhile func()) (rate, seconds float64) {
		before, began := answered.Load(), time.Now()
		meanwhile()
		seconds = time.Since(began).Seconds()
		return float64(answered.Load()-before) / seconds, seconds
	}
	nothing := func() { pause(load, 5*time.Second) }
	nothing() // leaders move to their places, and the last flush of the items ends
	var got, expected float64
	before, _ := measure(nothing)
	for range times {
		with, seconds := measure(work)
		after, _ := measure(nothing)
		r.t.Logf("commands per second: %.0f before, %.0f during %.1f s of work, %.0f after", before, with, seconds, after)
		got, expected, before = got+with*seconds, expected+(before+after)/2*seconds, after
	}
	r.t.Logf("the clients have kept %.2f of their throughput", got/expected)
	if testutil.Timed() && got < share*expected {
		r.t.Errorf("want at least %.2f", share)
	}
}

// The shards hold about 20 MB. With much less, a backup would mostly read the log, which is not throttled.
func TestProcessBackupsBesideClients(t *testing.T) {
	r, _ := startItems(t, "8", 10_000, randomText)
	dir := t.TempDir()
	key, place := filepath.Join(dir, "key"), filepath.Join(dir, "backups")
	r.succeeds("backup", "key", key)
	r.keepsThroughput(0.9, 2, func() {
		r.succeeds("backup", "create", "--full", "--keep=1", "--addr", r.addr(), "--to", place, "--key-file", key)
	})
	r.succeeds("backup", "verify", "--from", place, "--key-file", key, "--scratch", dir)
}

// The readers are a list of all items, an index query for a hundredth of them with their states, and the stream
// of the kind. The query is repeated until the list has ended.
func TestProcessReadersBesideClients(t *testing.T) {
	r, items := startItems(t, "8", 200_000, shelfOf)
	list := func(options client.ListOptions, step int) {
		next := 0
		for e, err := range client.List[item](t.Context(), r.client, "item", options) {
			if err != nil || e.ID != strconv.Itoa(next) {
				t.Errorf("item %s stands where %d should be: %v", e.ID, next, err)
				return
			}
			next += step
		}
		if next < items {
			t.Errorf("the list has ended before item %d", next)
		}
	}
	changes := 0
	r.keepsThroughput(0.9, 4, func() {
		ctx, listed := context.WithCancel(t.Context())
		var readers sync.WaitGroup
		readers.Go(func() {
			for ctx.Err() == nil {
				list(client.ListOptions{Index: "shelf", Value: "0", States: true}, shelves)
			}
		})
		readers.Go(func() {
			for batch, err := range client.Watch[item](ctx, r.client, "item") {
				if ctx.Err() == nil {
					r.check("the stream", err)
				}
				changes += len(batch.Entities)
			}
		})
		list(client.ListOptions{PageSize: 5000}, 1)
		listed()
		readers.Wait()
	})
	if changes == 0 {
		t.Error("the stream has delivered nothing")
	}
}

// The shard holds about 80 MB, of which a busy node copies one or two each second.
func TestProcessSplitBesideClients(t *testing.T) {
	r, _ := startItems(t, "1", 40_000, randomText)
	r.keepsThroughput(0.8, 1, func() { r.succeeds("cluster", "split", "0", "--wait", "3m", "--addr", r.addr()) })
}
