package activation

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/actors/internal/config"
	"writ/internal/base/entityext"
	"writ/internal/base/format"
	"writ/internal/base/util/protoref"
	"writ/internal/base/util/truncate"
	recordv1 "writ/proto/writ/record/v1"
)

// decision is the result of running a handler on one message. Closures must not capture a decision, because
// that would move it from the stack to the heap.
type decision struct {
	state   proto.Message
	reply   *recordv1.Payload // nil for an event
	indexed []byte
	emitted []entity.Emission
	timers  []entity.TimerChange
	replies []entity.ReplyChange
	planned *replyChanges // set by compose; nil if no reply changes
	entries []*entity.Entry
	logged  []slog.Record
	trace   string // set by compose
	deleted bool
	ignored bool // set if an event's handler has returned Context.Ignore
	now     time.Time
	guessed bool          // set if the time that the handler got was only a guess
	fired   *firedTimer   // the timer that sent the message, if any
	changes *timerChanges // set by compose

	saga *entityext.SagaRun // nil unless the handler has begun or signalled a saga
	// rows and own are the events and timers that the runtime adds for requests and sagas.
	rows       []*recordv1.Row
	own        *timerChanges
	keepsState bool // set if no handler has succeeded
}

// withoutHandler returns a decision that leaves the entity's state as it is.
func (a *activation) withoutHandler(now time.Time) decision {
	return decision{state: a.current.state, now: now.UTC(), keepsState: true}
}

// origin describes the command, event or timer that made a handler run. Its fields are copied into the events
// that the handler emits and the timers that it sets.
type origin struct {
	acceptedAt int64
	trace      string
	parent     *recordv1.EventId
	hops       uint32
	chain      uint64
	// The next three fields correspond to the recordv1.Row fields of the same names. If the message being
	// handled is a command, the field "cause" is nil until activation.withCause computes it.
	cause    []byte
	causedAt int64
	salvaged recordv1.Row_Salvaged
	command  *submit
	awaited  *recordv1.Awaited
	request  *recordv1.Row // the event in which an entity has requested the command
}

// handlerError reports that a handler panicked or produced an invalid result. Its "how" field may be shown to
// the caller. Its "text" field may contain confidential data, and is only for the log.
type handlerError struct {
	how  string
	text string
}

// The values of handlerError.how.
const (
	howPanicked = "panicked"
	howError    = "returned an error that is not a rejection (to reject a command, return c.Reject)"
	howInvalid  = "produced an invalid result"
)

func (f *handlerError) Error() string { return f.text }

// run calls a handler on a clone of the current state, and stores the result in d. While the handler runs,
// inFlightID is kept in the node's list of running handlers, so that a crash can be attributed to this
// message.
//
// A returned error has one of three types: a *entity.Rejection that may be stored, a *handlerError, or an
// *entity.Error to pass on to the caller.
func (a *activation) run(
	d *decision, h *entity.Handler, ctx *entity.Context, message proto.Message, inFlightID string,
) error {
	beginTurn(&a.memory.turn, a.memory.pool, a.current.state)
	d.state = proto.Clone(a.current.state)
	a.handlerName = string(message.ProtoReflect().Descriptor().FullName())
	leave, running := a.node.listInFlight(inFlightID, d.state), a.node.running.Begin(a.shard, a.ref, a.handlerName)
	ctx.SetTables(upgrading(a.def, currentTables{a}))
	entityext.Of(ctx).Existence, entityext.Of(ctx).Registry = entityext.Present, entityext.Of(a.cfg.Registry)
	entityext.Of(ctx).Urgency, entityext.Of(ctx).Sagas = &a.scheduler, &a.sagas
	if a.purging.stateless {
		entityext.Of(ctx).Existence = entityext.Absent
	}
	reply, err := a.call(h, ctx, d.state, message)
	d.now = ctx.Time() // a worker may have run the handler earlier; this is then the time of that run
	// Run the index functions before the message is removed from the list of running handlers. They are user
	// code too, and if they crash the process, that list shows which message was responsible.
	if err == nil && !ctx.Deleted() {
		d.indexed = a.indexed(d.state)
	}
	if err == nil {
		a.journals.update(ctx, d)
	}
	a.memory.turn.HandlerReturned()
	a.node.running.End(running)
	leave()
	if failure := ctx.Failure(); failure != nil {
		if entity.ReasonOf(failure) == "" {
			failure = a.handlerFailed("%v", failure)
		}
		return failure
	}
	if errors.Is(err, entityext.ErrIgnored) {
		*d = decision{state: a.current.state, now: d.now, logged: ctx.Logged(), ignored: true}
		return nil
	}
	if err != nil {
		return a.checkHandlerError(err)
	}
	d.emitted, d.timers, d.deleted = ctx.Emitted(), ctx.Timers(), ctx.Deleted()
	d.entries, d.logged = ctx.Entries(), ctx.Logged()
	d.replies, d.saga = ctx.Replies(), entityext.SagaIfAny(ctx)
	if d.saga != nil && d.saga.Begins != nil {
		reply = d.saga.Next.Reply
	}
	if d.deleted {
		d.state = a.def.NewState()
	}
	if ctx.Source() != (entity.Ref{}) || reply == nil {
		return nil
	}
	d.reply, err = a.encodeReply(reply)
	return err
}

