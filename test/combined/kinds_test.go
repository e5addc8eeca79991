package combined

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	v1 "writ/test/proto/writ/combined/v1"
)

const rowTable entity.Table[*v1.Mark] = "rows"

const (
	journalName = "postings"

	// clockTolerance is how wrong a clock can be without the nodes noticing.
	clockTolerance = 2500 * time.Millisecond
	// workerLag is how long a message can wait for a worker after it has got its time.
	workerLag    = 10 * time.Second
	tickInterval = 20 * time.Second
	// timerDeadline is how late a timer may fire on a shard that is available.
	timerDeadline = 3 * time.Second
	// stallLimit is how long the manual lets a node keep its leaderships while its disk hangs.
	stallLimit = 5 * time.Second
	// deliberateFailure is the error of a handler that is meant to fail.
	deliberateFailure = "the handler fails on purpose"
)

// kind is a kind whose features a seed has drawn. Deploys change its options.
type kind struct {
	name                                                                     string
	inWorker, table, journal, index, calls, timers, repeats, defers, deletes bool
	handlesDeadline, webhooks                                                bool

	window, expireIdle, retainFor option[time.Duration]
	retainLast                    option[int]
	purge, moved                  option[bool]
	indexRevision                 option[uint32]
}

// drawKind draws the features of a kind. The first kind feeds the read model and may get webhooks, so it is
// compiled in, has a journal and keeps its entities. The last kind runs in a worker.
func drawKind(seed uint64, number int) *kind {
	r, first := random(seed, "kind", number), number == 0
	often := func() bool { return r.IntN(3) > 0 }
	k := &kind{
		name: fmt.Sprint("k", number), inWorker: number == 2 || number == 1 && r.IntN(4) == 0, journal: first || often(), deletes: !first && often(),
		table: often(), index: often(), calls: often() || number == 1, timers: often(), repeats: often(), defers: often(), handlesDeadline: r.IntN(2) == 0,
	}
	short := between(r, 10*time.Second, 25*time.Second).Round(time.Second)
	k.window = optionOf(k, "window", true, pick(r, short, short, 10*time.Minute), short+time.Second, time.Minute)
	if k.webhooks = first && r.IntN(3) == 0; k.webhooks { // a window must outlast a webhook's signature
		k.window.values = []time.Duration{15 * time.Minute, time.Hour}
	}
	k.expireIdle = optionOf(k, "ExpireIdle", k.deletes, pick(r, 0, short, short), 40*time.Second, time.Hour)
	if !k.deletes {
		k.expireIdle.values[0] = 0
	}
	k.purge = optionOf(k, "PurgeDeleted", k.deletes, k.deletes && often(), false, true)
	k.retainFor = optionOf(k, "RetainFor", k.journal, 0, 0, 12*time.Hour, time.Minute)
	k.retainLast = optionOf(k, "RetainLast", k.journal, 0, 0, 10_000, 5)
	k.indexRevision = optionOf[uint32](k, "index revision", k.index && !k.inWorker, 1, 2, 3)
	k.moved = optionOf(k, "moved command", !k.inWorker, false, true)
	k.moved.stays = true
	return k
}

// optionOf returns an option of a kind. Unless it varies, it keeps its first value.
func optionOf[T comparable](k *kind, name string, varies bool, values ...T) option[T] {
	if !varies {
		values = values[:1]
	}
	return option[T]{name: k.name + " " + name, values: values, ofApp: k.inWorker}
}

func (k *kind) options() []setting {
	return slices.DeleteFunc([]setting{
		k.window.setting(), k.expireIdle.setting(), k.purge.setting(), k.retainFor.setting(), k.retainLast.setting(),
		k.indexRevision.setting(), k.moved.setting(),
	}, func(s setting) bool { return len(s.values) == 1 })
}

func (k *kind) String() string {
	text := k.name
	for i, has := range []bool{k.inWorker, k.table, k.journal, k.index, k.calls, k.timers, k.repeats, k.defers, k.deletes, k.webhooks} {
		if has {
			text += "+" + []string{"worker", "table", "journal", "index", "sink", "timers", "schedules", "replies", "deletion", "webhooks"}[i]
		}
	}
	return text
}

// shortestWindow returns the shortest window that the kind has had since a time. The contract only sets longer ones.
func (k *kind) shortestWindow(w *world, since time.Time) time.Duration {
	return slices.Min(valuesSince(w, k.window, since))
}

