package replica

import (
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/format"
	recordv1 "writ/proto/writ/record/v1"
)

func TestRounds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var r rounds
		proposed := make(chan *batch, 8)
		join := func(records int) {
			go func() { proposed <- r.join(1, func() *batch { return &batch{items: make([]item, records)} }) }()
			synctest.Wait()
		}
		want := func(when string, entries int) {
			t.Helper()
			synctest.Wait()
			if len(proposed) != entries {
				t.Fatalf("%s: %d entries are in flight, want %d", when, len(proposed), entries)
			}
		}
		join(1)
		join(roundRecords)
		want("on a node that was not busy", 2)
		join(roundRecords)
		join(roundRecords)
		want("on a busy node", 2)
		r.answered(<-proposed)
		want("with half of the round answered", 1)
		r.answered(<-proposed)
		want("in the next round", 2)

		// Two shards lose their majority. They cost the others one wait.
		<-proposed
		<-proposed
		began := time.Now()
		for range 3 {
			join(roundRecords)
			r.answered(<-proposed)
		}
		if waited := time.Since(began); waited != maxRoundWait {
			t.Errorf("waited %v behind entries that are never answered, want %v", waited, maxRoundWait)
		}
	})
}

// A round and its write wait for a peer's entries only while commits queue, and only for a limited time.
func TestRoundsShareSyncsWithPeers(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		fastest, commit time.Duration
		records         int
		follows         bool          // whether peers have sent entries lately
		peer            time.Duration // when a peer's entries arrive, counted from the end of the last round
		proposed        time.Duration
		written         time.Duration
	}{
		"the peer comes first":  {ms, 8 * ms, 64, true, ms, ms, ms},
		"the round comes first": {ms, 8 * ms, 64, true, 3 * ms, 2 * ms, 3 * ms},
		"the peer is silent":    {ms, 8 * ms, 64, true, time.Hour, 2 * ms, 4 * ms},
		"no other leader":       {ms, 8 * ms, 64, false, time.Hour, 0, 0},
		"no queues":             {ms, 2 * ms, 64, true, ms, 0, 0},
		"one client":            {ms, 8 * ms, 1, true, ms, 0, 0},
		"distant replicas":      {30 * ms, 40 * ms, 1024, true, ms, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r, s, inbox := &rounds{fastest: c.fastest}, newSharedSync(), make(chan func(), 2)
				take := func() *batch { return &batch{items: make([]item, c.records), bytes: 1} }
				for range 50 {
					b := r.join(1, take)
					b.alone = false // or the commit would count as distance
					<-time.After(c.commit)
					r.delay(1) // another shard has records
					r.expect(c.follows)
					r.answered(b)
				}
				began := time.Now()
				var writes []groupWrite
				var proposed time.Duration
				go func() {
					r.join(1, take)
					inbox <- func() { s.expected, proposed, writes = s.expected-1, time.Since(began), make([]groupWrite, 1) }
				}()
				defer time.AfterFunc(c.peer, func() { inbox <- func() { s.entries, s.due = true, true } }).Stop()
				for synced := 0; synced == 0; writes = nil {
					select {
					case f := <-inbox:
						f()
					case <-s.timer.C:
						s.due = true
					}
					s.gather(r, inbox)
					synced = len(s.finishTurn(writes))
				}
				if written := time.Since(began); proposed != c.proposed || written != c.written {
					t.Errorf("proposed after %v and written after %v, want %v and %v", proposed, written, c.proposed, c.written)
				}
			})
		})
	}
}

// A node is congested only once its commits have queued for a while, and never because of its replicas' distance.
func TestCongestion(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		fastest, commit, load time.Duration
		records               int
		congested             bool
	}{
		"queues":            {ms, 10 * ms, time.Second, 64, true},
		"a short stall":     {ms, 10 * ms, congestionOnset, 64, false},
		"half the capacity": {ms, 6 * ms, time.Second, 64, false},
		"no queues":         {ms, 2 * ms, time.Second, 64, false},
		"one client":        {ms, 10 * ms, time.Second, 1, false},
		"distant replicas":  {30 * ms, 40 * ms, time.Second, 1024, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := &rounds{fastest: c.fastest}
				for range 3 { // a break ends the congestion
					congested := false
					for range c.load / c.commit {
						b := r.join(1, func() *batch { return &batch{items: make([]item, c.records), bytes: 1} })
						<-time.After(c.commit)
						r.delay(1) // another shard has records
						r.answered(b)
						congested = r.congested()
					}
					if congested != c.congested {
						t.Errorf("under load, congested is %v", congested)
					}
					<-time.After(2 * congestionBreak)
					if r.congested() {
						t.Error("an idle node is congested")
					}
				}
			})
		})
	}
}

