package activation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	"writ/actors/apps/journal"
	"writ/actors/apps/stored"
	"writ/actors/internal/admission"
	"writ/actors/internal/config"
	"writ/base/fair"
	"writ/base/fieldtype"
	"writ/base/model"
	"writ/base/observe"
	"writ/base/textutil"
	"writ/base/wire"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// reads is the part of an activation that serves linearizable reads.
type reads struct {
	a     *activation
	waits []*versionWait // the reads that wait for a version
}

// read is a request for a linearizable read, which is passed to an activation in admission.Call.Work. The
// activation answers with a snapshot of the state, and the query then runs in the caller's goroutine.
type read struct {
	minVersion uint64
	// activates is set if the read must go to an activation, even if the entity has none yet.
	activates bool
	// loan is the memory for the query, if the state is large. The activation reserves it, and Query.Close
	// returns it.
	loan atomic.Pointer[admission.Loan]
	// unreserved is the memory that the query must still reserve, because it has waited for its version without any.
	unreserved int64
}

// Query is a validated and decoded read request. It computes the response from a snapshot of the entity's
// state.
type Query struct {
	node      *Node
	shard     uint32
	ref       model.Ref
	def       *model.Definition
	handler   *model.Handler // nil if the read returns the state itself
	message   proto.Message
	decoded   *admission.Loan // the memory of that message, or nil
	model     bool            // set if the kind is a read model
	deadline  time.Time       // zero if it is not known
	seniority fair.Seniority
	read      read
	turn      admission.Turn
	panicked  *observe.FailureCause // set once the handler has panicked
	// workerResult is set once the handler has run in a worker.
	workerResult model.WorkerResult
}

// OpenRead validates and decodes a read request, and sets up the call c to fetch the entity's state from its
// activation. When c returns that state, pass it to [Query.Answer] to build the response.
func (n *Node) OpenRead(c *admission.Call, shard uint32, tenant string, body *writv1.ReadRequest) (*Query, error) {
	q, err := n.newQuery(c.Caller, shard, tenant, body)
	if err != nil {
		return nil, err
	}
	q.read.minVersion, q.deadline = body.GetMinVersion(), c.Deadline
	q.seniority = c.Seniority
	q.read.activates = q.read.minVersion > 0
	c.Ref, c.Work = q.ref, &q.read
	return q, nil
}

// Deadline implements model.Urgency.
func (q *Query) Deadline() time.Time { return q.deadline }

// Seniority implements model.Urgency.
func (q *Query) Seniority() fair.Seniority { return q.seniority }

// Background implements model.Urgency.
func (*Query) Background() <-chan struct{} { return nil }

// Close returns the memory that was reserved for the query, which may be nil.
func (q *Query) Close() {
	if q != nil {
		q.read.loan.Load().Return()
		q.decoded.Return()
	}
}

func (n *Node) newQuery(ctx context.Context, shard uint32, tenant string, body *writv1.ReadRequest) (*Query, error) {
	ref, def, err := n.CheckRef(tenant, body.GetEntity())
	if err != nil {
		return nil, err
	}
	q := &Query{node: n, shard: shard, ref: ref, def: def, model: len(def.Projections()) > 0}
	if body.GetQuery() == nil {
		return q, nil
	}
	name := typeName(body.GetQuery())
	q.handler = def.Query(name)
	if q.handler == nil {
		return nil, n.unlessOutdated(def, model.Errorf(model.Invalid, "kind %q has no query %q", def.Name(), textutil.Truncate(name, 256)))
	}
	if size := len(body.GetQuery().GetValue()); size > n.cfg.Limits.Command {
		return nil, config.TooLarge("query", "Command", size, n.cfg.Limits.Command)
	}
	if q.decoded, err = n.reserveRequest(ctx, "query", ref, q.handler, body.GetQuery().GetValue()); err != nil {
		return nil, err
	}
	if q.message, err = n.decodePayload("query", q.handler, body.GetQuery().GetValue()); err != nil {
		q.Close()
		return nil, n.unlessOutdated(def, err)
	}
	return q, nil
}