func (k *kind) longestWindow(w *world, since time.Time) time.Duration {
	return slices.Max(valuesSince(w, k.window, since))
}

// define returns the kind as one release has it.
func (a *application) define(k *kind, r release) entity.Definer {
	switch {
	case k.inWorker:
		return defineWith[*v1.AppRecord, *v1.AppDo](handler{a, k, r, nil})
	case k.moved.of(r):
		return defineWith[*v1.Record, *v1.MovedDo](handler{a, k, r, nil}, entity.FormerName(string(proto.MessageName(&v1.Do{}))))
	}
	return defineWith[*v1.Record, *v1.Do](handler{a, k, r, nil})
}

// handler is the code of one kind in one release.
type handler struct {
	*application
	*kind
	release release
	charge  func(c *entity.Context, key string, request *v1.Charge)
}

func defineWith[S, C proto.Message](h handler, commandOptions ...entity.HandleOption) entity.Definer {
	name, r := entity.Name[S](h.name), h.release
	options := []entity.KindOption{entity.Window(h.window.of(r))}
	if h.purge.of(r) {
		options = append(options, entity.PurgeDeleted())
	}
	if after := h.expireIdle.of(r); after > 0 {
		options = append(options, entity.ExpireIdle(after))
	}
	k, do := name.Kind(options...), entity.NewCommand[C, *v1.Mark](name)
	charges := entity.NewSink[*v1.Charge, *v1.Receipt](name, sinkName, `{"http": {"declined": [402]}}`)
	h.charge = charges.Emit
	// handle runs a message that is not a client's command. It completes the deferred reply that has led to it.
	handle := func(c *entity.Context, state S, in input) error {
		reply, err := h.handle(c, state, in)
		if p := do.Pending(c); p != nil && err == nil {
			reply.Cause = commandOf(p.Command()).GetCause()
			p.Reply(reply)
		}
		return err
	}
	if h.webhooks {
		hooks := entity.NewSource(sourceName, `{"webhook": {"retry_horizon": "5s"}}`)
		commandOptions = append(commandOptions, hooks.Route("do", `{"id": "/id", "fields": {"cause": "/cause"}}`))
	}
	do.Handle(k, func(c *entity.Context, state S, command C) (*v1.Mark, error) {
		in := input{cause: commandOf(command).GetCause(), command: command}
		if c.Caller().Job != "" {
			in.cause = jobCause(c.Caller().Job, c.ID())
		}
		return h.handle(c, state, in)
	}, commandOptions...)
	entity.On(k, func(c *entity.Context, state S, e *v1.Mark) error {
		return handle(c, state, input{cause: e.GetCause(), sender: e.GetStep(), wrong: checkPadding(h.w.seed, e.GetCause(), e.GetPadding())})
	})
	entity.Handle(k, func(c *entity.Context, state S, t *v1.Tick) (*v1.Tick, error) {
		in := input{cause: t.GetCause(), sender: t.GetStep()}
		if in.sender == 0 {
			in.cause = fmt.Sprint(occurrencePrefix, t.GetCause(), " of ", c.Self(), " at ", c.Due().UnixMilli())
		}
		return t, handle(c, state, in)
	}, entity.Private())
	if h.defers && h.handlesDeadline {
		do.OnDeadline(k, func(c *entity.Context, state S, p *entity.Pending[C, *v1.Mark]) error {
			cause := commandOf(p.Command()).GetCause()
			reply, err := h.handle(c, state, input{cause: deadlinePrefix + cause + c.ID()})
			p.Reply(&v1.Mark{Cause: cause, Step: reply.GetStep()})
			return err
		})
	}
	if h.calls {
		charges.OnAnswer(k, func(c *entity.Context, state S, answer entity.Answer[*v1.Charge, *v1.Receipt]) error {
			return handle(c, state, input{cause: answer.Request.GetCause(), sender: answer.Request.GetStep(), wrong: h.processor.checkAnswer(answer)})
		})
	}
	declareData(h, name, k)
	return k
}

