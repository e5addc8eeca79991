package source

import (
	"encoding/binary"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/entity"
	"writ/base/model"
	sourcev1 "writ/proto/writ/source/v1"
)

// An intake keeps its problems (records that had no effect, or whose outcome is unknown) in its own tables.
// To retry a record, it can therefore update the problem and emit the record's command in one commit.
const (
	problemTable entity.Table[*sourcev1.Problem] = "problems"
	recordTable  entity.Table[*sourcev1.Record]  = "records"
	// problemIndex maps a hash to a problem's number. A problem has up to two entries: one for the hash that
	// identifies its record (Identity), and one for the hash of its idempotency key (Key).
	problemIndex entity.Table[*wrapperspb.UInt64Value] = "problem-index"

	// If a source exceeds one of these limits, its oldest problems are removed.
	maxProblems     = 100_000
	maxProblemBytes = 256 << 20

	sweepTimer = "expire problems"

	// problemsKind is the kind of the entities that store a source's problems before format 4. Each of them
	// holds one page of pageSize problems.
	problemsKind = "writ.problems"
	pageSize     = 20
)

// ordered encodes a number as a table key that sorts in numeric order.
func ordered(n uint64) string { return string(binary.BigEndian.AppendUint64(nil, n)) }

func problemCount(s *sourcev1.Intake) uint64 { return s.GetUnreadable() + s.GetRejected() }

func isOpen(p *sourcev1.Problem) bool { return p != nil && p.GetState() == sourcev1.Problem_OPEN }

// configure sets how long the intake keeps problems and idempotency keys. On its first call it also creates
// the intake's list of problems, and starts to move the problems from before format 4 into that list.
func (in *intake) configure(r *sourcev1.Retention) {
	if in.GetList() == nil {
		in.List = &sourcev1.ProblemList{CreatedAt: in.now(), Pages: (problemCount(in.Intake) + pageSize - 1) / pageSize}
	}
	if !proto.Equal(r, in.GetRetention()) {
		in.Retention, in.listChanged = r, true
	}
}

// add assigns a number to a new problem, counts it, and stores it.
func (in *intake) add(p *sourcev1.Problem) *sourcev1.Problem {
	if p.GetRejected() {
		in.Rejected++
	} else {
		in.Unreadable++
	}
	in.LastProblemAt = in.now()
	p = proto.CloneOf(p)
	p.Number, p.At = problemCount(in.Intake), in.GetLastProblemAt()
	if in.GetList() == nil {
		in.c.Emit(model.To(problemsKind, pageID(in.c.ID(), (p.GetNumber()-1)/pageSize)), p)
	} else {
		in.insert(p)
	}
	return p
}

func (in *intake) insert(p *sourcev1.Problem) {
	if id, ok := strings.CutPrefix(p.GetRecord(), webhookPrefix); ok && p.GetOriginal() == nil && p.GetIdentity() == nil {
		p.Identity = webhookIdentity(id)
	}
	in.List.Stored++
	in.List.Open++
	in.store(p)
}

// store writes an open problem to the intake's tables, with its index entries and, if it has one, the
// source's original record.
func (in *intake) store(p *sourcev1.Problem) {
	key, before := ordered(p.GetNumber()), p.GetSize()
	if p.GetOriginal() != nil {
		recordTable.Put(in.c, key, p.GetOriginal())
		p.Retryable = true
	}
	p.Size = max(before, uint64(proto.Size(p)))
	p.Original = nil
	in.List.Bytes += p.GetSize() - before
	problemTable.Put(in.c, key, p)
	for _, name := range [][]byte{p.GetIdentity(), p.GetKey()} {
		if len(name) > 0 {
			problemIndex.Put(in.c, string(name), wrapperspb.UInt64(p.GetNumber()))
		}
	}
	in.listChanged = true
}

// update reopens a stored problem, and copies the details of the latest failed attempt into it.
func (in *intake) update(listed, latest *sourcev1.Problem) {
	if !isOpen(listed) {
		in.List.Open++
	}
	if key := latest.GetKey(); len(key) > 0 {
		in.unindex(listed, listed.GetKey())
		listed.Key = key
	}
	mergeReason(listed, latest)
	// Never clear Rejected, because it shows that the entity has stored an outcome under the record's
	// idempotency key.
	listed.Rejected = listed.GetRejected() || latest.GetRejected()
	listed.State, listed.Content, listed.Conflict = sourcev1.Problem_OPEN, latest.GetContent(), latest.GetConflict()
	listed.Original, listed.UpdatedAt = latest.GetOriginal(), in.now()
	in.store(listed)
	in.review(listed)
}