// Answer builds the response to the read. Its argument is the activation's answer to the call, which is a
// snapshot of the entity's state.
func (q *Query) Answer(value any) (*nodev1.ForwardResponse, error) {
	if bytes := q.read.unreserved; bytes > 0 {
		if err := q.awaitMemory(bytes); err != nil {
			return nil, err
		}
	}
	return q.respond(value.(snapshot))
}

// respond runs the query and encodes its result. The handler gets a clone of the state, because user code may
// modify it.
func (q *Query) respond(s snapshot) (*nodev1.ForwardResponse, error) {
	if q.handler != nil && q.node.cfg.Registry.Kind(q.ref.Kind) != q.def {
		return nil, errRedefined(q.def)
	}
	s, err := q.shownSnapshot(s)
	if err != nil {
		return nil, err
	}
	result := s.state
	if q.handler != nil {
		beginTurn(&q.turn, q.node.memory.Pool(admission.Client, q.read.loan.Load().Bytes()), s.state)
		defer q.turn.End()
		if result, err = q.run(proto.Clone(s.state), unpinnedTables{}); errors.Is(err, errUnpinned) {
			result, s, err = q.runPinned(s.version)
		}
		if err != nil {
			if model.ReasonOf(err) == model.HandlerPanic {
				cause := observe.FailureCause{Message: err.Error()}
				if q.panicked != nil {
					cause = *q.panicked
				}
				q.node.noteFailure(q.ref, observe.FailedCode{Handler: string(proto.MessageName(q.message))}, "failed", cause)
			}
			q.node.cfg.Metrics.Add(config.Refused, string(model.ReasonOf(err)), 1)
			q.node.cfg.Metrics.Add(config.ClientRefused, string(model.ReasonOf(err)), 1)
			return nil, err
		}
	}
	packed := &anypb.Any{}
	if result != nil {
		if err := packNormalized(packed, result); err != nil {
			return nil, model.Errorf(model.HandlerPanic, "the result cannot be encoded")
		}
	}
	if size, limit := len(packed.GetValue()), q.node.cfg.Limits.Reply; q.handler != nil && size > limit {
		refusal := config.TooLarge("reply", "Reply", size, limit)
		if q.workerResult != nil {
			q.workerResult.FailIfTooLarge(refusal)
		}
		return nil, refusal
	}
	return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Read{
		Read: &writv1.ReadResponse{State: packed, Version: s.version, Exists: new(s.exists)},
	}}, nil
}

// packNormalized encodes a state or a reply with the values that a handler sees.
func packNormalized(into *anypb.Any, m proto.Message) error {
	options, of := proto.MarshalOptions{Deterministic: true}, m.ProtoReflect().Descriptor()
	if _, remote := m.(model.RemoteState); !remote {
		return anypb.MarshalFrom(into, fieldtype.Normalized(m), options)
	}
	err := anypb.MarshalFrom(into, m, options)
	if err == nil && fieldtype.Rewrites(of) {
		into.Value, err = stored.Normalized(of, into.GetValue())
	}
	return err
}