// slowLatency proposes 500 records per second to a leadership whose commits take the given time. It
// returns the 95th percentile of their latency.
func slowLatency(t *testing.T, shared *rounds, commit time.Duration) (p95 time.Duration, entries int) {
	t.Helper()
	l := newLeadership(t.Context(), shared, 0, 1, 1, 0, func() uint32 { return format.Base }, func(uint64, []byte) *request {
		entries++
		r := &request{done: make(chan struct{})}
		time.AfterFunc(commit, func() { answer(r, make([]error, batchRecords), nil) })
		return r
	})
	took := make([]time.Duration, 1000)
	for i := range took {
		began := time.Now()
		l.Propose(commitOf("a", 0, "k"), func(error) { took[i] = time.Since(began) })
		<-time.After(2 * time.Millisecond)
	}
	<-time.After(4 * commit)
	l.end(errLost)
	l.batcher.close()
	took = took[len(took)/5:] // the first commit only measures the distance
	slices.Sort(took)
	return took[len(took)*95/100], entries
}

func TestEntriesToDistantReplicasArePipelined(t *testing.T) {
	t.Parallel()
	for _, commit := range []time.Duration{12 * time.Millisecond, 30 * time.Millisecond, 150 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			if p95, _ := slowLatency(t, new(rounds), commit); p95 < commit || p95 > commit*120/100 {
				t.Errorf("with commits of %v, the 95th percentile of the latency is %v", commit, p95)
			}
		})
	}
}

// The acknowledgements of a lone client's events gather in the shards, and travel with its later commands. They must not
// make the node look busy, because a jittery disk would then look like a queue, and the client would wait for peers.
func TestALoneClientDoesNotWaitForPeers(t *testing.T) {
	t.Parallel()
	const seed, shards, commands = 1, 8, 2000
	synctest.Test(t, func(t *testing.T) {
		var (
			mu      sync.Mutex
			dice    = rand.New(rand.NewPCG(seed, 0))
			shared  rounds
			leaders []*Leadership
		)
		roll := func(n int) int {
			mu.Lock()
			defer mu.Unlock()
			return dice.IntN(n)
		}
		for range shards {
			leaders = append(leaders, newLeadership(t.Context(), &shared, 0, 1, 1, 0, func() uint32 { return format.Base }, func(uint64, []byte) *request {
				r := &request{done: make(chan struct{})}
				time.AfterFunc(time.Duration(600+roll(6000))*time.Microsecond, func() { answer(r, make([]error, batchRecords), nil) })
				return r
			}))
		}
		record := func() *recordv1.Record { return commitOf("a", 0, "k") } // Propose writes to its record
		waits := 0
		for range commands {
			l, done := leaders[1+roll(shards-1)], make(chan error, 1)
			if _, wait := shared.expect(true); wait > 0 {
				waits++
			}
			l.Propose(record(), func(err error) { done <- err })
			if err := <-done; err != nil {
				t.Error(err)
			}
			leaders[0].Propose(record(), func(error) { l.ProposeWithin(100*time.Millisecond, record(), func(error) {}) })
			<-time.After(200 * time.Microsecond) // the answer and the next command are on their way
		}
		t.Logf("seed %d: %d of %d commands have waited for a peer", seed, waits, commands)
		<-time.After(time.Second)
		for _, l := range leaders {
			l.end(errLost)
			l.batcher.close()
		}
		if limit := commands / 40; waits > limit { // a slow commit can let several events pile up
			t.Errorf("want at most %d", limit)
		}
	})
}

func TestQueuesAreNotMistakenForDistance(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		shared := new(rounds)
		slowLatency(t, shared, time.Millisecond)
		if _, entries := slowLatency(t, shared, 40*time.Millisecond); entries > 110 {
			t.Errorf("an overloaded node proposed %d entries in 2 s, want two for each commit time", entries)
		}
	})
}

func TestOnlyLastingDelaysCountAsDistance(t *testing.T) {
	t.Parallel()
	const near, far = time.Millisecond, 30 * time.Millisecond
	var r rounds
	for i := range 100 {
		took := far // the node waits for a CPU
		if i%8 == 0 {
			took = near
		}
		if r.observe(took, true); r.entriesInFlight() != nearEntries {
			t.Fatalf("after %d commits, of which every eighth was fast, the replicas count as distant", i+1)
		}
	}
	for range 24 {
		r.observe(far, true)
	}
	if r.entriesInFlight() != distantEntries {
		t.Error("replicas that have become distant get no pipeline")
	}
}
