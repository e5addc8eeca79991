package actors_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors"
	"writ/actors/entity"
	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

const (
	cartLines entity.Table[*num] = "lines"
	counters  entity.Name[*num]  = "counter"
)

func listed(c *entity.Context, from, to string) (list []string) {
	for key, n := range cartLines.Range(c, from, to) {
		list = append(list, fmt.Sprint(key, "=", n.GetValue()))
	}
	return list
}

// scripted is an entity whose commands and queries are functions of the test.
type scripted struct {
	*world
	ref  entity.Ref
	next atomic.Pointer[script]
	sent int
}

type script = func(*entity.Context, *num) error

func newScripted(t *testing.T, c worldConfig, event func(*entity.Context, *num, int64) error) *scripted {
	t.Helper()
	w := &scripted{ref: ref("counter", "x")}
	k := kind("counter", hooks{event: event, command: func(c *entity.Context, s *num, _ string) error { return (*w.next.Load())(c, s) }})
	entity.NewQuery[*text, *num](counters).Read(k, func(c *entity.Context, s *num, _ *text) (*num, error) { return s, (*w.next.Load())(c, s) })
	c.kinds, c.generation = []entity.Definer{k}, time.Hour
	w.world = newWorld(t, c)
	return w
}

func (w *scripted) under(key string, fn script) <-chan result {
	w.next.Store(&fn)
	return w.later(submitted{ref: w.ref, key: key, command: &text{}})
}

func (w *scripted) begin(fn script) <-chan result {
	w.sent++
	return w.under(fmt.Sprint(w.sent), fn)
}

func (w *scripted) try(fn func(*entity.Context, *num)) error {
	return (<-w.begin(func(c *entity.Context, s *num) error { fn(c, s); return nil })).err
}

func (w *scripted) do(fn func(*entity.Context, *num)) {
	w.t.Helper()
	if err := w.try(fn); err != nil {
		w.t.Error(err)
	}
}

func (w *scripted) ask(consistency writv1.Consistency, fn script) (*writv1.ReadResponse, error) {
	w.next.Store(&fn)
	return w.readWith(w.ref, func(r *writv1.ReadRequest) { r.Query, r.Consistency = pack(w.t, &text{}), consistency })
}

func (w *scripted) has(consistency writv1.Consistency, want ...string) {
	w.t.Helper()
	var got []string
	_, err := w.ask(consistency, func(c *entity.Context, _ *num) error { got = listed(c, "", ""); return nil })
	if err != nil || !slices.Equal(got, want) {
		w.t.Errorf("%v read: %q, %v, want %q", consistency, got, err, want)
	}
}

type tableModel map[string]int64

func (m tableModel) list(from, to string) (list []string) {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		if key >= from && (to == "" || key < to) {
			list = append(list, fmt.Sprint(key, "=", m[key]))
		}
	}
	return list
}

// touch does the same to a table and to its model.
func (m tableModel) touch(t *testing.T, c *entity.Context, r *rand.Rand) {
	t.Helper()
	keys := []string{"", "\x00", "a", "a\x00", "aa", "aaaa", "b", "ba", "c", "\xff", "\xff\xff"}
	key, to := keys[r.IntN(len(keys))], keys[r.IntN(len(keys))]
	want, there := m[key]
	if got, ok := cartLines.Get(c, key); ok != there || got.GetValue() != want {
		t.Errorf("%q is %v, %v, want %d, %v", key, got, ok, want, there)
	}
	if got := listed(c, key, to); !slices.Equal(got, m.list(key, to)) {
		t.Errorf("%q to %q: %q, want %q", key, to, got, m.list(key, to))
	}
	switch r.IntN(10) {
	case 0:
		for key := range cartLines.Range(c, key, to) {
			cartLines.Delete(c, key)
			delete(m, key)
		}
	case 1, 2:
		cartLines.Delete(c, key)
		delete(m, key)
	case 3:
		entity.Table[*text]("lines2").Put(c, key, &text{})
	default:
		m[key] = r.Int64N(5) // 0 has no bytes
		cartLines.Put(c, key, &num{Value: m[key]})
	}
}