// addOrUpdate records a failed attempt to process a source's record, and returns the resulting problem. Its
// arguments are the record's existing problem and the attempt. If there is no existing problem (nil), it adds
// one. Otherwise it copies the attempt's details into the existing problem, if that is still open.
func (in *intake) addOrUpdate(listed, latest *sourcev1.Problem) *sourcev1.Problem {
	if listed == nil {
		return in.add(latest)
	}
	if isOpen(listed) {
		in.update(listed, latest)
	}
	return listed
}

// setState changes the state of an open or retrying problem. It deletes the stored record of a problem that
// is resolved.
func (in *intake) setState(p *sourcev1.Problem, state sourcev1.Problem_State) {
	if isOpen(p) {
		in.List.Open--
	}
	p.State, p.UpdatedAt = state, in.now()
	in.review(p)
	if state != sourcev1.Problem_RETRYING {
		recordTable.Delete(in.c, ordered(p.GetNumber()))
		size := min(p.GetSize(), uint64(proto.Size(p)))
		in.List.Bytes -= p.GetSize() - size
		p.Retryable, p.Size = false, size
	}
	problemTable.Put(in.c, ordered(p.GetNumber()), p)
}

func (in *intake) resolve(p *sourcev1.Problem, state sourcev1.Problem_State) {
	if isOpen(p) {
		in.setState(p, state)
	}
}

// get returns the problem with this number, or nil if none is stored.
func (in *intake) get(number uint64) *sourcev1.Problem {
	if number == 0 {
		return nil
	}
	p, _ := problemTable.Get(in.c, ordered(number))
	return p
}

// find returns the problem with the given hash, or nil if there is none. The hash can be that of the
// problem's record (Identity) or of its idempotency key (Key).
func (in *intake) find(name []byte) *sourcev1.Problem {
	if len(name) == 0 || in.GetList().GetStored() == 0 {
		return nil
	}
	number, _ := problemIndex.Get(in.c, string(name))
	return in.get(number.GetValue())
}

func (in *intake) findOpen(names ...[]byte) *sourcev1.Problem {
	for _, name := range names {
		if p := in.find(name); isOpen(p) {
			return p
		}
	}
	return nil
}

func (in *intake) unindex(p *sourcev1.Problem, name []byte) {
	if number, ok := problemIndex.Get(in.c, string(name)); ok && number.GetValue() == p.GetNumber() {
		problemIndex.Delete(in.c, string(name))
	}
}

func (in *intake) remove(p *sourcev1.Problem) {
	in.unindex(p, p.GetIdentity())
	in.unindex(p, p.GetKey())
	problemTable.Delete(in.c, ordered(p.GetNumber()))
	recordTable.Delete(in.c, ordered(p.GetNumber()))
	in.List.Stored--
	in.List.Bytes -= p.GetSize()
	if isOpen(p) {
		in.List.Open--
	}
	in.listChanged = true
}

// keeps reports whether a problem outlives its retention, because nobody has decided what becomes of its record.
func (in *intake) keeps(p *sourcev1.Problem) bool {
	undecided := isOpen(p) && (p.GetOutcomeUnknown() || !p.GetRejected()) || p.GetState() == sourcev1.Problem_RETRYING
	return undecided && in.GetRetention().GetKeepsOpen()
}

// review makes the next trim look at a problem again, in case it was kept beyond its retention.
func (in *intake) review(p *sourcev1.Problem) {
	if p.GetNumber() <= in.GetList().GetKeptThrough() {
		in.List.KeptThrough, in.listChanged = p.GetNumber()-1, true
	}
}

// trim removes problems, oldest first. It removes one if it has expired, if an operator has asked to forget
// it, or if the list of problems exceeds its limits. It sets a timer for the next removal.
func (in *intake) trim() {
	list, now := in.GetList(), in.c.Time()
	var next time.Time
	budget := in.GetRetention().GetStep()
	full := func() bool { return list.GetStored() > maxProblems || list.GetBytes() > maxProblemBytes }
	if full() {
		list.KeptThrough = 0
	}
	for _, p := range problemTable.Range(in.c, ordered(list.GetKeptThrough()+1), "") {
		listed := p.GetAt().AsTime()
		if created := list.GetCreatedAt().AsTime(); listed.Before(created) {
			// The problem is older than the intake's list of problems, so it was migrated from the storage
			// used before format 4. Start its retention period at the creation of the list.
			listed = created
		}
		due, forgotten := listed.Add(in.GetRetention().GetProblems().AsDuration()), p.GetNumber() <= list.GetForgetThrough()
		if forgotten || full() {
			due = now
		}
		if due.After(now) || budget == 0 {
			next = due
			break
		}
		budget--
		if in.keeps(p) && !forgotten && !full() {
			list.KeptThrough = p.GetNumber()
			continue
		}
		if isOpen(p) && !forgotten {
			list.Expired++
		}
		in.remove(p)
	}
	if list.GetPagesAsked() < list.GetPages() {
		next = now
	}
	if next.IsZero() {
		in.c.CancelTimer(sweepTimer)
	} else {
		in.c.SetTimer(sweepTimer, model.Timer{At: next, Command: &sourcev1.Sweep{}})
	}
}