func (a *activation) encodeReply(reply proto.Message) (*recordv1.Payload, error) {
	encoded, err := a.encode(reply)
	if err != nil {
		return nil, a.handlerFailed("its reply: %v", err)
	}
	if size, limit := len(encoded.GetData()), a.cfg.Limits.Reply; size > limit {
		return nil, config.TooLarge("reply", "Reply", size, limit)
	}
	return encoded, nil
}

// reject writes a validated rejection into an outcome.
func (a *activation) reject(result *recordv1.Outcome, rejected *entity.Rejection) (err error) {
	result.Decision, result.Code = recordv1.Outcome_REJECTED, uint32(rejected.Code)
	result.Reason, result.Message = rejected.Reason, rejected.Message
	result.Details, err = a.storedDetails(rejected.Details())
	return err
}

// execute runs the handler of a command, and returns the resulting commit and outcome. The command comes from
// a client, or from a timer if d.fired is set. A rejection is not an error: it yields a commit that leaves
// the state unchanged. If execute returns an error, there is nothing to store.
func (a *activation) execute(d *decision, h *entity.Handler, ctx *entity.Context, command proto.Message, inFlightID string, from origin) (
	*recordv1.Commit, *recordv1.Outcome, error,
) {
	result := &recordv1.Outcome{Version: a.current.version + 1}
	a.replies.offer(ctx, from.awaited)
	entityext.SetTraceparent(ctx, from.trace)
	err := a.run(d, h, ctx, command, inFlightID)
	if rejected, ok := errors.AsType[*entity.Rejection](err); ok {
		if err := a.reject(result, rejected); err != nil {
			return nil, nil, err
		}
		*d = decision{state: a.current.state, now: d.now, fired: d.fired}
		return a.emptyCommit(), result, nil
	}
	if err != nil {
		return nil, nil, err
	}
	commit, err := a.composeHandled(d, from)
	if err != nil {
		return nil, nil, err
	}
	result.Decision, result.Reply = recordv1.Outcome_EXECUTED, d.reply
	result.Rows, result.Emitted = emitted(commit.GetRows())
	return commit, result, nil
}

// call invokes a handler, and turns its panic into a *handlerError.
func (a *activation) call(
	h *entity.Handler, ctx *entity.Context, state, message proto.Message,
) (reply proto.Message, err error) {
	defer func() {
		if p := recover(); p != nil && ctx.Failure() == nil {
			a.cfg.Logger.Error("a handler panicked", a.attr(),
				slog.String("message", string(message.ProtoReflect().Descriptor().FullName())),
				slog.Any("panic", p), slog.String("stack", string(debug.Stack())))
			a.node.noteFailure(a.ref, a.handlerName, howPanicked)
			err = &handlerError{howPanicked, fmt.Sprintf("the handler panicked: %v", p)}
		}
	}()
	return h.Call(ctx, state, message)
}

// checkHandlerError classifies the error that a handler returned. It validates a rejection and truncates its
// texts, so that it can be stored.
func (a *activation) checkHandlerError(err error) error {
	if _, ok := errors.AsType[*handlerError](err); ok {
		return err
	}
	if refused := a.node.unstored(err); refused != nil {
		return refused
	}
	var rejection *entity.Rejection
	if !errors.As(err, &rejection) || rejection == nil {
		return a.logFailure(&handlerError{howError, fmt.Sprintf("the handler failed: %v", err)})
	}
	out := *rejection
	if out.Code == 0 {
		out.Code = entity.FailedPrecondition
	}
	if out.Reason == "" {
		out.Reason = "REJECTED"
	}
	switch {
	case !out.Code.Valid():
		return a.handlerFailed("it rejected with code %d, which handlers may not use", out.Code)
	case !validReason(out.Reason):
		return a.handlerFailed("it rejected with reason %.100q, which must consist of capital letters, digits and underscores", out.Reason)
	case !utf8.ValidString(out.Message):
		return a.handlerFailed("it rejected with a message that is not UTF-8")
	}
	out.Reason, out.Message = truncate.UTF8(out.Reason, 64), truncate.UTF8(out.Message, a.cfg.Limits.Text)
	return &out
}