// Handlers run ahead of the log, which commits some of their records and loses others.
func TestTablesFollowTheirModel(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		seed := rand.Uint64()
		t.Log("seed", seed)
		r, w := rand.New(rand.NewPCG(seed, 0)), newScripted(t, worldConfig{}, nil)
		models, committed := []tableModel{{}}, 0 // by version
		w.leaderships[0].hold()
		for range 1000 {
			w.begin(func(c *entity.Context, _ *num) (err error) {
				m := maps.Clone(models[len(models)-1])
				for range 4 {
					m.touch(t, c, r)
				}
				switch r.IntN(12) {
				case 0:
					c.Delete()
					clear(m)
				case 1:
					m, err = models[len(models)-1], c.Reject(entity.NotFound, "NO", "no")
				}
				models = append(models, m)
				return err
			})
			synctest.Wait()
			switch n := r.IntN(30); {
			case n == 0:
				w.leaderships[0].end(nil)
				w.lead(0).hold()
				models = models[:committed+1]
			case n == 1:
				<-time.After(2 * time.Second) // of virtual time, for a flush
			case n < 12:
				committed += r.IntN(len(models) - committed)
				through := uint64(committed)
				w.leaderships[0].holdOnly(func(rec *recordv1.Record) bool { return rec.GetCommit().GetBaseVersion() >= through })
			}
			synctest.Wait()
			w.has(writv1.Consistency_STALE, models[committed].list("", "")...)
		}
		w.leaderships[0].release()
		w.has(writv1.Consistency_LINEARIZABLE, models[len(models)-1].list("", "")...)
		w.ref = ref("counter", "y")
		w.has(writv1.Consistency_LINEARIZABLE)
	})
}

func TestTablesInABatchOfEvents(t *testing.T) {
	t.Parallel()
	w := newScripted(t, worldConfig{}, func(c *entity.Context, _ *num, n int64) error {
		sum, _ := cartLines.Get(c, "sum")
		cartLines.Put(c, "sum", &num{Value: sum.GetValue() + n})
		cartLines.Put(c, fmt.Sprint(n), &num{})
		cartLines.Delete(c, fmt.Sprint(n-1))
		if n == 0 {
			c.Delete()
		}
		return nil
	})
	var shared atomic.Uint64
	w.leaderships[0].fail(func(rec *recordv1.Record) (error, bool) {
		shared.Add(rec.GetCommit().GetFurtherVersions())
		return nil, true
	})
	w.do(func(c *entity.Context, _ *num) {
		cartLines.Put(c, "old", &num{})
		for _, n := range []int64{7, 8, 0, 1, 2, 3} {
			c.Emit(entity.To("counter", "x"), &num{Value: n})
		}
	})
	w.drained(w.ref, w.ref, 6)
	w.has(writv1.Consistency_LINEARIZABLE, "3=0", "sum=6")
	if shared.Load() == 0 {
		t.Error("no events shared a record")
	}
}

func TestQueryReadsTablesAtOneVersion(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		w := newScripted(t, worldConfig{}, nil)
		count := func(c *entity.Context, s *num) { s.Value++; cartLines.Put(c, "n", s) }
		w.do(count)
		for _, consistency := range []writv1.Consistency{writv1.Consistency_LINEARIZABLE, writv1.Consistency_STALE} {
			answer, err := w.ask(consistency, func(c *entity.Context, s *num) error {
				query := w.next.Load()
				w.do(count)
				w.next.Store(query)
				if n, _ := cartLines.Get(c, "n"); n.GetValue() != s.GetValue() {
					t.Errorf("the table has %v, the state %v", n, s)
				}
				return nil
			})
			if err != nil || unpack(t, answer.GetState()) != int64(answer.GetVersion()) {
				t.Error(answer, err)
			}
		}
		_, err := w.ask(writv1.Consistency_STALE, func(c *entity.Context, s *num) error { count(c, s); return nil })
		wantReason(t, err, entity.HandlerPanic)
		_, err = w.ask(writv1.Consistency_STALE, func(c *entity.Context, _ *num) error {
			for range cartLines.Range(c, "", "") {
				<-time.After(time.Minute)
			}
			return nil
		})
		wantReason(t, err, entity.TooLarge)
	})
}

// tableStore counts reads of entries, and fails those of the key "bad".
type tableStore struct {
	actors.Store
	reads *atomic.Int64
}

func (s tableStore) FirstEntry(ref entity.Ref, from, to string) (*model.Entry, error) {
	s.reads.Add(1)
	if strings.HasSuffix(from, "bad") {
		return nil, errors.New("the disk fails")
	}
	return s.Store.FirstEntry(ref, from, to)
}

func fillCart(from, n int) func(*entity.Context, *num) {
	return func(c *entity.Context, _ *num) {
		for i := range n {
			cartLines.Put(c, fmt.Sprintf("%06d", from+i), &num{Value: 1})
		}
	}
}

