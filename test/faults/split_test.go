//go:build faults

package faults_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/actors/client"
	"writ/base/testutil"
	"writ/test/chaos"
	"writ/test/check"
	"writ/test/faults"
)

// TestPointsOfASplit kills the leader, a follower and all three replicas at each point of a split,
// under transfers and retries. Without WRIT_LONG=1, it tries one random point for each of them.
func TestPointsOfASplit(t *testing.T) {
	t.Parallel()
	var points []string
	for _, c := range casesOf(faults.Splitter) {
		points = append(points, string(c.Point))
	}
	if !slices.Equal(points, chaos.SplitPoints()) {
		t.Fatalf("the cases have the points %v, and the chaos tests %v", points, chaos.SplitPoints())
	}
	for _, who := range []chaos.Victims{chaos.TheLeader, chaos.AFollower, chaos.AllReplicas} {
		t.Run(string(who), func(t *testing.T) {
			t.Parallel()
			mine := points
			if os.Getenv("WRIT_LONG") == "" {
				mine = points[rand.IntN(len(points)):][:1]
			}
			w := newTown(t, "--shards", "2")
			for shard, point := range mine { // each shard exists by its turn: 2 and 3 are the children of 0
				if !t.Run(point, func(t *testing.T) {
					w := *w
					w.t = t
					w.split(uint32(shard), point, who)
				}) {
					t.FailNow() // the nodes may still be down
				}
			}
		})
	}
}

// split has a shard split through a crash, under a load of its own, and checks that load.
func (w *town) split(shard uint32, point string, who chaos.Victims) {
	t := w.t
	ctx, cancel := w.within()
	defer cancel()
	cl, err := client.New(w.credentials.Client(strings.Split(w.addrs(), ",")...))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cl.Close() }()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	library, hedge := &chaos.Library{Client: cl}, &chaos.Hedge{Links: w.links, Nodes: w.nodes.Nodes()}
	load := chaos.NewWorkload(chaos.WorkloadConfig{Seed: seed, Clients: 6, Accounts: 32, Think: 20 * time.Millisecond, Prefix: point},
		[]chaos.WeightedDoor{{Door: library, Weight: 3}, {Door: hedge, Weight: 1}})
	running, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { load.Run(running) })
	// The shard must have keys, lanes and marks to hand on.
	err = testutil.Poll(ctx, "a hundred operations", func(context.Context) error {
		if n := load.History().Tally().Ops; n < 100 {
			return fmt.Errorf("there are %d", n)
		}
		return nil
	})
	var killed []string
	if err == nil {
		killed, err = chaos.Splitter{View: w.nodes, Links: w.links}.Crash(ctx, w.nodes, shard, point, who)
	}
	stop()
	wg.Wait()
	if err != nil {
		t.Fatal(err)
	}

	history := load.History()
	again := chaos.Resend(ctx, library, history.Ops())
	replays := check.Replays(history.Ops(), again)
	history.Resolve(again, history.Now())
	ops, report := history.Ops(), w.audit()
	want, err := check.Expected(ops)
	if err := errors.Join(err, replays, hedge.Differences(), check.Versions(ops), check.LinearizableTransfers(ops, load.Accounts(), time.Minute)); err != nil {
		t.Error(err)
	}
	for account, amount := range want {
		if got := library.Do(ctx, chaos.Op{Action: chaos.Read, Account: account}); got.Verdict != chaos.Executed || got.Balance != (chaos.Balance{Amount: amount}) {
			t.Errorf("%s is %+v, want %d", account, got, amount)
		}
	}
	t.Logf("killed %v; %d operations; %d keys, %d effects, %d events applied", killed, len(ops), report.Keys, report.Effects, report.Applied)
}