// run calls the query's handler. Any error that it returns is meant for the client. While the handler runs,
// the query is recorded as in flight, so that a crash of the process counts against it, as for a command.
// Otherwise the client's retries could crash one node after another.
func (q *Query) run(state proto.Message, tables model.Entries) (result proto.Message, err error) {
	cfg, name := q.node.cfg, string(q.message.ProtoReflect().Descriptor().FullName())
	inFlightID := callInFlight(queryPrefix, q.ref, name, model.Fingerprint(q.message))
	if n := cfg.InFlight.Crashes(inFlightID); n >= cfg.MaxCrashes {
		return nil, model.Errorf(model.HandlerPanic,
			"nodes have crashed %d times while running the query's handler: it is not run again until an operator allows it (writ crashes forget)", n)
	}
	leave, running := q.node.listInFlight(inFlightID, state), q.node.running.Begin(nil, q.ref, name)
	defer leave()
	defer q.node.running.End(running)
	ctx := model.NewRun(q.ref, model.Ref{}, cfg.Clock().UTC())
	if q.model {
		tables = journal.ShownTables(tables)
	}
	ctx.SetTables(upgrading(q.def, tables))
	ctx.SetReplies(queriedReplies{})
	ctx.Env().Urgency = q
	defer func() {
		p := recover()
		if failure := ctx.Failure(); failure != nil {
			if p, err = failure, failure; errors.Is(err, errUnpinned) || model.ReasonOf(err) != "" {
				return
			}
		}
		if p != nil {
			q.panicked = new(describePanic(ctx, p))
			q.node.cfg.Logger.Error("a query panicked", q.panicked.WorkerAttr(), slog.Any("error", fmt.Errorf("%s: %v", q.ref, p)), slog.String("stack", q.panicked.Stack))
			err = model.Errorf(model.HandlerPanic, `the query panicked: run "writ explain" for this entity, or see the log of node %s`, q.node.cfg.Node)
		}
	}()
	message := q.message
	if !wire.IsView(message) { // the query may run twice
		message = proto.Clone(message)
	}
	result, err = q.handler.Call(ctx, state, message)
	q.workerResult = ctx.Env().Result
	if len(ctx.Entries())+len(ctx.Emitted())+len(ctx.Timers())+len(ctx.Journaled()) > 0 || ctx.Deleted() {
		return nil, model.Errorf(model.HandlerPanic,
			"the query's handler wrote to a table, emitted an event, changed a timer or deleted the entity: only command and event handlers may do that")
	}
	if len(ctx.Replies()) > 0 {
		return nil, model.Errorf(model.HandlerPanic,
			"the query's handler called ReplyLater: only a command's handler may do that")
	}
	if refused := q.node.unstored(err); refused != nil {
		return nil, refused
	}
	if err != nil {
		return nil, model.Errorf(model.Invalid, "the query was refused: %s",
			textutil.Truncate(err.Error(), q.node.cfg.Limits.Text))
	}
	return result, nil
}

// ReadStale reads an entity from the local store, without involving its activation.
func (n *Node) ReadStale(number uint32, tenant string, body *writv1.ReadRequest) (*writv1.ReadResponse, error) {
	q, err := n.newQuery(context.Background(), number, tenant, body)
	if err != nil {
		return nil, err
	}
	defer q.Close()
	store := n.host.StoreOf(number)
	if store == nil {
		return nil, ErrNoReplica(n.cfg.Node, number)
	}
	var index uint64
	var age time.Duration
	// Get the log index and the age that the response reports before reading the entity, so that the data is
	// at least as fresh as reported.
	if n.cfg.Freshness != nil {
		index, age = n.cfg.Freshness(number)
	}
	rec, size, err := store.EntityWithin(q.ref, smallState)
	// The size of a state is known before it is read, and its weight before it is decoded.
	for reserved := int64(0); err == nil; rec, err = store.Entity(q.ref) {
		size = max(size, weightOfState(q.def, rec.GetState().GetData()))
		if size <= reserved+smallState {
			break
		}
		if err := q.awaitMemory(WorkBytes(size)); err != nil {
			return nil, err
		}
		reserved = size
	}
	var state snapshot
	if err == nil {
		state, err = decodeState(n.cfg.Registry.Kind(q.ref.Kind), rec)
	}
	if err != nil {
		n.cfg.LogReadError("cannot read an entity", err, slog.String("entity", q.ref.String()))
		return nil, n.errUnread(err)
	}
	if state.version < body.GetMinVersion() {
		return nil, versionNotReached(state.version, body.GetMinVersion())
	}
	answer, err := q.respond(state)
	if err != nil {
		return nil, err
	}
	answer.GetRead().LogIndex, answer.GetRead().Age = index, durationpb.New(age)
	return answer.GetRead(), nil
}

