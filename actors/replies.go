package actors

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/entity"
	"writ/internal/fault"
	"writ/internal/format"
	"writ/internal/util/protoref"
	recordv1 "writ/proto/writ/record/v1"
)

// A deferred reply is a timer of its entity, named after the command's key. The timer holds the
// command and the key, and is due at the reply's deadline. The commit that completes the reply
// removes the timer and stores the key with its outcome. Rows and timers that follow from the
// command carry an Awaited, by which a later handler finds the reply. replywait.go has the callers' side.

// What has ended a deferred reply. They are labels of a metric.
const (
	ReplyByHandler  = "handler"
	ReplyByDeadline = "deadline"
	ReplyByDeletion = "deletion"
)

// replies is an activation's part of them. It is nil in an entity that has had none.
type replies struct {
	count int // pending, as the next message finds them
	// closing are those that commits in flight complete: their timers are gone, and their keys
	// not stored yet.
	closing map[string]*recordv1.Timer
	waits   map[string][]*replyWait
}

func newReplies(count int) *replies {
	return &replies{count: count, closing: map[string]*recordv1.Timer{}, waits: map[string][]*replyWait{}}
}

func (r *replies) pending() int {
	if r == nil {
		return 0
	}
	return r.count
}

// namedReply is a pending reply.
type namedReply struct {
	name  string
	timer *recordv1.Timer
}

// completion is the end of one.
type completion struct {
	namedReply
	stored *recordv1.KeyRecord
	by     string
}

// replyChanges is what a decision makes of the entity's replies.
type replyChanges struct {
	deferred  *namedReply // nil: none
	completed []completion
}

func (r *replyChanges) completes(name string) bool {
	return r != nil && slices.ContainsFunc(r.completed, func(done completion) bool { return done.name == name })
}

// deferred is the reply that a decision defers, nil if it does not.
func (d *decision) deferred() *namedReply {
	if d.planned == nil {
		return nil
	}
	return d.planned.deferred
}

// offerReplies lets the handler of a message find the pending replies.
func (a *activation) offerReplies(ctx *entity.Context, awaited *recordv1.Awaited) {
	if a.replies.pending() > 0 {
		ctx.SetReplies(currentReplies{a, awaited})
	}
}

type currentReplies struct {
	a       *activation
	awaited *recordv1.Awaited
}

func (r currentReplies) Find(all bool) (found []entity.StoredReply, err error) {
	var list []namedReply
	if all {
		list, err = r.a.allReplies()
	} else {
		list, err = r.a.awaitedReply(r.awaited)
	}
	for _, p := range list {
		found = append(found, entity.StoredReply{Name: p.name, Type: p.timer.GetMessage().GetType(), Data: p.timer.GetMessage().GetData()})
	}
	return found, err
}

// queriedReplies keeps a query from taking pending replies for absent.
type queriedReplies struct{}

func (queriedReplies) Find(bool) ([]entity.StoredReply, error) {
	return nil, errors.New("only command and event handlers can look for pending replies")
}

func (a *activation) owns(awaited *recordv1.Awaited) bool {
	return awaited.GetKind() == a.ref.Kind && awaited.GetId() == a.ref.ID
}

// awaitedReply is the entity's pending reply that a message follows from, if there is one.
func (a *activation) awaitedReply(awaited *recordv1.Awaited) ([]namedReply, error) {
	if a.replies.pending() == 0 || !a.owns(awaited) {
		return nil, nil
	}
	timer, err := a.timer(awaited.GetTimer())
	switch {
	case err != nil:
		return nil, a.unreadTimer(err)
	case timer == nil:
		return nil, nil
	case timer.GetDue() != awaited.GetDeadline(): // the key was forgotten and used again
		return nil, nil
	}
	return []namedReply{{awaited.GetTimer(), timer}}, nil
}

