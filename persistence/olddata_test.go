package persistence_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/testutil"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
	"writ/test/helpers/virtual"
)

// These tests count the operations of a store on a volume that caches next to nothing. They never measure time.

// orders is a store of entities with random ids, an index and idempotency keys.
type orders struct {
	*docs
	t      *testing.T
	volume *volume
	ids    []string
}

func newOrders(t *testing.T, change func(*persistence.Config)) *orders {
	t.Helper()
	o := &orders{t: t, volume: &volume{}}
	cfg := config(t).WithDisk(o.volume.wrap)
	cfg.FilterBytes = func() int64 { return 2 << 20 }
	if change != nil {
		change(&cfg)
	}
	o.docs = newDocs(t, cfg, newest)
	return o
}

func (o *orders) command(id string) *recordv1.Record {
	r, c := o.commit(ref(id))
	o.key(c, o.uuid())
	c.Mutations[0].Value.Data = o.bytes(1000)
	c.Mutations[0].Indexed = indexedAs(id[24:])
	return r
}

// add stores new orders, and flushes after each 1,000.
func (o *orders) add(n int) {
	for range n / 50 {
		var records []*recordv1.Record
		for range 50 {
			o.ids = append(o.ids, o.uuid())
			records = append(records, o.command(o.ids[len(o.ids)-1]))
		}
		o.must(records...)
		if len(o.ids)%1000 == 0 {
			flush(o.t, o.Store)
			o.AwaitSweep()
		}
	}
}

func (o *orders) anyID() string { return o.ids[o.random.IntN(len(o.ids))] }

func (o *orders) reject() {
	r := o.command(o.anyID())
	r.GetCommit().Mutations = nil
	o.must(r)
}

func (o *orders) addIndexValue() {
	r := o.command(o.anyID())
	state := r.GetCommit().GetMutations()[0]
	other, _ := proto.Marshal(&recordv1.Indexed{Values: []*recordv1.IndexValue{{Name: "j", Value: "paid"}}})
	state.Indexed = append(state.Indexed, other...)
	o.must(r)
}

// load makes the reads with which a leader activates an entity and looks up a new key.
func (o *orders) load(id string) {
	_, err := o.Entity(ref(id))
	noError(o.t, err)
	noError(o.t, o.WaitingLanes(ref(id), func(model.Ref, *recordv1.Lane) {}))
	_, err = o.ReplyTimers(ref(id))
	noError(o.t, err)
	_, err = o.FirstEntry(ref(id), "a", "z")
	noError(o.t, err)
	_, err = o.Key(ref(id), "test.Do", []byte(o.uuid()))
	noError(o.t, err)
}

// addBusy stores entities that have a waiting event, a timer and a table.
func (o *orders) addBusy(n int) {
	for i := range n {
		r, c := o.commit(ref(o.uuid()))
		o.emit(c, ref("all"))
		c.Mutations = append(c.Mutations,
			&recordv1.Mutation{Bucket: recordv1.Bucket_TIMERS, Subkey: []byte("t"), Value: payload("timer")},
			&recordv1.Mutation{Bucket: recordv1.Bucket_TABLES, Subkey: []byte("k"), Value: payload("entry")})
		o.must(r)
		if i%1000 == 999 {
			flush(o.t, o.Store)
		}
	}
	o.AwaitSweep()
}

