package chaos

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	mathrand "math/rand/v2"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/client"
	accountv1 "writ/proto/writ/account/v1"
)

// The longest time between two replies of a shard, from the order to split until the parent is removed.
func TestProcessSplitPauses(t *testing.T) {
	alone(t)
	const (
		probes = 8 // so that both halves have one, but for one split in 128
		every  = 5 * time.Millisecond
	)
	r := start(t, ProcessConfig{})
	ctx, splitter := within(t, 10*time.Minute), Splitter{r.cluster, r.links}
	r.succeeds("cluster", "split", "--auto", "off", "--addr", r.addr())
	r.deposits(ctx, "a", 2000)
	var pauses []time.Duration
	for shard := range uint32(pick(3, 20)) { // each exists by its turn: 8 and 9 are the children of 0
		var home map[string]uint32
		must(t, eventually(ctx, "shards of accounts", func(ctx context.Context) (err error) {
			home, err = r.links.Shards(ctx, "n1", "account")
			return err
		}))
		probing, stop := context.WithCancel(ctx)
		var wg sync.WaitGroup
		var all []*Probe
		for account, at := range home {
			if at == shard && len(all) < probes {
				p := &Probe{Account: account, Door: &Library{Client: r.client}, Every: every, Patience: 10 * time.Second, Prefix: fmt.Sprint(shard)}
				all = append(all, p)
				wg.Go(func() { p.Run(probing) })
			}
		}
		pause(ctx, 300*time.Millisecond)
		began := time.Now()
		version, err := splitter.Begin(ctx, shard)
		if err == nil {
			err = splitter.Await(ctx, version)
		}
		if err == nil {
			err = splitter.AwaitDropped(ctx, r.process)
		}
		stop()
		wg.Wait()
		must(t, err)
		var longest time.Duration
		for _, p := range all {
			longest = max(longest, p.Pause(began))
			if p.Executed() != len(p.Ops()) {
				t.Errorf("shard %d: %d commands have failed", shard, len(p.Ops())-p.Executed())
			}
		}
		if len(all) != probes {
			t.Fatalf("shard %d has only %d accounts", shard, len(all))
		}
		t.Logf("shard %d split in %v, with a pause of %v", shard, millis(time.Since(began)), millis(longest))
		pauses = append(pauses, longest)
	}
	r.audit()
	median, greatest := spread(pauses)
	t.Logf("the longest pause in each of %d splits: median %v, maximum %v", len(pauses), millis(median), millis(greatest))
	if long() && (median > 50*time.Millisecond || greatest > 250*time.Millisecond) {
		t.Error("want a median of at most 50 ms, and a maximum of 250 ms")
	}
}

// What 64 clients get from a shard of 1 GB while it splits, compared with the time before.
// CHAOS_SPLIT_MB sets the size.
func TestProcessSplitBesideClients(t *testing.T) {
	alone(t)
	onlyLong(t)
	megabytes := 1000
	if text := os.Getenv("CHAOS_SPLIT_MB"); text != "" {
		var err error
		megabytes, err = strconv.Atoi(text)
		must(t, err)
	}
	r := start(t, ProcessConfig{Binary: buildAlarm(t, ""), Args: []string{"--shards", "1"}})
	ctx, splitter := within(t, 30*time.Minute), Splitter{r.cluster, r.links}
	r.succeeds("cluster", "split", "--auto", "off", "--addr", r.addr())
	r.fill(ctx, int64(megabytes)*1e6)

	var answered, failed, retried atomic.Int64
	cl, err := client.New(client.Config{Addresses: endpoints(r.cluster, r.cluster.Nodes()...), Troubled: func(*client.Error) { retried.Add(1) }})
	must(t, err)
	defer func() { _ = cl.Close() }()
	load, stop := context.WithCancel(ctx)
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	for range 64 {
		clients.Go(func() {
			for load.Err() == nil {
				key := client.NewKey()
				deposit := &accountv1.Deposit{AmountMinor: 1, Currency: currency, Reference: fmt.Sprintf("%256s", key)}
				if _, err := cl.Submit(load, "account", fmt.Sprint(mathrand.IntN(1000)), key, deposit, client.SubmitOptions{}); err == nil {
					answered.Add(1)
				} else if load.Err() == nil {
					failed.Add(1)
				}
			}
		})
	}
	measure := func(meanwhile func()) (rate float64, took time.Duration) {
		before, began := answered.Load(), time.Now()
		meanwhile()
		return float64(answered.Load()-before) / time.Since(began).Seconds(), time.Since(began)
	}
	window := func() { pause(ctx, 15*time.Second) }
	pause(ctx, 5*time.Second) // the last flush of the fill
	before, _ := measure(window)
	retried.Store(0)
	during, took := measure(func() {
		version, err := splitter.Begin(ctx, 0)
		must(t, err)
		// Rarely, so that the questions take no CPU time from the clients.
		for meta, err := splitter.Meta(ctx); meta.GetVersion() < version || len(meta.GetSplits()) > 0; meta, err = splitter.Meta(ctx) {
			must(t, err)
			pause(ctx, 500*time.Millisecond)
		}
	})
	after, _ := measure(window)
	t.Logf("commands per second: %.0f before, %.0f during the %v of the split, %.0f after; ratio %.2f; %d failed, %d retried",
		before, during, took.Round(time.Second), after, during/before, failed.Load(), retried.Load())
	if failed.Load() > 0 || during < 0.8*before {
		t.Error("want a ratio of at least 0.8, and no failed command")
	}
}

// fill adds items with 2 kB of random text, until the one shard holds so many bytes.
func (r *rig) fill(ctx context.Context, bytes int64) {
	r.t.Helper()
	const round = 5000
	began, items, held := time.Now(), 0, int64(0)
	for ; held < bytes; items += round {
		r.each(round, func(i int) error {
			random := make([]byte, 1500)
			_, _ = rand.Read(random) // never fails
			_, err := r.client.Submit(ctx, "item", strconv.Itoa(items+i), "put", wrapperspb.String(base64.StdEncoding.EncodeToString(random)), client.SubmitOptions{})
			return err
		})
		for _, node := range r.cluster.Nodes() {
			status, err := r.links.Status(ctx, node)
			must(r.t, err)
			held = max(held, status.GetShards()[0].GetLiveBytes())
		}
	}
	r.t.Logf("%d items make %d MB, written in %v", items, held/1e6, time.Since(began).Round(time.Second))
}