// allReplies are the pending replies as the next message finds them, oldest first.
func (a *activation) allReplies() (list []namedReply, _ error) {
	if a.replies.pending() == 0 {
		return nil, nil
	}
	names, err := a.shard.store.ReplyTimers(a.ref)
	if err != nil {
		return nil, a.unreadTimer(err)
	}
	names = slices.AppendSeq(names, maps.Keys(a.timers))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		timer, err := a.timer(name)
		if err != nil {
			return nil, a.unreadTimer(err)
		}
		if timer.GetReply() != nil {
			list = append(list, namedReply{name, timer})
		}
	}
	slices.SortFunc(list, func(a, b namedReply) int { return cmp.Compare(a.timer.GetSet(), b.timer.GetSet()) })
	return list, nil
}

// planReplies works out what a handler did to replies, and which one its events and timers follow from.
func (a *activation) planReplies(d *decision, from origin) (*recordv1.Awaited, error) {
	var deferral *entity.ReplyChange
	for i, change := range d.replies {
		switch {
		case change.Name != "":
			if err := a.completeByHandler(d, change); err != nil {
				return nil, err
			}
		case deferral != nil:
			return nil, a.handlerFailed("it called ReplyLater twice")
		default:
			deferral = &d.replies[i]
		}
	}
	if d.deleted {
		if err := a.abandonReplies(d); err != nil {
			return nil, err
		}
	}
	switch awaited := from.awaited; {
	case deferral != nil:
		return a.planDeferral(d, deferral, from)
	case a.def.Internal(): // it passes on the work of many
		return nil, nil
	case a.owns(awaited):
		found, err := a.awaitedReply(awaited)
		if len(found) == 0 || d.planned.completes(awaited.GetTimer()) {
			return nil, err
		}
	}
	return from.awaited, nil
}

func (d *decision) replyChanges() *replyChanges {
	if d.planned == nil {
		d.planned = &replyChanges{}
	}
	return d.planned
}

func (a *activation) planDeferral(d *decision, change *entity.ReplyChange, from origin) (*recordv1.Awaited, error) {
	fallback := change.Reply != nil && change.Reply.ProtoReflect().IsValid()
	switch most := a.rt.cfg.Limits.PendingReplies; {
	case change.Command == nil:
		return nil, a.handlerFailed("it called ReplyLater, but an event has no reply")
	case change.Within <= 0 || change.Within > entity.MaxReplyDelay:
		return nil, a.handlerFailed("it deferred its reply for %v: the time must be positive and at most %v", change.Within, entity.MaxReplyDelay)
	case d.deleted:
		return nil, a.handlerFailed("it deferred its reply and deleted the entity, so nothing could complete the reply")
	case from.command != nil && from.command.handler.AtLeastOnce:
		return nil, a.handlerFailed("it deferred its reply, but the command is AtLeastOnce, so a retry could not find the reply")
	case a.rt.cfg.Format() < format.Replies && fallback: // the deadline is now
		a.rt.cfg.Metrics.Add(RepliesCompleted, ReplyByDeadline, 1)
		a.report(d, change.Carrier, change.CarriedFrom, nil)
		return nil, nil
	case a.rt.cfg.Format() < format.Replies:
		return nil, entity.Errorf(entity.NotExecuted, `deferred replies need format %d: upgrade all nodes, then run "writ cluster upgrade"`, format.Replies)
	case a.replies.pending()-len(d.replyChanges().completed) >= most:
		err := overloaded(bound{"PendingReplies", int64(most)}, "the entity has too many pending replies")
		if from.command == nil { // a timer or a source's lane waits, and is not parked for it
			err.Reason = entity.NotExecuted
		}
		return nil, err
	}
	reply := &recordv1.DeferredReply{Since: d.now.UnixNano(), Outcome: &recordv1.Outcome{Deferred: true}}
	if a.rt.cfg.Tracer != nil {
		reply.Outcome.Trace = from.trace
	}
	command, err := a.encode(change.Command)
	if err == nil && change.Carrier != nil {
		reply.CarriedFrom = protoref.Of(change.CarriedFrom)
		reply.Carrier, err = a.encode(change.Carrier)
	}
	if err != nil {
		return nil, a.handlerFailed("its command: %v", err)
	}
	if fallback {
		if reply.Outcome.Reply, err = a.encodeReply(change.Reply); err != nil {
			return nil, err
		}
	}
	var name string
	reply.Key, name = a.deferredKey(d, change.Command, from)
	due := dueAt(d.now.Add(change.Within))
	d.replyChanges().deferred = &namedReply{name, &recordv1.Timer{
		Set: a.current.version + 1, Term: a.leadership.Term(), Due: due, Next: due, Message: command, Reply: reply,
	}}
	return &recordv1.Awaited{Kind: a.ref.Kind, Id: a.ref.ID, Timer: name, Deadline: due}, nil
}