func TestDiskOperationsPerCommand(t *testing.T) {
	t.Parallel()
	const stored, tries = 24_000, 1000
	o := newOrders(t, nil)
	o.addBusy(3000)
	commitsBefore, bytesBefore := o.FileWrites()
	reads := o.volume.count(func() { o.add(stored) })
	commits, bytes := o.FileWrites()
	// Besides its extents, a commit writes about ten scattered pages and syncs three times.
	writes := (bytes-bytesBefore)>>18 + 13*int64(commits-commitsBefore)
	repeat := func(work func()) int64 { return o.volume.count(repeat(tries, work)) }
	for _, c := range []struct {
		what       string
		got, limit float64
	}{
		{"operations for a new order, with its merges", float64(reads+writes) / stored, 0.1},
		{"kB written for a new order", float64(bytes-bytesBefore) / stored / 1000, 5},
		{"reads to load a new id", float64(repeat(func() { o.load(o.uuid()) })) / tries, 0.02},
		{"reads to load an old order", float64(repeat(func() { o.load(o.anyID()) })) / tries, 1.05},
		{"reads to apply an update", float64(repeat(func() { o.must(o.command(o.anyID())) })) / tries, 1.05},
		{"reads to apply a rejection", float64(repeat(o.reject)) / tries, 1.05},
		{"reads to apply an update of another index", float64(repeat(o.addIndexValue)) / tries, 1.05},
	} {
		t.Logf("%s: %.3f", c.what, c.got)
		if c.got > c.limit {
			t.Errorf("want at most %v", c.limit)
		}
	}
	total, live := o.FileBytes()
	if t.Logf("%d of %d kB are live", live>>10, total>>10); total > live+16<<20 {
		t.Error("the merges have left too much free space")
	}
}

func TestAuditReadsInLargeSteps(t *testing.T) {
	t.Parallel()
	const entities = 4000
	o := newOrders(t, nil)
	for i := range entities {
		r, c := o.commit(ref(o.uuid()))
		o.emit(c, ref("all"))
		c.Mutations[0].Value.Data = o.bytes(1000)
		c.Mutations = append(c.Mutations, timerAt(t, "t", 1+o.random.Int64N(1e18)))
		o.must(r)
		if i%1000 == 999 {
			flush(t, o.Store)
		}
	}
	o.AwaitSweep()
	reads := o.volume.count(func() {
		report, err := o.Audit(t.Context())
		if err != nil || len(report.Findings) > 0 || report.Pending != entities {
			t.Errorf("%+v, %v", report, err)
		}
	})
	if t.Logf("%d reads", reads); reads > entities/20 {
		t.Errorf("the audit of %d entities with a lane and a timer reads too often", entities)
	}
}

func TestLongSearchOfTimersReadsAhead(t *testing.T) {
	t.Parallel()
	const timers = 16_000
	o := newOrders(t, nil)
	for range timers / 100 {
		r, c := o.commit(ref(o.uuid()))
		for range 100 {
			c.Mutations = append(c.Mutations, timerAt(t, o.uuid(), 1+o.random.Int64N(1e18)))
		}
		o.must(r)
	}
	flush(t, o.Store)
	readsWith := func(page int) int64 {
		o.AwaitSweep()
		noError(t, o.Close())
		o.reopen() // with empty caches
		return o.volume.count(func() {
			if found, _ := due(t, o.Store, math.MaxInt64, page); len(found) != timers {
				t.Errorf("pages of %d have found %d timers, want %d", page, len(found), timers)
			}
		})
	}
	short, long := readsWith(100), readsWith(timers)
	if t.Logf("%d reads in short pages, %d in one", short, long); long > short/4 {
		t.Error("want at most a quarter")
	}
}

func TestFiltersBeyondTheBudget(t *testing.T) {
	t.Parallel()
	const budget = 8 << 10
	o := newOrders(t, func(cfg *persistence.Config) { cfg.FilterBytes = func() int64 { return budget } })
	o.add(6000)
	for range 300 {
		id := o.anyID()
		if rec, err := o.Entity(ref(id)); err != nil || rec.GetVersion() != o.versions[ref(id)] {
			t.Fatalf("%s: %v, %v", id, rec, err)
		}
	}
	if used := o.MemoryBytes(); used > 2*budget {
		t.Errorf("%d bytes are in use, the budget is %d", used, budget)
	}
}

// hang makes all reads of the disk wait until the returned function is called. The counter says how many wait.
func (v *volume) hang() (waiting func() int, release func()) {
	var mu sync.Mutex
	count, released := 0, make(chan struct{})
	v.onRead.Store(new(func() {
		mu.Lock()
		count++
		mu.Unlock()
		<-released
	}))
	return func() int {
		mu.Lock()
		defer mu.Unlock()
		return count
	}, func() { close(released) }
}