// declareData declares a kind's table, journal, index and schedule.
func declareData[S proto.Message](h handler, name entity.Name[S], k *entity.Kind[S]) {
	if h.table {
		rowTable.Keep(k)
	}
	if h.journal {
		var retention []entity.JournalOption
		if age := h.retainFor.of(h.release); age > 0 {
			retention = append(retention, entity.RetainFor(age))
		}
		if n := h.retainLast.of(h.release); n > 0 {
			retention = append(retention, entity.RetainLast(n))
		}
		postings(name).Keep(k, retention...)
	}
	if h.index && h.inWorker {
		entity.IndexField(k, "group", "record.group")
	} else if h.index {
		entity.Index(k, "group", func(s S) string { return h.indexValue(recordOf(s), h.release) }, entity.Revision(h.indexRevision.of(h.release)))
	}
	if h.repeats {
		entity.Singleton(k, idOf(0), "schedule", entity.Timer{CatchUp: entity.CatchUpOnce, Every: tickInterval, Command: &v1.Tick{Cause: "schedule"}})
	}
}

func (k *kind) indexValue(s *v1.Record, r release) string {
	return strings.Repeat(s.GetGroup(), int(k.indexRevision.of(r)))
}

func postings[S proto.Message](name entity.Name[S]) entity.Journal[S, *v1.Mark] {
	return entity.NewJournal[*v1.Mark](name, journalName)
}

// recordOf returns the part of a state that all releases have.
func recordOf(state proto.Message) *v1.Record {
	app, ok := state.(*v1.AppRecord)
	if !ok {
		record, _ := state.(*v1.Record)
		return record
	}
	if app.Record == nil {
		app.Record = &v1.Record{}
	}
	return app.GetRecord()
}

// commandOf returns the part of a command that all releases have.
func commandOf(command proto.Message) *v1.Do {
	switch command := command.(type) {
	case *v1.AppDo:
		return command.GetDo()
	case *v1.MovedDo:
		return &v1.Do{Cause: command.GetCause(), Amount: command.GetAmount(), Padding: command.GetPadding()}
	}
	do, _ := command.(*v1.Do)
	return do
}

// A cause begins with one of these if no client of the Go library has sent it. The cause of a message that a
// handler sends is the handler's own cause, a dot and a letter.
const (
	webhookPrefix    = "hook"
	occurrencePrefix = "occurrence "
	deadlinePrefix   = "deadline of "
	// plainPrefix asks the handler to accept the command, and to send nothing.
	plainPrefix = "plain"
)

func isWebhook(m *message) bool    { return m.sender == nil && strings.HasPrefix(m.cause, webhookPrefix) }
func isOccurrence(m *message) bool { return strings.HasPrefix(m.cause, occurrencePrefix) }

func isPlain(cause string) bool {
	return strings.HasPrefix(cause, plainPrefix) || strings.HasPrefix(cause, occurrencePrefix) || strings.HasPrefix(cause, deadlinePrefix)
}

// ending is what a handler does after it has made all its changes.
type ending int

const (
	accepts      ending = iota
	acceptsLater        // refuses with NotYet for a few seconds
	failsAtFirst        // fails once, or until an operator steps in
	deletesEntity
	defersReply
	rejects
	findsInvalid
	panics
	exceedsLimit
)

// endingOf returns how the kind's handler ends for a cause.
func (k *kind) endingOf(seed uint64, cause string) ending {
	r := random(seed, "ending "+cause)
	switch {
	case isPlain(cause) || r.IntN(3) > 0:
		return accepts
	case strings.Contains(cause, "."):
		return pick(r, acceptsLater, failsAtFirst, accepts, accepts, accepts, accepts)
	case k.defers && r.IntN(3) == 0:
		return defersReply
	case strings.HasPrefix(cause, webhookPrefix):
		return accepts
	case k.deletes && r.IntN(3) == 0:
		return deletesEntity
	}
	return pick(r, acceptsLater, rejects, rejects, findsInvalid, panics, exceedsLimit, exceedsLimit)
}

func replyDeadlineOf(seed uint64, cause string) time.Duration {
	return pick(random(seed, "deadline "+cause), replyDeadline, 15*time.Second)
}

// padding returns bytes that a name determines.
func padding(seed uint64, name string) []byte {
	size := valueSize(random(seed, "padding "+name))
	return bytes.Repeat([]byte(name), 1+size/len(name))[:size]
}