// sweep handles the intake's timer. It marks the list of problems as changed, so that intake.trim removes the
// expired ones. It also continues the migration of the problems from before format 4, which are stored in
// separate entities, one per page. It asks the next few of those entities to send their problems to the
// intake.
func (in *intake) sweep(*sourcev1.Sweep) error {
	list := in.GetList()
	for end := min(list.GetPages(), list.GetPagesAsked()+uint64(in.GetRetention().GetStep())); list.GetPagesAsked() < end; list.PagesAsked++ {
		in.c.Emit(model.To(problemsKind, pageID(in.c.ID(), list.GetPagesAsked())), &sourcev1.Sweep{})
	}
	in.listChanged = true
	return nil
}

func (in *intake) takePage(page *sourcev1.Problems) error {
	in.List.PagesAnswered++
	for _, p := range page.GetProblems() {
		if p.GetNumber() > in.GetList().GetForgetThrough() {
			in.insert(proto.CloneOf(p))
		}
	}
	return nil
}

func (in *intake) forget(f *sourcev1.Forget) (*sourcev1.ForgetResponse, error) {
	res := &sourcev1.ForgetResponse{}
	if f.GetAll() {
		res.Forgotten = in.GetList().GetStored()
		if in.GetList() == nil {
			res.Forgotten = problemCount(in.Intake)
		}
	}
	in.configure(f.GetRetention())
	if f.GetAll() {
		in.List.ForgetThrough, in.List.KeptThrough, in.listChanged = problemCount(in.Intake), 0, true
	}
	for _, number := range f.GetNumbers() {
		if p := in.get(number); p != nil {
			in.remove(p)
			res.Forgotten++
		}
	}
	return res, nil
}

func listProblems(c *entity.Context, s *sourcev1.Intake, q *sourcev1.ListProblems) (*sourcev1.Problems, error) {
	res := &sourcev1.Problems{}
	if q.GetWhole() {
		if p, ok := problemTable.Get(c, ordered(q.GetFrom())); ok {
			p.Original, _ = recordTable.Get(c, ordered(q.GetFrom()))
			res.Problems = append(res.Problems, p)
		}
		return res, nil
	}
	const maxListed = 200
	for _, p := range problemTable.Range(c, ordered(firstListed(s, q.GetFrom())), "") {
		res.Problems = append(res.Problems, public(p))
		if len(res.GetProblems()) == maxListed {
			break
		}
	}
	return res, nil
}

// firstListed returns the number of the first problem to list. That is the requested number or, if that is 0,
// the start of the latest pageSize problems.
func firstListed(s *sourcev1.Intake, from uint64) uint64 {
	if from != 0 {
		return from
	}
	return problemCount(s) + 1 - min(problemCount(s), pageSize)
}

// public prepares a problem for an API response, by clearing the fields that only the intake needs.
func public(p *sourcev1.Problem) *sourcev1.Problem {
	p.Original, p.Key, p.Identity, p.Size = nil, nil, nil, 0
	return p
}

func pageID(source string, page uint64) string { return fmt.Sprintf("%s/%d", source, page) }

func pageKind(options []entity.KindOption) model.Definer {
	k := entity.NewKind[*sourcev1.Problems](problemsKind, options...)
	entity.On(k, func(_ *entity.Context, s *sourcev1.Problems, p *sourcev1.Problem) error {
		s.Problems = append(s.Problems, p)
		return nil
	})
	// This entity holds one page of problems from before format 4. On a Sweep event, it sends them to the
	// intake and deletes itself. No new problem can reach the entity afterwards, because events from the
	// intake arrive in order, and Sweep is the last one that the intake sends to it.
	entity.On(k, func(c *entity.Context, s *sourcev1.Problems, _ *sourcev1.Sweep) error {
		c.Emit(model.To(intakeKind, c.Source().ID), proto.CloneOf(s))
		c.Delete()
		return nil
	})
	return k
}