// deferredKey is the key that the command would have been stored under, and the name of its timer.
func (a *activation) deferredKey(d *decision, command proto.Message, from origin) (*recordv1.Key, string) {
	key := &recordv1.Key{AcceptedAt: from.acceptedAt, FingerprintAlgorithm: entity.FingerprintAlgorithm}
	var id keyID
	switch {
	case from.command != nil:
		id, key.Fingerprint = from.command.id, from.command.fingerprint
	case d.fired != nil:
		id, key.Fingerprint = timerKey(string(proto.MessageName(command)), d.fired.name, d.fired.timer.GetSet()), entity.Fingerprint(command)
	default: // its lane deduplicates a carried command
		return nil, entity.ReplyTimer("", fmt.Sprint(a.current.version))
	}
	key.CommandType, key.Key = id.commandType, []byte(id.key)
	return key, entity.ReplyTimer(id.commandType, id.key)
}

func (a *activation) completeByHandler(d *decision, change entity.ReplyChange) error {
	timer, err := a.timer(change.Name)
	if err != nil {
		return a.unreadTimer(err)
	}
	if change.Rejection == nil {
		reply, err := a.encodeReply(change.Reply)
		if err != nil {
			return err
		}
		return a.complete(d, namedReply{change.Name, timer}, ReplyByHandler, reply, nil)
	}
	err = a.sortOut(change.Rejection)
	if rejection, ok := errors.AsType[*entity.Rejection](err); ok {
		return a.complete(d, namedReply{change.Name, timer}, ReplyByHandler, nil, rejection)
	}
	return err
}

// abandonReplies ends those that the handler of a deletion has left.
func (a *activation) abandonReplies(d *decision) error {
	left, err := a.allReplies()
	for _, r := range left {
		if err == nil && !d.planned.completes(r.name) {
			err = a.fallBack(d, r, ReplyByDeletion, &entity.Rejection{
				Code: entity.NotFound, Reason: entity.ReplyAbandoned,
				Message: "the entity was deleted before the reply was ready; the work that the command began may still take effect",
			})
		}
	}
	return err
}

// fallBack completes a reply without a handler: with its fallback, if it has one.
func (a *activation) fallBack(d *decision, r namedReply, by string, otherwise *entity.Rejection) error {
	if fallback := r.timer.GetReply().GetOutcome().GetReply(); fallback != nil {
		return a.complete(d, r, by, fallback, nil)
	}
	return a.complete(d, r, by, nil, otherwise)
}

// complete adds the end of a reply to a decision. The key's window begins now.
func (a *activation) complete(d *decision, r namedReply, by string, reply *recordv1.Payload, rejection *entity.Rejection) error {
	deferred := r.timer.GetReply()
	key, result := proto.CloneOf(deferred.GetKey()), proto.CloneOf(deferred.GetOutcome())
	result.Decision, result.Reply, result.Version = recordv1.Outcome_EXECUTED, reply, a.current.version+1
	if rejection != nil {
		if err := a.reject(result, rejection); err != nil {
			return err
		}
	}
	if key != nil {
		key.ExpiresAt = a.expiry()
	}
	if stored := deferred.GetCarrier(); stored != nil {
		carrier, err := (&anypb.Any{TypeUrl: stored.GetType(), Value: stored.GetData()}).UnmarshalNew()
		if err != nil {
			return a.unreadTimer(err)
		}
		a.report(d, carrier, protoref.Entity(deferred.GetCarriedFrom()), rejection)
	}
	changes := d.replyChanges()
	changes.completed = append(changes.completed, completion{r, &recordv1.KeyRecord{Key: key, Outcome: result}, by})
	return nil
}