func checkPadding(seed uint64, cause string, got []byte) error {
	if !bytes.Equal(got, padding(seed, cause)) {
		return violated("a message arrives unchanged", "%s has %d bytes of padding: %.100q", cause, len(got), got)
	}
	return nil
}

// input is a message as its handler sees it.
type input struct {
	cause   string
	sender  uint64        // the step that has sent it, or 0
	command proto.Message // nil unless a client, a source or a job has sent it
	wrong   error
}

// handle handles every message of a generated kind. The cause determines what it does.
func (h handler) handle(c *entity.Context, state proto.Message, in input) (*v1.Mark, error) {
	r, record := random(h.w.seed, "work "+in.cause), recordOf(state)
	key := fmt.Sprint("r", r.IntN(4))
	var row *v1.Mark
	if h.table {
		row, _ = rowTable.Get(c, key) // a worker may abort the run here
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if p := currentProcess(); p != nil {
		h.busy = p.machine
	}
	s := h.begin(c.Self(), h.message(in.cause, in.sender), record)
	s.refused, s.skew = true, c.Time().Sub(s.at)
	s.wrong = errors.Join(s.wrong, in.wrong, h.checkTime(c, s), h.updateFields(s, state, in.command))
	if !proto.Equal(row, s.rows[key]) || c.Exists() != (s.parent != nil) {
		s.wrong = violated("a table is what was written", "%v (exists: %v) has got {%.100v} instead of {%.100v}", s, c.Exists(), row, s.rows[key])
	}
	record.Step, record.Balance = s.number, record.GetBalance()+commandOf(in.command).GetAmount()
	record.Padding = padding(h.w.seed, "state "+in.cause)
	if !isOccurrence(s.message) {
		record.Group = pick(r, "a", "b", "c")
		h.write(c, s, r, key)
	}
	if !isPlain(in.cause) {
		h.send(c, s, r)
	}
	if h.repeats && s.parent == nil && c.ID() == idOf(1) {
		c.SetTimer("calendar", entity.Timer{CatchUp: entity.CatchUpOnce, Cron: "* * * * *", Command: &v1.Tick{Cause: "calendar"}})
		c.SetTimer("monthly", entity.Timer{Months: 1, CatchUp: entity.CatchUpAll, Command: &v1.Tick{Cause: "monthly"}})
	}
	s.state = proto.CloneOf(record)
	return h.end(c, s, r)
}

// write changes the table and appends to the journal.
func (h handler) write(c *entity.Context, s *handlerRun, r *rand.Rand, key string) {
	put := func(key string, padding []byte) {
		if s.rows == nil {
			s.rows = map[string]*v1.Mark{}
		}
		s.rows[key] = &v1.Mark{Cause: s.message.cause, Step: s.number, Padding: padding}
		rowTable.Put(c, key, s.rows[key])
	}
	switch n := r.IntN(40); {
	case !h.table:
	case n < 8:
		delete(s.rows, key)
		rowTable.Delete(c, key)
	case n == 8 && h.deletes: // after a few of these, a deletion removes the entries in several commits
		for i := range maxTableWrites - 10 {
			put(fmt.Sprint(s.message.cause, "/", i), nil)
		}
	default:
		put(key, padding(h.w.seed, "row "+s.message.cause))
	}
	if h.journal {
		s.journal = append(s.journal, s)
		postings(entity.Name[*v1.Record](h.name)).Append(c, &v1.Mark{Cause: s.message.cause, Step: s.number, Value: int64(len(s.journal))})
	}
}

// send emits events, calls the sink and sets a timer. A chain of such messages has at most three links.
func (h handler) send(c *entity.Context, s *handlerRun, r *rand.Rand) {
	depth := strings.Count(s.message.cause, ".")
	sends := func(is messageType, to entity.Ref, percent ...int) *message {
		if depth >= len(percent) || r.IntN(100) >= percent[depth] {
			return nil
		}
		s.sent = append(s.sent, &message{is: is, cause: s.message.cause + "." + string(is[0]), sender: s, to: to})
		return s.sent[len(s.sent)-1]
	}
	if m := sends(eventMessage, h.partner(s.ref, r), 60, 40, 20); m != nil {
		c.Emit(entity.To(m.to.Kind, m.to.ID), &v1.Mark{Cause: m.cause, Step: s.number, Padding: padding(h.w.seed, m.cause)})
	}
	if h.calls {
		if m := sends(callMessage, s.ref, 20, 20, 40); m != nil {
			m.key = pick(r, c.ID(), m.cause)
			if h.processor.behavior(m.cause) == answerUnreadably { // its lane stays parked
				m.key = m.cause
			}
			h.charge(c, m.key, &v1.Charge{Cause: m.cause, Step: s.number})
		}
	}
	if h.timers {
		if m := sends(timerMessage, s.ref, 20, 5); m != nil {
			m.delay = pick(r, time.Second, 12*time.Second, 70*time.Second)
			c.SetTimer(m.cause, entity.Timer{After: m.delay, Command: &v1.Tick{Cause: m.cause, Step: s.number}})
		}
	}
}

// end accepts or refuses a message.
func (h handler) end(c *entity.Context, s *handlerRun, r *rand.Rand) (*v1.Mark, error) {
	m := s.message
	switch ending := h.endingOf(h.w.seed, m.cause); {
	case s.state.GetBalance() < 0:
		return nil, c.Reject(entity.FailedPrecondition, overdrawn, "%d", s.number)
	case ending == rejects:
		return nil, c.Reject(entity.FailedPrecondition, "REJECTED", "%d", s.number)
	case ending == findsInvalid:
		return nil, c.Invalid("cause", deliberateFailure)
	case ending == panics:
		panic(deliberateFailure)
	case ending == acceptsLater && time.Since(m.runs[0].at) < between(r, time.Second, 6*time.Second):
		return nil, c.NotYet(2*time.Second, "LATER", "the handler waits on purpose")
	case ending == failsAtFirst && len(m.runs) <= pick(r, 1, 1, 1, 9):
		return nil, errors.New(deliberateFailure)
	case ending == exceedsLimit:
		for i := range maxTableWrites + 1 {
			c.SetTimer(fmt.Sprint(i), entity.Timer{After: time.Hour, Command: &v1.Tick{}})
		}
		return &v1.Mark{}, nil
	case ending == deletesEntity:
		c.Delete()
		s.state = nil
	case ending == defersReply:
		s.refused = false
		return nil, c.ReplyLater(replyDeadlineOf(h.w.seed, m.cause))
	}
	s.refused = false
	return &v1.Mark{Cause: m.cause, Step: s.number, Value: s.state.GetBalance(), Padding: padding(h.w.seed, "reply "+m.cause)}, nil
}

// isLate reports whether the first run of a timer has missed its deadline. Timers wait while clocks are in doubt,
// while their shard's commits are slow, and until a restored cluster is resumed.
func (h handler) isLate(s *handlerRun, set, due time.Time) bool {
	since := s.at.Add(-timerDeadline)
	if h.w.was(diskStalled, due, s.at) {
		since = since.Add(-stallLimit)
	}
	return len(s.message.runs) == 1 && due.Before(since) && h.w.serves(s.ref, since) &&
		!h.w.harmed(h.w.timeline.commitDelayed, since, owns(s.ref)) &&
		!h.w.was(clockWrong|clockHeld, set.Add(-clockStepHold), s.at)
}

// checkTime compares the times that a handler gets with the true time.
func (h handler) checkTime(c *entity.Context, s *handlerRun) error {
	m, lag := s.message, clockTolerance
	if h.inWorker {
		lag += workerLag
	}
	switch {
	case m.is == timerMessage && s.at.Sub(m.sender.at) < m.delay-lag && !h.w.was(clockBelieved, m.sender.at, s.at):
		return violated("a delay is never shortened", "%v with a delay of %v has fired in %v", m, m.delay, s)
	case isOccurrence(m) && time.Until(c.Due()) > clockTolerance && !h.w.was(clockBelieved|clockHeld, s.at, s.at):
		return violated("no timer fires early", "%v was due %v later", s, time.Until(c.Due()))
	case m.is == timerMessage && h.isLate(s, m.sender.at, m.sender.at.Add(m.delay)), isOccurrence(m) && h.isLate(s, c.Due(), c.Due()):
		return violated("a timer fires on time", "%v was due %v earlier", s, time.Since(c.Due()))
	case (s.skew > clockTolerance || s.skew < -2*time.Minute) && !h.w.timeMayBeWrong(s.at.Add(-lag), s.at):
		return violated("a handler gets the true time", "the time of %v was off by %v", s, s.skew)
	}
	return nil
}
