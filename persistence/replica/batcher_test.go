package replica

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"writ/base/format"
	"writ/base/model"
	"writ/persistence/consensus"
	recordv1 "writ/proto/writ/record/v1"
)

// future is a request that the test answers.
type future struct {
	*request
	entry *recordv1.Entry
}

func newFuture() *future { return &future{&request{done: make(chan struct{})}, &recordv1.Entry{}} }

func (f *future) fail(err error) { answer(f.request, nil, err) }
func (f *future) succeed()       { answer(f.request, make([]error, len(f.entry.GetRecords())), nil) }

// bench is a leadership whose proposals wait for the test.
type bench struct {
	leadership *Leadership
	proposed   chan *future

	active  atomic.Uint32
	mu      sync.Mutex
	answers []string
}

func newBench(t *testing.T) *bench {
	t.Helper()
	b := &bench{proposed: make(chan *future, 16)}
	b.active.Store(format.Base)
	b.leadership = newLeadership(t.Context(), new(rounds), 3, 2, 7, 1000, b.active.Load, func(_ uint64, encoded []byte) *request {
		f := newFuture()
		if err := proto.Unmarshal(encoded, f.entry); err != nil {
			t.Error(err)
		}
		b.proposed <- f
		return f.request
	})
	return b
}

func (b *bench) note(name string) func(error) {
	return func(err error) {
		b.mu.Lock()
		defer b.mu.Unlock()
		if err != nil {
			name += " " + string(model.ReasonOf(err))
		}
		b.answers = append(b.answers, name)
	}
}

func (b *bench) propose(names ...string) {
	for _, name := range names {
		b.leadership.Propose(commitOf(name, 0, name), b.note(name))
	}
}

func (b *bench) want(t *testing.T, want ...string) {
	t.Helper()
	synctest.Wait()
	b.mu.Lock()
	defer b.mu.Unlock()
	if diff := cmp.Diff(want, b.answers); diff != "" {
		t.Errorf("answers (-want +got):\n%s", diff)
	}
	b.answers = nil
}

func (b *bench) end() {
	b.leadership.end(errLost)
	b.leadership.batcher.close()
}

func TestRecordsGatherWhileTwoEntriesAreInFlight(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		defer b.end()
		b.propose("1")
		synctest.Wait()
		b.propose("2")
		synctest.Wait()
		b.propose("3", "4", "5")
		synctest.Wait()
		if records, bytes := b.leadership.Load(); records != 5 || bytes == 0 {
			t.Errorf("load is %d records, %d bytes", records, bytes)
		}
		first, second := <-b.proposed, <-b.proposed
		if len(b.proposed) != 0 {
			t.Fatal("a third entry is in flight")
		}
		second.succeed()
		b.want(t) // answers come in order
		first.succeed()
		b.want(t, "1", "2")
		third := <-b.proposed
		if n := len(third.entry.GetRecords()); n != 3 {
			t.Errorf("the third entry has %d records, want 3", n)
		}
		for _, rec := range third.entry.GetRecords() {
			if rec.GetEpoch() != 2 || rec.GetTerm() != 7 {
				t.Errorf("record of (%d, %d)", rec.GetEpoch(), rec.GetTerm())
			}
		}
		if third.entry.GetFormat() != 1 || third.entry.GetLogTime() < 1000 {
			t.Errorf("entry of format %d at log time %d", third.entry.GetFormat(), third.entry.GetLogTime())
		}
		third.succeed()
		b.want(t, "3", "4", "5")
		if records, bytes := b.leadership.Load(); records != 0 || bytes != 0 {
			t.Errorf("load is %d records, %d bytes at rest", records, bytes)
		}
	})
}

func TestBarriersRideWithRecords(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		defer b.end()
		b.leadership.Barrier(b.note("b0"))
		synctest.Wait()
		b.leadership.Barrier(b.note("b1"))
		synctest.Wait()
		b.propose("1")
		b.leadership.Barrier(b.note("b2"))
		b.propose("2")
		b.leadership.Barrier(b.note("b3"))
		synctest.Wait()
		(<-b.proposed).succeed()
		(<-b.proposed).succeed()
		synctest.Wait()
		f := <-b.proposed
		var kinds []string
		for _, rec := range f.entry.GetRecords() {
			kinds = append(kinds, fmt.Sprintf("%T", rec.GetBody()))
		}
		want := []string{"*recordv1.Record_Commit", "*recordv1.Record_Commit"}
		if diff := cmp.Diff(want, kinds); diff != "" {
			t.Error(diff)
		}
		refused := model.Errorf(model.NotExecuted, "no").With("refused", "version")
		f.results = []error{refused, nil}
		close(f.done)
		b.want(t, "b0", "b1", "1 NOT_EXECUTED", "b2", "2", "b3")
		if b.leadership.ctx.Err() != nil {
			t.Error("a refused version has ended the leadership")
		}
	})
}