// awaitMemory reserves the memory for a read that no activation has reserved it for. It first returns what the read holds.
func (q *Query) awaitMemory(bytes int64) error {
	q.read.loan.Load().Return()
	ctx, cancel := context.WithTimeout(context.Background(), q.node.cfg.Patience/2)
	defer cancel()
	loan := q.node.memory.Pool(admission.Client, bytes).Await(ctx, q.ref, bytes)
	if loan == nil {
		return model.Errorf(model.NotExecuted, "node %s has no memory free for the read: retry later", q.node.cfg.Node).Retry(time.Second)
	}
	q.read.loan.Store(loan)
	return nil
}

func versionNotReached(have, want uint64) *model.Error {
	return model.Errorf(model.NotExecuted, "the entity is at version %d, not yet at %d", have, want)
}

// read confirms the leadership with a barrier, and then answers with the entity's committed state. If that is
// older than r.minVersion, the read waits for a later commit.
func (rs *reads) read(c *admission.Call, r *read) {
	if rs.a.stateWeight >= smallState {
		r.loan.Swap(rs.a.memory.lend()).Return()
	}
	rs.a.barrier(func(err error) {
		switch {
		case err != nil:
			c.Refuse(asNotExecuted(err))
		case rs.a.committed.version < r.minVersion:
			r.loan.Load().Return()
			rs.waitForVersion(c, r.minVersion)
		default:
			c.Answer(rs.a.committed, nil)
		}
	})
}

// versionWait is a read that waits for its entity to reach a version.
type versionWait struct {
	call      *admission.Call
	want      uint64
	timer     *time.Timer
	stopWatch func() bool // stops watching the caller's context
}

// maxVersionWait limits how long a read waits for a version, even if its deadline is later or it has none.
const maxVersionWait = 30 * time.Second

func (w *versionWait) stop() {
	w.timer.Stop()
	w.stopWatch()
}

// waitForVersion suspends a read until the entity reaches the given version. Meanwhile the call counts
// against Limits.Waits instead of the limits on calls in progress.
func (rs *reads) waitForVersion(c *admission.Call, want uint64) {
	a := rs.a
	limits := &a.cfg.Limits
	if full := c.EnterWait(&a.shard.waits, admission.Bound{Field: "Waits", Max: int64(limits.Waits)}, limits); full != nil {
		c.Refuse(admission.Overloaded(*full, "shard %d has too many reads that wait for a version", a.shard.Number))
		return
	}
	timeout := maxVersionWait
	if !c.Deadline.IsZero() {
		timeout = min(timeout, time.Until(c.Deadline))
	}
	w := &versionWait{call: c, want: want}
	system, self := a.node.system, a.self
	over := func() { system.Send(self, w) }
	w.timer, w.stopWatch = time.AfterFunc(timeout, over), context.AfterFunc(c.Caller, over)
	rs.waits = append(rs.waits, w)
}

// expire ends a wait that has taken too long, or whose caller has left.
func (rs *reads) expire(w *versionWait) {
	at := slices.Index(rs.waits, w)
	if at < 0 {
		return // answered already
	}
	rs.waits = slices.Delete(rs.waits, at, at+1)
	w.stop()
	w.call.Refuse(versionNotReached(rs.a.committed.version, w.want))
}

// serveWaits answers the waiting reads whose minimum version the entity has now reached. They need no barrier
// to be linearizable, because the commit of that version completed after the reads began.
func (rs *reads) serveWaits() {
	if len(rs.waits) == 0 {
		return
	}
	rs.waits = slices.DeleteFunc(rs.waits, func(w *versionWait) bool {
		if rs.a.committed.version < w.want {
			return false
		}
		w.stop()
		if size := rs.a.stateWeight; size >= smallState {
			w.call.Work.(*read).unreserved = WorkBytes(size)
		}
		w.call.Answer(rs.a.committed, nil)
		return true
	})
}