func TestLargeCartCostsWhatItTouches(t *testing.T) {
	t.Parallel()
	var reads, written atomic.Int64
	w := newScripted(t, worldConfig{wrap: func(s actors.Store) actors.Store { return tableStore{s, &reads} }}, nil)
	cost := func() (entries, bytes int64) {
		w.lead(0).fail(func(rec *recordv1.Record) (error, bool) { // the activation is counted, too
			written.Add(int64(proto.Size(rec)))
			return nil, true
		})
		reads.Store(0)
		written.Store(0)
		w.do(func(c *entity.Context, _ *num) {
			line, _ := cartLines.Get(c, "000005")
			cartLines.Put(c, "000005", &num{Value: line.GetValue() + int64(len(listed(c, "000010", "000020")))})
		})
		return reads.Load(), written.Load()
	}
	w.do(fillCart(0, 100))
	fewReads, fewBytes := cost()
	for i := range 10 {
		w.do(fillCart(i*10_000, 10_000))
	}
	if n, err := w.stores[0].CountEntries(w.ref, 1<<30); n != 100_000 {
		t.Fatal(n, err)
	}
	manyReads, manyBytes := cost()
	t.Logf("100 lines: %d reads, %d bytes logged; 100,000 lines: %d, %d", fewReads, fewBytes, manyReads, manyBytes)
	if fewReads != 12 || manyReads != 12 || manyBytes > fewBytes+8 || manyBytes > 400 {
		t.Error("want 12 reads, and the same few bytes")
	}
	began := time.Now()
	w.do(func(c *entity.Context, _ *num) { c.Delete() })
	t.Log("deleted in", time.Since(began))
	w.has(writv1.Consistency_STALE)
}

func TestTablesRefuse(t *testing.T) {
	t.Parallel()
	w := newScripted(t, worldConfig{
		wrap: func(s actors.Store) actors.Store { return tableStore{s, new(atomic.Int64)} },
		change: func(c *actors.Config) {
			c.Limits = actors.DefaultLimits()
			c.Limits.Entries, c.Limits.State = 2, 5
		},
	}, nil)
	w.do(fillCart(0, 2))
	for reason, all := range map[entity.Reason][]func(*entity.Context, *num){
		entity.TooLarge: {
			fillCart(0, 3),
			func(c *entity.Context, s *num) { cartLines.Put(c, strings.Repeat("k", 1025), s) },
			func(c *entity.Context, _ *num) { cartLines.Put(c, "k", &num{Value: -1}) },
		},
		entity.HandlerPanic: {
			func(c *entity.Context, _ *num) { cartLines.Put(c, "k", nil) },
			func(c *entity.Context, s *num) { entity.Table[*num]("no name").Put(c, "k", s) },
			func(c *entity.Context, _ *num) { entity.Table[*text]("lines").Get(c, "000000") },
		},
		entity.NotExecuted: {func(c *entity.Context, _ *num) {
			defer func() { _ = recover() }()
			cartLines.Get(c, "bad")
		}},
	} {
		for _, fn := range all {
			wantReason(t, w.try(fn), reason)
		}
	}
	if _, version := w.read(w.ref); version != 1 {
		t.Errorf("version %d", version)
	}
}

// A deletion hides all entries and timers at once, and the leader removes them in steps. New ones wait while
// too many are left.
func TestLargeEntityIsDeletedInSteps(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		const each = 3000
		var fired atomic.Int64
		w := newScripted(t, worldConfig{change: func(c *actors.Config) {
			c.Limits = actors.DefaultLimits()
			c.Limits.DroppedEntries, c.Limits.Timers = 1000, each
		}}, func(*entity.Context, *num, int64) error { fired.Add(1); return nil })
		setTimers := func(n int) func(*entity.Context, *num) {
			return func(c *entity.Context, _ *num) {
				for i := range n {
					c.SetTimer(fmt.Sprint(each-1-i), entity.Timer{After: 100 * time.Millisecond, To: entity.To("counter", "y"), Event: &num{}})
				}
			}
		}
		left := func() (entries, timers int) {
			entries, _ = w.stores[0].CountEntries(w.ref, each)
			names, _ := w.stores[0].TimerNames(w.ref, each)
			return entries, len(names)
		}
		for _, recreated := range []int64{0, 1} {
			w.do(fillCart(0, each))
			w.do(setTimers(each))
			w.do(func(c *entity.Context, _ *num) { c.Delete() })
			if entries, timers := left(); entries < each-512 || timers < each-512 {
				t.Fatalf("the deletion has left only %d entries and %d timers", entries, timers)
			}
			w.has(writv1.Consistency_STALE)
			_ = w.stores[0].TimersAfter(w.ref, "", 1, func(_ string, _ entity.Ref, name string, _ *recordv1.Timer) { t.Errorf("timer %s is listed", name) })
			wantReason(t, w.try(fillCart(0, 1)), entity.NotExecuted)
			if recreated > 0 {
				w.leaderships[0].fail(func(r *recordv1.Record) (error, bool) { // no step removes the last timers
					if entries, _ := left(); r.GetPurge() != nil && entries <= 1000 {
						return errors.New("not now"), false
					}
					return nil, true
				})
				pause(2 * time.Second)
				w.do(setTimers(1))
				w.do(fillCart(0, 1))
			}
			pause(time.Minute)
			synctest.Wait() // the purger's tick of this instant must not meet the next round's deletion
			if entries, timers := left(); int64(entries) != recreated || timers != 0 || fired.Load() != recreated {
				t.Errorf("%d entries and %d timers are left, and %d timers have fired", entries, timers, fired.Load())
			}
		}
	})
}
