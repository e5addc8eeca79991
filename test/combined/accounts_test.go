package combined

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/client"
	"writ/actors/entity"
	v1 "writ/proto/writ/combined/v1"
	"writ/test/check"
)

const (
	accountKind entity.Name[*v1.Account] = "account"
	// The table "effects" has an entry for each cause that has changed an account.
	effectTable entity.Table[*v1.Effect] = "effects"

	accountWindow = 10 * time.Minute
	creditPrefix  = "credit/"
)

// accounts is a kind with a table, an index and a journal, whose entities send each other events.
// Its clients give up early, retry late, and cancel.
type accounts struct {
	defaults
	retainFor  option[time.Duration]
	retainLast option[int]
	indexes    option[uint32]
	journal    entity.Journal[*v1.Account, *v1.Posting]
	effects    entity.Query[*v1.Account, *v1.ListEffects, *v1.Effects]
	refs       []entity.Ref

	mu   sync.Mutex
	idle []*request // those that no client is sending
}

func newAccounts() *accounts {
	a := &accounts{
		retainFor:  option[time.Duration]{name: "RetainFor", values: []time.Duration{0, 12 * time.Hour, 30 * 24 * time.Hour, time.Minute}},
		retainLast: option[int]{name: "RetainLast", values: []int{0, 10_000, 20}},
		indexes:    option[uint32]{name: "index revision", values: []uint32{1, 2, 3}},
		journal:    entity.NewJournal[*v1.Posting](accountKind, "postings"),
		effects:    entity.NewQuery[*v1.ListEffects, *v1.Effects](accountKind),
	}
	for _, tenant := range tenants() {
		for i := range 3 {
			a.refs = append(a.refs, entity.Ref{Tenant: tenant, Kind: string(accountKind), ID: fmt.Sprint("a", i)})
		}
	}
	return a
}

func tenants() []string { return []string{"default", "acme"} }

func (a *accounts) options() []setting {
	return []setting{a.retainFor.setting(), a.retainLast.setting(), a.indexes.setting()}
}

// group is the value of the index, which differs between its revisions.
func group(s *v1.Account, revision uint32) string {
	return fmt.Sprint(s.GetPostings() % int64(1+revision))
}

func (a *accounts) kinds(r release) []entity.Definer {
	k := accountKind.Kind(entity.Window(accountWindow))
	var retention []entity.JournalOption
	if age := a.retainFor.of(r); age > 0 {
		retention = append(retention, entity.RetainFor(age))
	}
	if n := a.retainLast.of(r); n > 0 {
		retention = append(retention, entity.RetainLast(n))
	}
	a.journal.Keep(k, retention...)
	entity.Index(k, "group", func(s *v1.Account) string { return group(s, a.indexes.of(r)) }, entity.Revision(a.indexes.of(r)))
	record := func(c *entity.Context, key string, sequence int64) {
		before, _ := effectTable.Get(c, key)
		effectTable.Put(c, key, &v1.Effect{Times: before.GetTimes() + 1, Sequence: sequence})
	}
	entity.Handle(k, func(c *entity.Context, s *v1.Account, cmd *v1.Post) (*v1.Account, error) {
		s.Postings++
		record(c, cmd.GetCause(), s.GetPostings())
		a.journal.Append(c, &v1.Posting{Cause: cmd.GetCause(), Sequence: s.GetPostings()})
		c.Emit(accountKind.To(cmd.GetTo()), &v1.Credit{Cause: cmd.GetCause()})
		if cmd.GetRefuse() {
			return nil, c.Reject(entity.FailedPrecondition, "REFUSED", "the command asks to be rejected")
		}
		return s, nil
	})
	entity.On(k, func(c *entity.Context, _ *v1.Account, e *v1.Credit) error {
		record(c, creditPrefix+e.GetCause(), 0)
		return nil
	})
	entity.On(k, func(*entity.Context, *v1.Account, *v1.Visit) error { return nil })
	a.effects.Read(k, func(c *entity.Context, _ *v1.Account, _ *v1.ListEffects) (*v1.Effects, error) {
		all := &v1.Effects{ByCause: map[string]*v1.Effect{}}
		maps.Insert(all.ByCause, effectTable.Range(c, "", "~"))
		return all, nil
	})
	return []entity.Definer{k}
}

