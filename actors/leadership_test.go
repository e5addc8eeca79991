package actors_test

import (
	"cmp"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/testutil"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

// log stands for a shard's Raft group of one: what is proposed is applied.
type log struct {
	t      testing.TB
	store  *persistence.Store
	format func() uint32
	poke   func() // wakes tests that wait

	mu    sync.Mutex
	index uint64
	term  uint64
	seen  func(*recordv1.Record) // may be nil
}

// observe passes each later record to a function.
func (l *log) observe(seen func(*recordv1.Record)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.seen = seen
}

// apply appends one entry. One of an earlier term is not taken: no log holds an
// entry behind those of a later term.
func (l *log) apply(term uint64, logTime int64, records ...*recordv1.Record) []error {
	l.mu.Lock()
	defer l.mu.Unlock()
	data, err := proto.Marshal(&recordv1.Entry{Format: l.format(), LogTime: logTime, Records: records})
	if err != nil {
		l.t.Error(err)
		return make([]error, len(records))
	}
	if term < l.term {
		errs := make([]error, len(records))
		for i := range errs {
			errs[i] = model.Errorf(model.NotExecuted, "a later term has begun")
		}
		return errs
	}
	for _, r := range records {
		if l.seen != nil {
			l.seen(r)
		}
	}
	l.index++
	results, err := l.store.Apply(l.index, term, data)
	if err != nil {
		l.t.Errorf("apply: %v", err)
		return make([]error, len(records))
	}
	return results
}

func (l *log) newLeadership() *leadership {
	l.mu.Lock()
	l.term++
	term := l.term
	l.mu.Unlock()
	le := &leadership{log: l, more: make(chan struct{}, 1), quit: make(chan struct{})}
	l.t.Cleanup(le.stop)
	le.Leadership = testutil.NewLeadership(term, l.store.Meta().GetLogTime(), func() { le.wake(); l.poke() })
	start := &recordv1.Record{Epoch: 1, Body: &recordv1.Record_TermStart{TermStart: &recordv1.TermStart{Node: "n1"}}}
	if err := l.apply(term, le.LogTime(), start)[0]; err != nil {
		l.t.Errorf("term start: %v", err)
	}
	le.wg.Go(le.run)
	return le
}

// leadership applies what is proposed, entry by entry, from one goroutine. A test can
// hold it, fail records, and end it.
type leadership struct {
	*testutil.Leadership
	log  *log
	more chan struct{}
	quit chan struct{}
	once sync.Once // closes quit
	wg   sync.WaitGroup
	jump atomic.Int64 // of the log time

	mu           sync.Mutex
	held         func(*recordv1.Record) bool // nil: nothing is held back
	over         error                       // commitResult of what is left when the leadership ends
	load         int
	commitResult func(*recordv1.Record) (err error, apply bool)
}

func (l *leadership) LogTime() int64 { return l.Leadership.LogTime() + l.jump.Load() }

func (l *leadership) Load() (int, int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.load + l.Len(), 0
}

func (l *leadership) wake() {
	select {
	case l.more <- struct{}{}:
	default:
	}
}

// hold keeps records and barriers back; release lets them go.
func (l *leadership) hold() { l.holdOnly(func(*recordv1.Record) bool { return true }) }

// holdOnly keeps some of them back. A barrier has no record.
func (l *leadership) holdOnly(which func(*recordv1.Record) bool) { l.set(func() { l.held = which }) }

func (l *leadership) release() { l.holdOnly(nil) }

func (l *leadership) set(change func()) {
	l.mu.Lock()
	change()
	l.mu.Unlock()
	l.wake()
}

// fail has a function decide on records: an error without apply means that the
// record is not applied.
func (l *leadership) fail(commitResult func(*recordv1.Record) (err error, apply bool)) {
	l.set(func() { l.commitResult = commitResult })
}

// waiting is the number of records and barriers that are held back.
func (l *leadership) waiting() int { return l.Len() }

// end ends the leadership. What waits gets the given result, NOT_EXECUTED if nil.
func (l *leadership) end(commitResult error) {
	if commitResult == nil {
		commitResult = model.Errorf(model.NotExecuted, "leadership was lost")
	}
	// Cancel under the lock, so that no record fails while the context is still live. A relay would retry.
	l.set(func() {
		l.over = cmp.Or(l.over, commitResult)
		l.Cancel()
	})
}

// stop ends the leadership's goroutine; what is proposed later has no result.
func (l *leadership) stop() {
	l.end(nil)
	l.once.Do(func() { close(l.quit) })
	l.wg.Wait()
}

func (l *leadership) run() {
	for {
		l.mu.Lock()
		held, over, commitResult := l.held, l.over, l.commitResult
		if over != nil {
			held = nil
		}
		batch := l.Take(held)
		l.mu.Unlock()
		if len(batch) == 0 {
			select {
			case <-l.more:
			case <-l.quit:
				return
			}
			continue
		}
		l.commit(batch, over, commitResult)
	}
}

func (l *leadership) commit(batch []testutil.Proposal, over error, commitResult func(*recordv1.Record) (error, bool)) {
	if over != nil {
		for _, p := range batch {
			p.Done(over)
		}
		return
	}
	errs := make([]error, len(batch))
	var records []*recordv1.Record
	var at []int
	for i, p := range batch {
		apply := true
		if commitResult != nil && p.Record != nil {
			errs[i], apply = commitResult(p.Record)
		}
		if p.Record != nil && apply {
			records, at = append(records, p.Record), append(at, i)
		}
	}
	if len(records) > 0 {
		for i, err := range l.log.apply(l.Term(), l.LogTime(), records...) {
			if errs[at[i]] == nil {
				errs[at[i]] = err
			}
		}
	}
	for i, p := range batch {
		p.Done(errs[i])
	}
	l.log.poke()
}