func TestFailedEntriesAndLeadership(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name string
		err  error
		want string
		ends bool
	}{
		{"not leader", consensus.ErrNotLeader, "NOT_EXECUTED", true},
		{"transfer", consensus.ErrBusy, "NOT_EXECUTED", false},
		{"leadership lost", consensus.ErrUnknown, "OUTCOME_UNKNOWN", true},
		{"shutdown", errStopped, "OUTCOME_UNKNOWN", true},
		{"anything else", errors.New("disk"), "OUTCOME_UNKNOWN", true},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBench(t)
				defer b.end()
				b.propose("1")
				synctest.Wait()
				(<-b.proposed).fail(test.err)
				b.want(t, "1 "+test.want)
				if ended := b.leadership.ctx.Err() != nil; ended != test.ends {
					t.Errorf("leadership ended: %t, want %t", ended, test.ends)
				}
				b.propose("2")
				synctest.Wait()
				if test.ends {
					b.want(t, "2 NOT_EXECUTED")
					return
				}
				(<-b.proposed).succeed() // a record has its own answer
				b.want(t, "2")
			})
		})
	}
}

func TestLostLeadershipAnswersEverythingOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		b.propose("1")
		synctest.Wait()
		b.propose("2")
		synctest.Wait()
		b.propose("3")
		b.leadership.Barrier(b.note("b"))
		first := <-b.proposed
		b.leadership.end(errLost)
		first.succeed()              // its answer was on the way
		b.leadership.batcher.close() // the second entry's answer never comes
		b.want(t, "1", "2 OUTCOME_UNKNOWN", "3 NOT_EXECUTED", "b NOT_EXECUTED")
		b.propose("4", "5")
		b.want(t, "4 NOT_EXECUTED", "5 NOT_EXECUTED")
	})
}

func TestRefusedTermEndsLeadership(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		defer b.end()
		b.propose("1")
		synctest.Wait()
		f := <-b.proposed
		f.results = []error{model.Errorf(model.NotExecuted, "no").With("refused", "term")}
		close(f.done)
		b.want(t, "1 NOT_EXECUTED")
		if b.leadership.ctx.Err() == nil {
			t.Error("the leadership goes on")
		}
	})
}

func TestBatchesAreBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		defer b.end()
		b.propose("a")
		synctest.Wait()
		b.propose("b")
		synctest.Wait()
		for range 2000 {
			b.leadership.Propose(commitOf("e", 0, "x"), func(error) {})
		}
		for range 4 {
			b.leadership.Propose(commitOf("e", 0, string(make([]byte, 400<<10))), func(error) {})
		}
		var sizes []int
		for records := 0; records < 2006; {
			f := <-b.proposed
			sizes = append(sizes, len(f.entry.GetRecords()))
			records += len(f.entry.GetRecords())
			f.succeed()
		}
		if diff := cmp.Diff([]int{1, 1, 1024, 978, 2}, sizes); diff != "" {
			t.Errorf("records per entry (-want +got):\n%s", diff)
		}
		synctest.Wait()
	})
}

func BenchmarkBatcher(b *testing.B) {
	l := newLeadership(b.Context(), new(rounds), 1, 1, 1, 0, func() uint32 { return format.Base }, func(_ uint64, encoded []byte) *request {
		f := newFuture()
		_ = proto.Unmarshal(encoded, f.entry)
		f.succeed()
		return f.request
	})
	b.ReportAllocs()
	var pending sync.WaitGroup
	for b.Loop() {
		pending.Add(1)
		l.Propose(commitOf("e", 0, "value"), func(error) { pending.Done() })
	}
	pending.Wait()
	l.end(errLost)
	l.batcher.close()
}