// report tells a source how its command has ended. carrier is nil if the command was not a source's.
func (a *activation) report(d *decision, carrier proto.Message, source entity.Ref, rejection *entity.Rejection) {
	if carrier == nil {
		return
	}
	if event := a.rt.cfg.Registry.Report(carrier, rejection); event != nil {
		d.emitted = append(d.emitted, entity.Emission{To: source, Event: event})
	}
}

// addReplies puts planned changes into a commit that has its rows, and into its changes of timers.
func addReplies(commit *recordv1.Commit, planned *replyChanges, changes *timerChanges) error {
	changes.replies = planned
	if planned == nil {
		return nil
	}
	var harm error
	for _, done := range planned.completed {
		changes.put(done.name, nil)
		if done.stored.GetKey() != nil {
			commit.Completed = append(commit.Completed, done.stored)
		}
		harm = cmp.Or(harm, fault.Point(fault.BeforeReply))
	}
	if harm != nil {
		return entity.Errorf(entity.NotExecuted, "%v", harm)
	}
	if r := planned.deferred; r != nil {
		result := r.timer.GetReply().GetOutcome()
		result.Rows, result.Emitted = emitted(commit.GetRows())
		changes.put(r.name, r.timer)
	}
	return nil
}

// expireReply ends a reply at its deadline. No handler runs, so none can keep it from ending.
func (a *activation) expireReply(c *call, r namedReply, now time.Time) {
	d, commit, changes := &decision{state: a.current.state, now: now}, a.emptyCommit(), &timerChanges{}
	err := a.fallBack(d, r, ReplyByDeadline, &entity.Rejection{
		Code: entity.FailedPrecondition, Reason: entity.ReplyTimeout,
		Message: "the reply was not ready by its deadline; the work that the command began may still take effect",
	})
	if err == nil && len(d.emitted) > 0 { // the report to a source
		var row *recordv1.Row
		if row, err = a.row(d.emitted[0], 0, origin{acceptedAt: now.UnixNano(), hops: 1}); err == nil {
			err = a.appendRow(commit, row)
		}
	}
	if err = cmp.Or(err, addReplies(commit, d.planned, changes), a.addTimers(commit, d, changes)); err != nil {
		c.refuse(err)
		return
	}
	a.advance(&proposal{
		commit: commit, after: snapshot{commit.GetBaseVersion() + 1, d.state}, timers: changes,
		then: []func(error){func(err error) { c.answer(nil, err) }},
	})
}

// proposedReplies lets the next message find the replies as they will be.
func (a *activation) proposedReplies(changes *replyChanges) {
	if changes == nil {
		return
	}
	if a.replies == nil {
		a.replies = newReplies(0)
	}
	if changes.deferred != nil {
		a.replies.count++
	}
	for _, done := range changes.completed {
		a.replies.count--
		a.replies.closing[done.name] = done.timer
	}
}

// committedReplies counts what a commit has deferred and completed, and answers those who wait.
func (a *activation) committedReplies(changes *replyChanges) {
	if changes == nil {
		return
	}
	metrics := a.rt.cfg.Metrics
	if changes.deferred != nil {
		metrics.Add(RepliesDeferred, "", 1)
		_ = fault.Point(fault.ReplyDeferred)
	}
	for _, done := range changes.completed {
		delete(a.replies.closing, done.name)
		metrics.Add(RepliesCompleted, done.by, 1)
		key, result := done.stored.GetKey(), done.stored.GetOutcome()
		if key == nil {
			continue
		}
		metrics.Add(ReplyAge, "", int(max(0, a.rt.cfg.Clock().UnixNano()-done.timer.GetReply().GetSince())/int64(time.Millisecond)))
		switch byTimer, rejected := strings.HasPrefix(key.GetCommandType(), timerCommands), result.GetDecision() == recordv1.Outcome_REJECTED; {
		case byTimer && rejected:
			_, name, _ := strings.Cut(string(key.GetKey()), "/")
			metrics.Add(TimersRejected, "", 1)
			a.rt.log.Warn(LogTimerRejected, a.attr(), slog.String("timer", name), slog.String("reason", rejectedPrefix+result.GetReason()+": "+result.GetMessage()))
		case rejected:
			metrics.Add(Rejected, "", 1)
		case !byTimer:
			metrics.Add(Executed, "", 1)
		}
		a.answerWaits(done)
	}
}