func (a *accounts) clients(w *world) []func(*user) {
	post := func(u *user) {
		from, cause := pick(u.Rand, a.refs...), w.newCause("post")
		q := newRequest(from, cause, &v1.Post{Cause: cause, To: pick(u.Rand, a.refs...).ID, Refuse: u.IntN(10) == 0}, accountWindow)
		if u.IntN(10) > 0 { // otherwise the first attempt is lost on its way
			w.submit(q, pick(u.Rand, between(u.Rand, time.Millisecond, 10*time.Millisecond), time.Second, callTimeout))
		}
		a.put(q)
		u.wait(time.Second)
	}
	retry := func(u *user) {
		if q := a.take(u); q != nil {
			if u.IntN(4) == 0 {
				a.cancel(w, q)
			} else {
				w.submit(q, callTimeout)
			}
			a.put(q)
		}
		u.wait(2 * time.Second)
	}
	return []func(*user){post, post, retry}
}

func (a *accounts) put(q *request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.idle = append(a.idle, q)
}

// take removes a request of any age from the idle ones. It prefers one without an outcome.
func (a *accounts) take(u *user) *request {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.idle) == 0 {
		return nil
	}
	i := u.IntN(len(a.idle))
	for tries := 0; tries < 3 && !a.idle[i].decidedAt.IsZero(); tries++ {
		i = u.IntN(len(a.idle))
	}
	q := a.idle[i]
	a.idle = slices.Delete(a.idle, i, i+1)
	return q
}

func (*accounts) cancel(w *world, q *request) {
	ctx, cancel := w.as(q.Tenant, callTimeout)
	defer cancel()
	out, err := w.client.Cancel(ctx, q.Kind, q.ID, q.cause, string(proto.MessageName(q.command)), client.KeyOptions{IssuedAt: q.issuedAt})
	switch {
	case err != nil:
	case out.State == client.Executed:
		w.learn(q, check.Executed, "", out.Outcome.Reply)
	case out.State == client.Rejected:
		w.learn(q, check.Rejected, out.Rejected.Reason, nil)
	case out.State == client.Cancelled:
		w.learn(q, check.Rejected, client.ReasonCancelled, nil)
	}
}

func (a *accounts) check(w *world) error {
	effects := map[entity.Ref]map[string]*v1.Effect{}
	for _, ref := range a.refs {
		ctx, cancel := w.as(ref.Tenant, callTimeout)
		table, _, err := client.Ask(ctx, w.client, a.effects, ref.ID, &v1.ListEffects{})
		cancel()
		if err != nil {
			return fmt.Errorf("query %v: %w", ref, err)
		}
		effects[ref] = table.GetByCause()
	}
	var errs []error
	postings := map[entity.Ref]map[int64]*request{}
	for _, ref := range a.refs {
		postings[ref] = map[int64]*request{}
	}
	for _, q := range a.idle {
		post, _ := q.command.(*v1.Post)
		to, effect := entity.Ref{Tenant: q.Tenant, Kind: q.Kind, ID: post.GetTo()}, effects[q.Ref][q.cause]
		w.checkEffects(q, effect.GetTimes())
		if effect != nil {
			postings[q.Ref][effect.GetSequence()] = q
		}
		credits := effects[to][creditPrefix+q.cause].GetTimes()
		if credits != effect.GetTimes() && !slices.Contains(w.reportedLanes(), reportedLane{q.Tenant, q.Kind + "/" + q.ID, q.Kind + "/" + to.ID}) {
			errs = append(errs, violated("an event is applied exactly once", "%v has %d effects and %d credits", q, effect.GetTimes(), credits))
		}
	}
	for _, ref := range a.refs {
		errs = append(errs, a.checkJournal(w, ref, postings[ref]))
	}
	for _, tenant := range tenants() {
		errs = append(errs, a.checkIndex(w, tenant), a.checkExport(w, tenant, effects))
	}
	return errors.Join(errs...)
}