// Whatever waits for the disk does so without the store's lock, and Apply waits for all its records at once.
func TestDiskHoldsUpNothingInMemory(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		read     func(*orders)
		parallel int
	}{
		"an entity": {func(o *orders) { _, _ = o.Entity(ref(o.ids[0])) }, 1},
		"a query": {func(o *orders) {
			ctx, cancel := context.WithCancel(o.t.Context())
			defer cancel()
			_, _, _ = o.PinEntity(ctx, ref(o.ids[0]))
		}, 1},
		"an entry": {func(o *orders) {
			var records []*recordv1.Record
			for _, id := range o.ids[:20] {
				records = append(records, o.command(id))
			}
			o.must(records...)
		}, 15},
		"a replay": {func(o *orders) {
			o.Prefetch(func(yield func([]byte) bool) {
				for _, id := range o.ids[:20] {
					yield(encode(o.t, 0, o.command(id)))
				}
			})
		}, 15},
	} {
		t.Run(name, func(t *testing.T) {
			virtual.Test(t, func(t *testing.T) {
				o := newOrders(t, nil)
				o.add(2000)
				hot := o.ids[len(o.ids)-1]
				o.must(o.command(hot))
				waiting, release := o.volume.hang()
				var cold sync.WaitGroup
				cold.Go(func() { c.read(o) })
				synctest.Wait()
				if waiting() < c.parallel || !o.Unlocked() {
					t.Errorf("%d reads wait for the disk; the store is unlocked: %t", waiting(), o.Unlocked())
				} else if rec, err := o.Entity(ref(hot)); err != nil || rec.GetVersion() != 2 {
					t.Errorf("the entity in memory: %v, %v", rec, err)
				}
				release()
				cold.Wait()
			})
		})
	}
}

func timerAt(tb testing.TB, name string, due int64) *recordv1.Mutation {
	tb.Helper()
	data, err := proto.Marshal(&recordv1.Timer{Set: 1, Due: due, Next: due})
	noError(tb, err)
	return &recordv1.Mutation{
		Bucket: recordv1.Bucket_TIMERS, Subkey: []byte(name), Value: &recordv1.Payload{Type: "writ.record.v1.Timer", Data: data},
	}
}

// Apply finds everything that it needs in memory, for each kind of record.
func TestApplyNeverWaitsForTheDisk(t *testing.T) { virtual.Test(t, testApplyNeverWaitsForTheDisk) }

func testApplyNeverWaitsForTheDisk(t *testing.T) {
	o := newOrders(t, func(cfg *persistence.Config) { cfg.ExtentBytes = 64 << 10 })
	with := func(id string, change func(*recordv1.Commit)) *recordv1.Record {
		r := o.command(id)
		change(r.GetCommit())
		return r
	}
	everything := func(c *recordv1.Commit) {
		c.ExpireAt = 1 + o.random.Int64N(1e9)
		c.Mutations[0].Indexed = indexedAs(o.uuid())
		c.Mutations = append(c.Mutations, timerAt(t, "t", 1+o.random.Int64N(1e9)),
			&recordv1.Mutation{Bucket: recordv1.Bucket_TABLES, Subkey: []byte("k"), Value: payload(o.uuid())})
		o.emit(c, ref("all"))
		o.mark(c, ref("source"))
	}
	for range 1000 {
		o.ids = append(o.ids, o.uuid())
		o.must(with(o.ids[len(o.ids)-1], everything))
	}
	flush(t, o.Store)
	o.AwaitSweep()
	noError(t, o.Close())
	o.cfg.QuickOpen = 1
	for i, c := range []struct {
		what   string
		record func(id string) *recordv1.Record
	}{
		{"a commit", func(id string) *recordv1.Record { return with(id, everything) }},
		{"an acknowledgement", func(id string) *recordv1.Record { return o.confirm(ref(id), ref("all"), 1) }},
		{"a deletion", func(id string) *recordv1.Record {
			return with(id, func(c *recordv1.Commit) { c.Mutations, c.Tombstone = nil, true })
		}},
		{"the deletion of an entry", func(id string) *recordv1.Record { return o.entries(id, map[string][]byte{"k": nil}) }},
	} {
		o.reopen()
		synctest.Wait() // the flusher takes the lock too, and its merges read the disk
		o.volume.onRead.Store(new(func() {
			if !o.Unlocked() {
				t.Errorf("%s has read the disk with the lock held", c.what)
			}
		}))
		for _, id := range o.ids[20*i:][:20] {
			o.must(c.record(id))
			synctest.Wait()
		}
		o.volume.onRead.Store(nil)
		noError(t, o.Close())
	}
}

