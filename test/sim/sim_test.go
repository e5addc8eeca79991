package sim_test

import (
	"context"
	"os"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	cmap "github.com/orcaman/concurrent-map"
	"google.golang.org/protobuf/proto"

	"writ/actors/account"
	"writ/actors/entity"
	"writ/base/testutil"
	"writ/persistence"
	accountv1 "writ/proto/writ/account/v1"
	"writ/test/check"
)

const (
	horizon = 8 * time.Second  // of faults, virtual
	timeout = 60 * time.Second // for what must happen once the world is calm, virtual
)

var errEnded = entity.Errorf(entity.OutcomeUnknown, "the process has ended")

// TestMain makes worlds cheap: most of the price of a process is the registry of its
// actor system, 1,024 maps of 32 shards each, and collecting them again.
func TestMain(m *testing.M) {
	cmap.SHARD_COUNT = 1
	debug.SetGCPercent(400)
	os.Exit(testutil.RunSuite(m, "scripts/stage/sim"))
}

// TestSeeds runs SIM_SEEDS worlds (default 20) from SIM_FIRST on until one fails, or
// SIM_COUNT times the one of SIM_SEED. SIM_TRACE=1 prints what happens.
func TestSeeds(t *testing.T) {
	first, count := number("SIM_FIRST", 1), number("SIM_SEEDS", 20)
	same := os.Getenv("SIM_SEED") != ""
	if same {
		first, count = number("SIM_SEED", 1), number("SIM_COUNT", 1)
	}
	dir := memory(t)
	var mu sync.Mutex
	total := map[string]int{}
	var failed atomic.Bool
	began := time.Now()
	t.Run("seeds", func(t *testing.T) {
		for i := range count {
			seed := first + i
			if same {
				seed = first
			}
			t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
				t.Parallel()
				if failed.Load() && !same {
					t.Skip("another seed has failed")
				}
				defer func() {
					if t.Failed() { // synctest ends a test that has failed
						failed.Store(true)
					}
				}()
				tally, _ := live(t, seed, filepath.Join(dir, strconv.FormatUint(i, 10)))
				mu.Lock()
				defer mu.Unlock()
				for what, n := range tally {
					total[what] += n
				}
			})
		}
	})
	took := time.Since(began)
	t.Logf("%d seeds in %v, %.0f a minute: %s", count, took.Round(time.Second), float64(count)/took.Minutes(), report(total))
}

// TestSeedsRepeat: a seed is a history, so that a failure comes again. Two things of
// one activation that are runnable at one instant of virtual time run in the order of
// Go's scheduler: of a thousand seeds a few have a second history, and SIM_COUNT
// repeats such a seed. Were it more of them, something in the worlds would not come
// from the seed.
func TestSeedsRepeat(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	const seeds, enough = 20, 18
	dir := memory(t)
	var mu sync.Mutex
	traces := map[uint64]map[uint64]bool{}
	t.Run("seeds", func(t *testing.T) {
		for i := range uint64(2 * seeds) {
			t.Run(strconv.FormatUint(i, 10), func(t *testing.T) {
				t.Parallel()
				seed := 1 + i/2
				_, trace := live(t, seed, filepath.Join(dir, strconv.FormatUint(i, 10)))
				mu.Lock()
				defer mu.Unlock()
				if traces[seed] == nil {
					traces[seed] = map[uint64]bool{}
				}
				traces[seed][trace] = true
			})
		}
	})
	same := 0
	for _, of := range traces {
		if len(of) == 1 {
			same++
		}
	}
	t.Logf("%d of %d seeds had the same history twice", same, seeds)
	if same < enough {
		t.Errorf("only %d of %d seeds had the same history twice, want %d", same, seeds, enough)
	}
}

// memory is a directory for the shard files, which a crash of a world cuts as it likes:
// they need no disk of the machine, and its syncs would take most of the time.
func memory(t *testing.T) string {
	t.Helper()
	parent := ""
	if info, err := os.Stat("/dev/shm"); err == nil && info.IsDir() {
		parent = "/dev/shm"
	}
	dir, err := os.MkdirTemp(parent, "writ-sim-") //nolint:usetesting // t.TempDir knows no other file system
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

func number(variable string, otherwise uint64) uint64 {
	n, err := strconv.ParseUint(os.Getenv(variable), 10, 64)
	if err != nil {
		return otherwise
	}
	return n
}

// live is the life of a world: load under faults, calm, judgement.
func live(t *testing.T, seed uint64, dir string) (tally map[string]int, trace uint64) {
	t.Helper()
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, seed, dir, faultySettings())
		w.load()
		w.heal()
		w.finishMoves()
		if w.whole() {
			w.judge()
		}
		ended := time.Since(w.began)
		w.end()
		tally, trace = w.tally, w.trace
		t.Logf("seed %d, trace %016x, %v: %s", seed, w.trace, ended, report(w.tally))
		if t.Failed() {
			t.Logf("again: SIM_SEED=%d SIM_TRACE=1 go test -run TestSeeds$ ./test/sim", seed)
		}
	})
	if err := os.RemoveAll(dir); err != nil {
		t.Error(err)
	}
	return tally, trace
}

// end stops all processes and waits for what they have begun.
func (w *world) end() {
	for _, n := range w.nodes {
		n.stop()
	}
	w.wg.Wait()
	pause(time.Minute) // timers of the actor system run out
}