func (a *accounts) readJournal(w *world, ref entity.Ref) (client.JournalPage[*v1.Posting], error) {
	ctx, cancel := w.as(ref.Tenant, callTimeout)
	defer cancel()
	return client.ReadJournalPage(ctx, w.client, a.journal, ref.ID, client.JournalOptions{PageSize: 10_000})
}

// checkJournal requires an entry for each posting, unless a retention that was deployed allows its removal.
func (a *accounts) checkJournal(w *world, ref entity.Ref, postings map[int64]*request) error {
	page, err := a.readJournal(w, ref)
	if err != nil {
		return fmt.Errorf("read the journal of %v: %w", ref, err)
	}
	stored := map[int64]bool{}
	for _, e := range page.Entries {
		stored[int64(e.Sequence)] = true
		if q := postings[int64(e.Sequence)]; q == nil || q.cause != e.Event.GetCause() {
			w.report(violated("a journal equals the executed commands", "entry %d of %v is {%v}, but the posting is %v", e.Sequence, ref, e.Event, q))
		}
	}
	for sequence, q := range postings {
		surplus := slices.ContainsFunc(w.deploysSince(q.issuedAt), func(d deploy) bool {
			return a.retainLast.of(d.release) > 0 && len(postings)-int(sequence) >= a.retainLast.of(d.release)
		})
		if !stored[sequence] && !surplus && !w.outlived(a.retainFor, q.issuedAt) {
			w.report(violated("no journal entry is deleted early", "entry %d of %d of %v is gone after %v", sequence, len(postings), ref, time.Since(q.issuedAt)))
		}
	}
	return nil
}

// checkIndex requires that a list by the index has each account once, under its current value.
func (a *accounts) checkIndex(w *world, tenant string) error {
	ctx, cancel := w.as(tenant, callTimeout)
	defer cancel()
	var got, want []string
	for e, err := range client.List(ctx, w.client, accountKind, client.ListOptions{States: true}) {
		if err != nil {
			return fmt.Errorf("list the accounts: %w", err)
		}
		want = append(want, e.ID+"="+group(e.State, a.indexes.of(w.release())))
	}
	for e, err := range client.List(ctx, w.client, accountKind, client.ListOptions{Index: "group", AnyValue: true}) {
		if err != nil {
			return fmt.Errorf("list the accounts by their index: %w", err)
		}
		got = append(got, e.ID+"="+e.IndexValue)
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		return violated("an index equals the states", "tenant %s has %v, and its index has %v", tenant, want, got)
	}
	return nil
}

// checkExport requires that "writ export" has each entry of the tables of effects exactly once.
func (*accounts) checkExport(w *world, tenant string, effects map[entity.Ref]map[string]*v1.Effect) error {
	out := w.writOf(w.release(), []string{"export", "--tenant", tenant, "--kind", string(accountKind), "--tables"}, w.connection()...)
	if out.status == statusUsage {
		return nil
	}
	var got, want []string
	for line := range strings.Lines(out.stdout) {
		var entry struct{ ID, Key string }
		if err := json.Unmarshal([]byte(line), &entry); err != nil {
			return fmt.Errorf("the export has the line %q: %w", line, err)
		}
		got = append(got, entry.ID+" "+entry.Key)
	}
	for ref, table := range effects {
		for key := range table {
			if ref.Tenant == tenant {
				want = append(want, ref.ID+" "+key)
			}
		}
	}
	slices.Sort(got)
	slices.Sort(want)
	if out.status != 0 || !slices.Equal(got, want) {
		return violated("an export equals the data", "tenant %s has %d entries, and its export has %d: %s", tenant, len(want), len(got), out.stderr)
	}
	return nil
}