// The head of a queue is found at once, however many tombstones lie before it in a large bucket.
func TestDeletedRecordsDoNotSlowAQueue(t *testing.T) {
	t.Parallel()
	const length, popped = 30_000, 3000
	o := newOrders(t, func(cfg *persistence.Config) { cfg.FilterBytes = func() int64 { return 256 << 10 } })
	key := func(i int) string { return fmt.Sprintf("q%09d", i) }
	o.fillTable("queue", length, 50, key)
	for head := 0; head <= popped; head += 100 {
		flush(t, o.Store)
		o.AwaitSweep()
		e, bytes := o.FirstEntryReads(ref("queue"), "q", "r")
		if e.Key != key(head) || bytes > 64<<10 {
			t.Fatalf("after %d deletions, %d bytes were read to find %s", head, bytes, e.Key)
		}
		deleted := map[string][]byte{}
		for i := range 100 {
			deleted[key(head+i)] = nil
		}
		o.must(o.entries("queue", deleted))
	}
}

func TestMergesLeaveLargeValuesAlone(t *testing.T) {
	t.Parallel()
	const values = 200
	size := scaled(100_000)
	o := newOrders(t, nil)
	for i := range values {
		o.putState(strconv.Itoa(i), size)
		for range 20 {
			o.putState(o.uuid(), 100)
		}
		if i%2 == 1 {
			flush(t, o.Store)
			o.AwaitSweep()
		}
	}
	commits, written := o.FileWrites()
	if t.Logf("%d kB in %d commits", written>>10, commits); commits < 105 || written > int64(values*size*3/2) {
		t.Error("want merges, and each value written about once")
	}
}

// Obsolete versions do not count as content, and their space is reused without any further command.
func TestSpaceOfObsoleteDataIsReused(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1000, scaled(20_000)} {
		o := newOrders(t, func(cfg *persistence.Config) { cfg.ExtentBytes = scaled(64 << 10) })
		entities := scaled(2_000_000) / size
		var content int64
		for round := range 20 {
			for i := range entities / 4 {
				if round >= 4 {
					i = o.random.IntN(entities)
				} else {
					i += round * entities / 4
				}
				o.putState(strconv.Itoa(i), size)
			}
			flush(t, o.Store)
			_, live := o.FileBytes()
			if round == 3 {
				content = live
			}
			if round > 3 && (live > content*12/10 || live < content*8/10) {
				t.Fatalf("size %d, round %d: %d bytes are live, want about %d", size, round, live, content)
			}
			o.AwaitSweep()
		}
		if total, _ := o.FileBytes(); total > 2*content {
			t.Errorf("size %d: the file has %d bytes for a content of %d", size, total, content)
		}
	}
}

// A long read keeps the data that it sees, but not what is written and replaced afterwards.
func TestLongReadBoundsTheGrowth(t *testing.T) {
	t.Parallel()
	o := newOrders(t, func(cfg *persistence.Config) { cfg.ExtentBytes = 64 << 10 })
	rewrite := func() {
		o.fillTable("a", 1000, 1000, strconv.Itoa)
		flush(t, o.Store)
		o.AwaitMerges()
	}
	rewrite()
	want, err := o.FirstEntry(ref("a"), "5", "6")
	noError(t, err)
	reading, end := context.WithCancel(t.Context())
	defer end()
	_, pinned, err := o.PinEntity(reading, ref("a"))
	noError(t, err)
	for range 20 {
		rewrite()
	}
	if total, _ := o.FileBytes(); total > 5<<20 {
		t.Errorf("the file has grown to %d bytes", total)
	}
	if got, err := pinned.First("5", "6"); err != nil || string(got.Data) != string(want.Data) {
		t.Errorf("the long read sees other data: %v", err)
	}
}