func validReason(reason string) bool {
	return strings.Trim(reason, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_") == ""
}

// handlerFailed logs and returns the error for a handler that produced an invalid result.
func (a *activation) handlerFailed(format string, args ...any) error {
	return a.logFailure(&handlerError{howInvalid, "the handler failed: " + fmt.Sprintf(format, args...)})
}

func (a *activation) logFailure(f *handlerError) error {
	a.cfg.Logger.Error("a handler failed", a.attr(), slog.String("message", a.handlerName), slog.Any("error", f))
	a.node.noteFailure(a.ref, a.handlerName, f.how)
	return f
}

func (a *activation) encode(m proto.Message) (*recordv1.Payload, error) {
	p := &recordv1.Payload{}
	err := a.encodeInto(p, m)
	if err != nil {
		return nil, err
	}
	return p, nil
}

func (a *activation) encodeInto(p *recordv1.Payload, m proto.Message) (err error) {
	p.Type, p.Schema = string(m.ProtoReflect().Descriptor().FullName()), a.def.Schema()
	p.Data, err = proto.MarshalOptions{Deterministic: true}.Marshal(m)
	return err
}

// emptyCommit returns a commit that only increments the entity's version.
func (a *activation) emptyCommit() *recordv1.Commit {
	return &recordv1.Commit{Entity: a.name, BaseVersion: a.current.version}
}

// composeHandled is like compose, for the result of a kind's handler. It fails if there is no memory for that.
func (a *activation) composeHandled(d *decision, from origin) (*recordv1.Commit, error) {
	commit, err := a.compose(d, from)
	if err != nil {
		return nil, err
	}
	return commit, a.memory.checkResult(commit, d.reply)
}

// compose builds the commit that stores the handler's result d. It does not modify the activation, because
// the record may still turn out to be too large.
func (a *activation) compose(d *decision, from origin) (*recordv1.Commit, error) {
	var m struct { // one allocation
		commit    recordv1.Commit
		mutations [1]*recordv1.Mutation
		mutation  recordv1.Mutation
		state     recordv1.Payload
	}
	commit, state := &m.commit, &m.state
	commit.Entity, commit.BaseVersion = a.name, a.current.version
	var err error
	if !d.keepsState {
		err = a.encodeInto(state, d.state)
	}
	if err != nil {
		return nil, a.handlerFailed("its state: %v", err)
	}
	limits := a.cfg.Limits
	if size := len(state.GetData()); size > limits.State {
		return nil, config.TooLarge("state", "State", size, limits.State)
	}
	commit.Tombstone = d.deleted
	if !d.deleted && !d.keepsState {
		m.mutation = recordv1.Mutation{Bucket: recordv1.Bucket_STATE, Value: state, Indexed: d.indexed}
		commit.Mutations = append(m.mutations[:0], &m.mutation)
	}
	d.trace = from.trace
	if err := a.tables.compose(commit, d); err != nil {
		return nil, err
	}
	if len(d.replies) > 0 || from.awaited != nil || d.deleted {
		if from.awaited, err = a.replies.plan(d, from); err != nil {
			return nil, err
		}
	}
	if d.saga != nil {
		if err := a.sagas.plan(d, from); err != nil {
			return nil, err
		}
	}
	if len(d.emitted) > limits.Rows {
		return nil, entity.TooMany("emitted events", config.LimitName("Rows"), len(d.emitted), limits.Rows)
	}
	if len(d.emitted) > 0 || len(d.timers) > 0 {
		from = a.withCause(from)
	}
	lanes := map[entity.Ref]struct{ numbered, added uint64 }{}
	for i, e := range d.emitted {
		lane := lanes[e.To]
		event, err := a.newEvent(e, lane.added, from)
		if err == nil && lane.added == 0 {
			lane.numbered, err = a.out.lastNumber(e.To)
		}
		if err != nil {
			return nil, err
		}
		lane.added++
		lanes[e.To] = lane
		event.Sequence, event.LaneSequence = a.sequence+uint64(i)+1, lane.numbered+lane.added
		commit.Rows = append(commit.Rows, event)
	}
	for _, event := range d.rows {
		if err := a.out.appendEvent(commit, event); err != nil {
			return nil, err
		}
	}
	if err := a.out.copyToSinks(commit); err != nil {
		return nil, err
	}
	if len(d.timers) == 0 && !d.deleted && d.fired == nil && d.planned == nil && d.own == nil {
		return commit, nil
	}
	return commit, a.timers.compose(commit, d, from)
}

// newEvent builds the outbox record of an emitted event, without its sequence numbers. nth is the event's
// index among those that the same handler run sends to the same destination.
func (a *activation) newEvent(e entity.Emission, nth uint64, from origin) (*recordv1.Row, error) {
	if e.Event == nil || !e.Event.ProtoReflect().IsValid() {
		return nil, a.handlerFailed("it emitted a nil message")
	}
	if !config.ValidName(e.To.Kind, config.MaxKindName) {
		return nil, a.handlerFailed("it emitted %s to the kind %q: a kind's name is a text of 1 to %d bytes",
			eventName(e), truncate.UTF8(e.To.Kind, config.MaxKindName), config.MaxKindName)
	}
	if limit := a.cfg.Limits.Name; !config.ValidName(e.To.ID, limit) {
		return nil, a.handlerFailed("it emitted %s to an id of kind %q that begins with %q and has %d bytes: an id is a text of 1 to %d bytes, so reject commands that would produce an invalid one",
			eventName(e), e.To.Kind, truncate.UTF8(e.To.ID, 32), len(e.To.ID), limit)
	}
	var m struct { // one allocation
		event   recordv1.Row
		to      recordv1.Ref
		payload recordv1.Payload
	}
	event, payload := &m.event, &m.payload
	err := a.encodeInto(payload, e.Event)
	if err != nil {
		return nil, a.handlerFailed("its event: %v", err)
	}
	if size, limit := len(payload.GetData()), a.cfg.Limits.Event; size > limit {
		return nil, config.TooLarge("event", "Event", size, limit)
	}
	m.event = recordv1.Row{
		Source: a.name, Epoch: a.leadership.Epoch(), Destination: protoref.Set(&m.to, e.To), Event: payload,
		AcceptedAt: from.acceptedAt, Parent: from.parent, Hops: from.hops, Trace: from.trace, Awaited: from.awaited, Chain: from.chain,
	}
	if err := a.markRequest(event, e.Deadline); err != nil {
		return nil, err
	}
	if err := a.setDeadline(event, e); err != nil {
		return nil, err
	}
	return event, a.setEventCause(event, e, nth, from)
}

func eventName(e entity.Emission) string {
	return string(e.Event.ProtoReflect().Descriptor().FullName())
}

// advance proposes a commit without waiting for it. The entity's next message already works on the state that
// the commit produces.
func (a *activation) advance(p *proposal) {
	a.applySpeculatively(p)
	a.propose(p)
}

// applySpeculatively updates the entity's in-memory state with a proposal that is not yet committed, so that
// the next message can be handled without waiting for the commit.
func (a *activation) applySpeculatively(p *proposal) {
	a.current = p.after
	a.out.proposed(p.commit.GetRows())
	a.timers.proposed(p)
	a.tables.proposed(p)
	if p.commit.GetTombstone() {
		a.setStateSize(0)
		a.purging.stateless, a.purging.deletedAt, a.purging.cleared = true, p.after.version, false
	}
	for _, m := range p.commit.GetMutations() {
		if m.GetBucket() == recordv1.Bucket_STATE {
			a.setStateSize(len(m.GetValue().GetData()))
			a.purging.stateless = false
		}
	}
}

// indexed runs the kind's index functions and returns their encoded values. A failing function does not fail
// the command, because a bug that only affects lists must not block the entity.
func (a *activation) indexed(state proto.Message) []byte {
	indexed, err := a.def.Indexed(state)
	if err != nil {
		a.cfg.Logger.Error("an entity could not be added to an index", a.attr(), slog.Any("error", err))
	}
	if indexed == nil || a.cfg.Format() < format.Catalog {
		return nil
	}
	return indexed
}

// crashReason returns the reason that is recorded for an event or a timer whose handler has crashed the
// process.
func (a *activation) crashReason() string {
	return "the process of node " + a.cfg.Node + " ended while the handler ran"
}
