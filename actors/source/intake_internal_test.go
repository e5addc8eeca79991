package source

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"writ/actors/entity"
	sourcev1 "writ/proto/writ/source/v1"
)

// bench runs the handlers of an intake and its pages under a clock of its own.
type bench struct {
	t        *testing.T
	registry *entity.Registry
	now      time.Time
	state    *sourcev1.Intake
	pages    map[string]*sourcev1.Problems
	entries  []*entity.Entry // by key
	timer    time.Time
	sent     []*sourcev1.Command
}

func newBench(t *testing.T) *bench {
	t.Helper()
	return &bench{t: t, registry: newSources(t, nil).cfg.Registry, now: time.Unix(1e9, 0), state: &sourcev1.Intake{}, pages: map[string]*sourcev1.Problems{}}
}

func (b *bench) search(key string) (int, bool) {
	return slices.BinarySearchFunc(b.entries, key, func(e *entity.Entry, key string) int { return strings.Compare(e.Key, key) })
}

func (b *bench) First(from, to string) (*entity.Entry, error) {
	if i, _ := b.search(from); i < len(b.entries) && b.entries[i].Key < to {
		return b.entries[i], nil
	}
	return nil, nil
}

// handle gives the intake a message, and delivers what it emits to pages.
func (b *bench) handle(m proto.Message) error {
	def, name, self := b.registry.Kind(intakeKind), string(proto.MessageName(m)), entity.Ref{Kind: intakeKind, ID: "in"}
	h := def.Command(name)
	if h == nil {
		h = def.Event(name)
	}
	c := entity.NewContext(self, entity.Ref{}, b.now)
	c.SetTables(b)
	if _, err := h.Call(c, b.state, m); err != nil {
		return err
	}
	for _, e := range c.Entries() {
		i, found := b.search(e.Key)
		if found {
			b.entries = slices.Delete(b.entries, i, i+1)
		}
		if e.Type != "" {
			b.entries = slices.Insert(b.entries, i, e)
		}
	}
	for _, change := range c.Timers() {
		if b.timer = (time.Time{}); change.Set != nil {
			b.timer = change.Set.At
		}
	}
	for _, e := range c.Emitted() {
		if command, ok := e.Event.(*sourcev1.Command); ok {
			b.sent = append(b.sent, command)
			continue
		}
		if b.pages[e.To.ID] == nil {
			b.pages[e.To.ID] = &sourcev1.Problems{}
		}
		page := entity.NewContext(e.To, self, b.now)
		if _, err := b.registry.Kind(problemsKind).Event(string(proto.MessageName(e.Event))).Call(page, b.pages[e.To.ID], e.Event); err != nil {
			return err
		}
		if page.Deleted() {
			delete(b.pages, e.To.ID)
			b.must(page.Emitted()[0].Event)
		}
	}
	return nil
}

func (b *bench) must(m proto.Message) {
	b.t.Helper()
	if err := b.handle(m); err != nil {
		b.t.Fatal(err)
	}
}

func (b *bench) advance(d time.Duration) {
	for b.now = b.now.Add(d); !b.timer.IsZero() && !b.timer.After(b.now); {
		b.must(&sourcev1.Sweep{})
	}
}

func (b *bench) batch(problems int, commands ...*sourcev1.Command) {
	b.t.Helper()
	batch := &sourcev1.Batch{After: b.state.GetBatches(), Commands: commands}
	for i := range problems {
		batch.Problems = append(batch.Problems, &sourcev1.Problem{Record: fmt.Sprint(webhookPrefix, i), Content: "an IBAN"})
	}
	b.must(batch)
}

func (b *bench) expect(stored, open, expired uint64) {
	b.t.Helper()
	if l := b.state.GetList(); l.GetStored() != stored || l.GetOpen() != open || l.GetExpired() != expired {
		b.t.Fatalf("the list is %v; want %d stored, %d open, %d expired", l, stored, open, expired)
	}
}

var shortRetention = &sourcev1.Retention{Problems: durationpb.New(time.Hour), Keys: durationpb.New(2 * time.Hour), Step: 2}

func keyed(key, fields string) *sourcev1.Command {
	return &sourcev1.Command{Kind: "account", Id: "a", Key: digest(key), Fingerprint: digest(fields), Original: &sourcev1.Record{Body: []byte(fields)}}
}