// If merges cannot keep up, flushes wait for them. The unflushed changes then grow, which slows commands down.
func TestFlushesWaitForMerges(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		slot := make(chan struct{}, 1)
		slot <- struct{}{}
		o := newOrders(t, func(cfg *persistence.Config) { cfg.ExtentBytes, cfg.MergeSlot = 4<<10, slot })
		var flushed sync.WaitGroup
		for o.UnflushedBytes() == 0 {
			if o.StateRuns() > 50 {
				t.Fatal("the runs pile up")
			}
			o.putState(o.uuid(), 100)
			flushed.Go(func() { _ = o.WaitFlushed(t.Context(), math.MaxUint64) })
			synctest.Wait()
		}
		if backlog, _ := o.MergeBacklog(); backlog == 0 {
			t.Error("no backlog is reported")
		}
		<-slot
		flushed.Wait()
		o.AwaitSweep()
		if backlog, _ := o.MergeBacklog(); backlog > 0 || o.StateRuns() > 4 {
			t.Errorf("%d runs and a backlog of %d bytes are left", o.StateRuns(), backlog)
		}
	})
}

// A step of a merge keeps its slot for a while if a command has arrived during it, and otherwise frees it at once.
func TestMergesRestBesideCommands(t *testing.T) {
	for _, busy := range []bool{false, true} {
		virtual.Run(t, fmt.Sprint("busy=", busy), func(t *testing.T) {
			slot := make(chan struct{}, 1)
			proceed := make(chan struct{})
			o := newOrders(t, func(cfg *persistence.Config) {
				cfg.MergeSlot = slot
				cfg.Merging = func() func() { return func() { <-proceed } }
			})
			for len(slot) == 0 {
				o.putState(o.uuid(), 100)
				flush(t, o.Store)
				synctest.Wait()
			}
			if busy {
				o.putState(o.uuid(), 100)
			}
			<-time.After(time.Millisecond) // the duration of the step, in virtual time
			close(proceed)
			synctest.Wait()
			if rests := len(slot) > 0; rests != busy {
				t.Errorf("a command has arrived: %t; the merge rests: %t", busy, rests)
			}
		})
	}
}

// Whatever reads a whole file for an operator or a new replica can be slowed down, and stopping it is no corruption.
func TestWholeReadsYield(t *testing.T) {
	t.Parallel()
	var pauses int
	var stop error
	o := newOrders(t, func(cfg *persistence.Config) {
		cfg.Yield = func() persistence.Pause {
			return func() error {
				pauses++
				return stop
			}
		}
	})
	o.add(3000)
	copied, _, err := o.CopyFile(t.Context(), t.TempDir(), nil)
	noError(t, err)
	for name, read := range map[string]func() error{
		"an audit":            func() error { _, err := o.Audit(t.Context()); return err },
		"a copy":              func() error { _, _, err := o.CopyFile(t.Context(), t.TempDir(), nil); return err },
		"the check of a copy": func() error { _, err := persistence.Verify(copied, o.cfg); return err },
	} {
		stop = context.Canceled
		err := read()
		if _, corrupt := errors.AsType[*persistence.CorruptionError](err); corrupt || !errors.Is(err, stop) {
			t.Errorf("%s that was stopped: %v", name, err)
		}
		stop = nil
		pauses = 0
		if err := read(); err != nil || pauses < 5 {
			t.Errorf("%s of 3 MB has paused %d times: %v", name, pauses, err)
		}
	}
}

func TestCancelledCopyLeavesNothing(t *testing.T) {
	t.Parallel()
	o := newOrders(t, func(*persistence.Config) {})
	o.add(3000)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	dir := t.TempDir()
	_, _, err := o.CopyFile(ctx, dir, nil)
	if left, _ := os.ReadDir(dir); !errors.Is(err, context.Canceled) || len(left) > 0 {
		t.Errorf("got %v, and the files %v", err, left)
	}
}

func TestReclaimMergesALittleObsoleteData(t *testing.T) {
	t.Parallel()
	o := newOrders(t, nil)
	o.add(1000)
	for _, id := range o.ids[:100] {
		o.must(o.command(id))
	}
	flush(t, o.Store)
	o.AwaitMerges()
	if runs := o.StateRuns(); runs != 2 {
		t.Fatalf("there are %d runs before the call", runs)
	}
	o.Reclaim()
	testutil.WaitUntil(t, "the merge", func() bool { return o.StateRuns() == 1 })
}