// load runs the clients while the nemesis is at work.
func (w *world) load() {
	stop := make(chan struct{})
	var others, load sync.WaitGroup
	others.Go(func() { w.nemesis(stop) })
	for r := range readers {
		others.Go(func() { w.reader(r, stop) })
	}
	for c := range clients {
		load.Go(func() { w.client(c) })
	}
	for h := range hosts {
		load.Go(func() { w.host(h) })
	}
	for c := range callers {
		load.Go(func() { w.caller(c) })
	}
	load.Wait()
	close(stop)
	others.Wait()
}

// nemesis does harm until the horizon.
func (w *world) nemesis(stop <-chan struct{}) {
	dice := w.dice("nemesis")
	for {
		select {
		case <-stop:
			return
		case <-time.After(20*time.Millisecond + w.span(dice, 300*time.Millisecond)):
		}
		w.replace()
		if time.Since(w.began) > horizon {
			w.heal()
		} else {
			w.harm(dice)
		}
	}
}

// heal ends all harm.
func (w *world) heal() {
	w.mu.Lock()
	w.calm = true
	w.mu.Unlock()
	w.join()
	for _, n := range w.nodes {
		if rt, _ := n.process(); rt == nil {
			n.start()
		}
	}
}

// judge sends all commands once more, waits until all events have arrived, and
// looks at what there is.
func (w *world) judge() {
	ops := w.history.Ops()
	again := map[string]check.Answer{}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for c := range clients {
		calls.Go(func() {
			for _, op := range ops {
				if op.Client == c && op.Key != "" {
					answer := w.insist(w.dice("again %d", c), op, tries)
					mu.Lock()
					again[op.Key] = answer
					mu.Unlock()
				}
			}
		})
	}
	calls.Wait()
	if err := check.Replays(ops, again); err != nil {
		w.fail("%v", err)
	}
	w.history.Resolve(again, w.history.Now())
	if !w.rest() {
		return
	}
	ops = w.history.Ops()
	for _, err := range []error{
		check.Versions(ops), check.Linearizable(ops, registerIDs(), time.Minute), check.LinearizableTransfers(ops, accountIDs(), time.Minute),
	} {
		if err != nil {
			w.fail("%v", err)
		}
	}
	w.judgeStores()
	w.judgeMoney(ops)
	w.judgeGuests()
	w.judgeDesks()
}

// rest waits until the world has settled.
func (w *world) rest() bool {
	for waited := time.Duration(0); !w.settled(); waited += 50 * time.Millisecond {
		if waited > timeout {
			w.fail("the world does not come to rest")
			return false
		}
		pause(50 * time.Millisecond)
	}
	return true
}

// settled reports whether all replicas have applied the same, no row is on its way
// and no timer waits.
func (w *world) settled() bool {
	if w.timersLeft() > 0 {
		return false
	}
	for _, s := range w.meta().Shards() {
		var first uint64
		for i, n := range w.nodes {
			meta := n.peer(s).store.Meta()
			if meta.GetCounters().GetRowsPending() > 0 || (i > 0 && meta.GetIndex() != first) {
				return false
			}
			first = meta.GetIndex()
		}
	}
	return true
}

// judgeStores recounts every store.
func (w *world) judgeStores() {
	var keys, effects, numbered, applied, logged, ofAccounts uint64
	for _, s := range w.meta().Shards() {
		first := w.audit(s)
		keys, effects = keys+first.KeysLive+first.KeysExpired, effects+first.Effects
		numbered, applied = numbered+first.Numbered, applied+first.Applied
		w.tell("keys forgotten", int(first.KeysExpired))
	}
	for _, l := range w.ledgers {
		l.mu.Lock()
		for key := range l.keys {
			logged++
			if strings.HasPrefix(key, account.AccountKind) {
				ofAccounts++
			}
		}
		l.mu.Unlock()
	}
	if ofAccounts != clients*commands || effects != logged || keys != effects || numbered != applied {
		w.fail("%d commands of accounts took effect as %d; in all %d, with %d keys and %d effects; %d rows, %d applied",
			clients*commands, ofAccounts, logged, keys, effects, numbered, applied)
	}
}

// audit recounts all stores of a shard. That replicas have equal content the ledger
// has seen at every index.
func (w *world) audit(shard uint32) (first *persistence.Audit) {
	for _, n := range w.nodes {
		audit, err := n.peer(shard).store.Audit(context.Background())
		if err != nil {
			w.fail("audit: %v", err)
			return &persistence.Audit{}
		}
		for _, finding := range audit.Findings {
			w.fail("n%d, shard %d: %s", n.number, shard, finding)
		}
		if first == nil {
			first = audit
		}
	}
	return first
}

// judgeMoney compares what is stored with what clients were told.
func (w *world) judgeMoney(ops []check.Op) {
	stored := map[string]check.Balance{}
	for _, id := range append(registerIDs(), accountIDs()...) {
		b := &accountv1.Balance{}
		w.read(account.AccountKind, id, b)
		stored[id] = check.BalanceOf(b)
	}
	statement := &accountv1.Statement{}
	w.read(account.StatementKind, account.StatementID, statement)
	if err := check.Conservation(ops, stored, statement); err != nil {
		w.fail("%v", err)
	}
}

// storeOf is a replica that holds an entity, in a world that has come to rest.
func (w *world) storeOf(ref entity.Ref) *persistence.Store {
	return w.nodes[0].peer(w.meta().Locate(ref)).store
}

func (w *world) read(kind, id string, into proto.Message) {
	ref := refOf(kind, id)
	rec, err := w.storeOf(ref).Entity(ref)
	if err == nil {
		err = proto.Unmarshal(rec.GetState().GetData(), into)
	}
	if err != nil {
		w.fail("read %v: %v", ref, err)
	}
}