func TestBatchIsTakenOnce(t *testing.T) {
	t.Parallel()
	b, batch := newBench(t), &sourcev1.Batch{Commands: []*sourcev1.Command{{}}}
	if first, second := b.handle(batch), b.handle(batch); first != nil || second == nil || len(b.sent) != 1 {
		t.Errorf("%v, then %v, with %d events", first, second, len(b.sent))
	}
}

func TestOlderFormatKeepsProblemsInPages(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.batch(61, &sourcev1.Command{})
	want := &sourcev1.Intake{Batches: 1, Commands: 1, Unreadable: 61, LastProblemAt: b.state.GetLastProblemAt()}
	if !proto.Equal(b.state, want) || len(b.pages) != 4 || len(b.entries) > 0 || !b.timer.IsZero() {
		t.Fatalf("state %v, %d pages, %d entries, timer %v", b.state, len(b.pages), len(b.entries), b.timer)
	}

	// After the upgrade they move to the list, where they get a whole retention, and can be resolved.
	b.advance(48 * time.Hour)
	b.must(&sourcev1.Report{Retention: shortRetention})
	b.advance(time.Minute)
	b.must(&sourcev1.Report{Retention: shortRetention, Outcome: sourcev1.Report_EXECUTED, Identity: webhookIdentity("7")})
	if b.expect(61, 60, 0); len(b.pages) > 0 {
		t.Errorf("%d pages are left", len(b.pages))
	}
	b.advance(time.Hour)
	b.expect(0, 0, 60)
}

func TestProblemsLeaveNothingBehind(t *testing.T) {
	t.Parallel()
	for name, remove := range map[string]func(*bench){
		"expired":   func(b *bench) { b.advance(time.Hour) },
		"forgotten": func(b *bench) { b.must(&sourcev1.Forget{Retention: shortRetention, All: true}) },
	} {
		b := newBench(t)
		b.batch(45) // in pages
		b.must(&sourcev1.Report{Retention: shortRetention})
		b.must(&sourcev1.Problem{Original: &sourcev1.Record{Body: []byte("an IBAN")}, Key: digest("k"), Identity: digest("i")})
		remove(b)
		b.advance(0)
		if l := b.state.GetList(); len(b.entries)+len(b.pages) > 0 || l.GetStored()+l.GetOpen()+l.GetBytes() > 0 || !b.timer.IsZero() {
			t.Errorf("%s: %d entries, %d pages, list %v, timer %v", name, len(b.entries), len(b.pages), l, b.timer)
		}
	}
}

func TestFullListDropsTheOldest(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.must(&sourcev1.Report{Retention: shortRetention})
	b.batch(2)
	b.state.List.Stored += maxProblems - 2
	b.batch(1)
	b.expect(maxProblems, 2, 1)
}

func TestKeys(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.must(&sourcev1.Report{Retention: shortRetention})
	b.batch(0, keyed("k", "5"), keyed("k", "5"), keyed("k", "6"))
	if b.expect(1, 1, 0); len(b.sent) != 1 || b.state.GetDuplicates() != 1 {
		t.Fatalf("%d commands were sent: %v", len(b.sent), b.state)
	}
	// An outage, however long, is when duplicates come.
	b.advance(1000 * time.Hour)
	if b.batch(0, keyed("k", "5")); len(b.sent) != 1 {
		t.Fatal("the key expired while nothing was read")
	}
	for range 2 {
		b.advance(time.Hour)
		b.batch(0)
	}
	if len(b.entries) > 0 {
		t.Errorf("%d entries have outlived the window", len(b.entries))
	}
}

func TestRefusedCommandIsRetriedOnce(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.must(&sourcev1.Report{Retention: shortRetention})
	b.batch(0, keyed("k", "5"))
	b.must(rejected(b.sent[0], &entity.Rejection{}))
	b.batch(0, keyed("k", "5")) // a duplicate shares the rejection
	retry := &sourcev1.Retried{Number: 1, Command: keyed("k", "5")}
	if first, second := b.handle(retry), b.handle(retry); first != nil || second == nil || len(b.sent) != 2 {
		t.Fatalf("%v, then %v, with %d events", first, second, len(b.sent))
	}
	b.must(rejected(b.sent[1], &entity.Rejection{}))
	if b.expect(1, 1, 0); b.handle(retry) == nil {
		t.Error("a late copy of the first retry was taken")
	}
	retry.Retries++
	b.must(retry)
	b.must(&sourcev1.Resolved{Number: b.sent[2].GetProblem()})
	b.expect(1, 0, 0)
}
