package explain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/base/textutil"
	"writ/internal/tools/adminclient"

	"writ/actors/apps/saga"
	"writ/base/model"
	"writ/base/record"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// Question names the key, event or entity to explain.
type Question struct {
	// About identifies the event to explain. If its sequence number is 0, the question is about the entity in
	// About.Source instead.
	About *recordv1.EventId
	// Key is the idempotency key of a command that was sent to the entity in About.Source. Command is that
	// command's type, if known.
	Key, Command string
}

// ParseEvent parses an event id of the form KIND/ID#N, or KIND/ID#EPOCH.N as listings print it. It returns
// the emitter (KIND/ID) as text instead of as a reference, because only the caller knows the tenant.
func ParseEvent(text string) (source string, id *recordv1.EventId, err error) {
	source, number, ok := strings.CutLast(text, "#")
	if !ok {
		return "", nil, errors.New("give KIND/ID#N, e.g. account/alice#3")
	}
	id = &recordv1.EventId{}
	if epoch, rest, both := strings.Cut(number, "."); both {
		number = rest
		if id.Epoch, err = strconv.ParseUint(epoch, 10, 64); err != nil || id.GetEpoch() == 0 {
			return "", nil, errors.New("epochs are numbered from 1, e.g. account/alice#1.3")
		}
	}
	if id.Sequence, err = strconv.ParseUint(number, 10, 64); err != nil || id.GetSequence() == 0 {
		return "", nil, errors.New("events of a source are numbered from 1")
	}
	return source, id, nil
}

// Gather traces a key, an event or an entity across nodes, including the events that followed from it.
func Gather(ctx context.Context, admin nodev1.AdminServiceClient, q Question) (*Explanation, error) {
	ref, x := q.About.GetSource(), &explainer{admin: admin}
	seen, err := admin.Inspect(ctx, &nodev1.InspectRequest{Entity: ref, CommandType: q.Command, Key: []byte(q.Key)})
	if err != nil {
		return nil, fmt.Errorf("inspect %s: %w", adminclient.NameOf(ref), err)
	}
	first := x.causalTrace.entity(ref)
	first.Text = fmt.Sprintf("Shard %d, led by %s.", seen.GetShard(), seen.GetLeader())
	switch {
	case q.Key != "":
		x.where(ref, seen)
		if seen, err = x.latestRetry(ctx, ref, q.Key, seen); err != nil {
			return nil, fmt.Errorf("inspect %s: %w", adminclient.NameOf(ref), err)
		}
		x.findSagas(ctx, ref, &nodev1.ListSagasRequest{Command: cmp.Or(seen.GetKey().GetKey().GetCommandType(), q.Command), Key: []byte(q.Key)})
		x.key(ctx, ref, q.Key, seen)
		first = commandHop(q.Key, seen, x.decision, first)
	case q.About.GetSequence() != 0:
		x.event(ctx, q.About, seen)
		if x.decision != "" {
			first.Next = []*Hop{{Role: "event", Name: fmt.Sprint("Event ", q.About.GetSequence()), Text: x.decision}}
		}
	default:
		x.entity(ctx, ref, seen)
	}
	first.Sagas = x.sagas
	found := &Explanation{Trace: first, findings: x.found.details}
	found.Empty = seen.GetEntity() == nil || q.Key != "" && seen.GetKey() == nil && seen.GetPending() == nil
	found.suspect(ref)
	for _, call := range seen.GetLedger().GetPending() {
		found.suspect(&recordv1.Ref{Tenant: ref.GetTenant(), Kind: call.GetSourceKind(), Id: call.GetSourceId()})
	}
	for _, s := range x.sagas {
		found.suspectSaga(s)
	}
	found.suspectLanes(first)
	found.addMissingWorkers(ctx, admin)
	return found, nil
}

// explainDepth limits the length of a chain of events that Gather follows.
const explainDepth = 8

// explainer gathers an explanation.
type explainer struct {
	admin       nodev1.AdminServiceClient
	found       finding
	causalTrace causalTrace
	// decision is the finding that answers the question: the outcome of the command with the requested
	// idempotency key, or what happened to the requested event if it is not in the outbox.
	decision string
	// explained holds the ids of the sink calls that were already described, because an explanation can reach
	// the same call more than once.
	explained []string
	// hung holds the entities whose hanging handler was already described.
	hung  []string
	sagas []*Saga
}

func (x *explainer) decide(format string, args ...any) {
	x.decision = fmt.Sprintf(format, args...)
	x.found.add("%s", x.decision)
}

// where adds which shard an entity is in, and which node leads that shard.
func (x *explainer) where(ref *recordv1.Ref, seen *nodev1.InspectResponse) {
	x.found.add("%s of tenant %s is in shard %d, led by %s in term %d.", adminclient.NameOf(ref), ref.GetTenant(), seen.GetShard(), seen.GetLeader(), seen.GetTerm())
	x.addHung(adminclient.NameOf(ref), seen)
}

// addHung says once that an entity's handler hangs, if it does.
func (x *explainer) addHung(name string, seen *nodev1.InspectResponse) {
	if seen.GetHungOn() != "" && !slices.Contains(x.hung, name) {
		x.found.add("%s", x.hangs(name, seen))
	}
}

func (x *explainer) hangs(name string, seen *nodev1.InspectResponse) string {
	x.hung = append(x.hung, name)
	return fmt.Sprintf("The handler of %s hangs: it has been handling %s for %v on node %s, and the entity handles nothing else until it returns. See docs/operate/alerts.md#writhandlershung.",
		name, seen.GetHungOn(), time.Duration(seen.GetHungFor()).Round(time.Second), seen.GetLeader())
}

// ExternalIDHint tells somebody who has not found a command's key how to look for a call's.
func ExternalIDHint(key string) string {
	return fmt.Sprintf(`--key means the key of a command. If a sink's receiver has got this one, run "writ sagas show --external-id %s".`, adminclient.ShellWord(key))
}

// latestRetry returns what is stored about an operator's latest retry of a rejected record, and adds the outcomes before
// it. If the key has had no retry, it returns seen.
func (x *explainer) latestRetry(ctx context.Context, ref *recordv1.Ref, key string, seen *nodev1.InspectResponse) (*nodev1.InspectResponse, error) {
	retry := model.RetryOf(seen.GetKey().GetKey().GetCommandType(), key)
	for n := 1; seen.GetKey().GetOutcome().GetDecision() == recordv1.Outcome_REJECTED; n++ {
		next, err := x.admin.Inspect(ctx, &nodev1.InspectRequest{Entity: ref, CommandType: retry.Type(n), Key: []byte(key)})
		if err != nil || next.GetKey() == nil && next.GetPending() == nil {
			return seen, err
		}
		k, outcome := seen.GetKey().GetKey(), seen.GetKey().GetOutcome()
		if next.GetPending() == nil && next.GetKey().GetOutcome().GetVersion() <= outcome.GetVersion() {
			continue // the question is about a later retry
		}
		how := "was rejected"
		if model.Unfinished(outcome.GetReason()) {
			how = "may have taken effect, and ended without a result"
		}
		x.found.add("Key %q: %s was accepted %s, and %s: %s. An operator has retried its record since.", key, k.GetCommandType(),
			ago(k.GetAcceptedAt()), how, refusalText(&recordv1.Refusal{Reason: outcome.GetReason(), Message: outcome.GetMessage()}))
		seen = next
	}
	return seen, nil
}

// key adds what happened to the command that was sent to the entity ref with the given idempotency key, and
// to the events that the command emitted.
func (x *explainer) key(ctx context.Context, ref *recordv1.Ref, key string, seen *nodev1.InspectResponse) {
	k, outcome := seen.GetKey().GetKey(), seen.GetKey().GetOutcome()
	if timer := seen.GetPending(); timer != nil {
		k, outcome = timer.GetReply().GetKey(), timer.GetReply().GetOutcome()
		x.decide("Key %q: %s was accepted %s, produced version %d, and deferred its reply. The reply is pending until %s at the latest, and retries wait for it.",
			key, k.GetCommandType(), ago(k.GetAcceptedAt()), timer.GetSet(), time.Unix(0, max(timer.GetDue(), timer.GetNext())).UTC().Format(time.RFC3339))
		x.consequences(ctx, ref, k, outcome)
		return
	}
	if k == nil && len(x.sagas) > 0 {
		x.decide("Key %q is no longer stored, but the saga that its command began is.", key)
		x.addTimelines()
		return
	}
	if k == nil {
		x.decide("Nothing is stored under key %q: no command with it has been committed, or it has been forgotten.", key)
		if through, restored := seen.GetExpiredThrough(), seen.GetRestoredAt(); restored > through {
			x.decide("Key %q is not stored, but the cluster was restored %s: it is not known whether the old cluster executed it.", key, ago(restored))
		} else if through != 0 {
			x.found.add("Keys accepted up to %s have been forgotten.", ago(through))
		} else {
			x.found.add("This shard has not forgotten any key of this kind yet, so no command with this key was committed. Its handler may have failed, or it may still be in flight: run \"writ outcome\".")
		}
		x.found.add("%s", ExternalIDHint(key))
		return
	}
	switch outcome.GetDecision() {
	case recordv1.Outcome_EXECUTED:
		x.decide("Key %q: %s was executed once, accepted %s, and produced version %d.", key, k.GetCommandType(), ago(k.GetAcceptedAt()), outcome.GetVersion())
	case recordv1.Outcome_REJECTED:
		why := refusalText(&recordv1.Refusal{Reason: outcome.GetReason(), Message: outcome.GetMessage()})
		if model.Unfinished(outcome.GetReason()) {
			x.decide("Key %q: %s was accepted %s and deferred its reply, which ended without a result: %s. "+
				"It may have taken effect, so do not send it with a new key. Every retry gets this answer.",
				key, k.GetCommandType(), ago(k.GetAcceptedAt()), why)
			break
		}
		if len(x.sagas) > 0 && outcome.GetDeferred() {
			x.decide("Key %q: %s was accepted %s and began a saga, which was undone: %s. Every retry gets this answer.",
				key, k.GetCommandType(), ago(k.GetAcceptedAt()), why)
			break
		}
		if outcome.GetDeferred() {
			x.decide("Key %q: %s was accepted %s and deferred its reply, which ended in a rejection at version %d: %s. The rejection itself has undone nothing, and every retry gets this answer.",
				key, k.GetCommandType(), ago(k.GetAcceptedAt()), outcome.GetVersion(), why)
			break
		}
		x.decide("Key %q: %s was rejected by its handler, decided %s: %s. The state did not change, and every retry gets this answer.",
			key, k.GetCommandType(), ago(k.GetAcceptedAt()), why)
	case recordv1.Outcome_CANCELLED:
		x.decide("Key %q was cancelled %s: its command will never execute within the key's window.", key, ago(k.GetAcceptedAt()))
	case recordv1.Outcome_DECISION_UNSPECIFIED:
		x.decide("Key %q holds an outcome that this version of writ does not recognize.", key)
	}
	x.found.add("The key is remembered for at least another %v by the shard's clock.", time.Duration(max(0, k.GetExpiresAt()-seen.GetLogTime())).Round(time.Second))
	if outcome.GetDecision() == recordv1.Outcome_EXECUTED || outcome.GetDeferred() {
		x.consequences(ctx, ref, k, outcome)
	}
	if mayLackTimeline := outcome.GetDeferred() || seen.GetEntity().GetDeleted(); mayLackTimeline && len(x.sagas) == 0 && lanesRemoved(seen) {
		x.found.add("If it began a saga, its timeline is gone, for example because the entity was deleted. " +
			"That was the only record of the saga's direct calls to sinks, so ask their receivers.")
	}
}

// emittedBy reports whether the command with the stored key k emitted the given event. Normally the command's
// outcome lists its events by lane. If it lists none, emittedBy checks whether the command and the event have
// the same acceptance time.
//
// That check can wrongly match an event of another command to the same entity. Two commands get the same
// acceptance time if their issued_at times are equal and ahead of the leader's clock.
func emittedBy(k *recordv1.Key, outcome *recordv1.Outcome, event *recordv1.Row) bool {
	if len(outcome.GetEmitted()) == 0 {
		return event.GetAcceptedAt() == k.GetAcceptedAt() && event.GetParent() == nil
	}
	for _, e := range outcome.GetEmitted() {
		if e.GetKind() == event.GetDestination().GetKind() && e.GetId() == event.GetDestination().GetId() {
			return event.GetLaneSequence() >= e.GetLaneSequence() && event.GetLaneSequence()-e.GetLaneSequence() < uint64(e.GetRows())
		}
	}
	return false
}

// stoppedAtSkipped reports whether a lane is stopped at an event that an operator has skipped. The lane's
// stored reason refers to that event, and so is out of date.
func stoppedAtSkipped(l *nodev1.InspectedLane) bool {
	waiting := l.GetRows()
	return l.GetLane().GetStatus() != recordv1.Lane_ACTIVE && len(waiting) > 0 && waiting[0].GetEvent() == nil
}

// skippedHere explains how to restart a lane that is stopped at a skipped event.
func skippedHere(l *nodev1.InspectedLane) string {
	return fmt.Sprintf("event %d was skipped by an operator, and the lane is stopped until you run \"writ lanes %s %s\"",
		l.GetRows()[0].GetSequence(), adminclient.RestartCommand(l.GetLane()), laneFlags(l))
}

// lanesRemoved reports whether an entity has emitted events in lanes that are no longer stored.
func lanesRemoved(seen *nodev1.InspectResponse) bool {
	var stored uint64
	for _, l := range seen.GetOutgoing() {
		stored += l.GetLane().GetNumbered() - l.GetLane().GetBase()
	}
	return !seen.GetCut() && seen.GetEntity().GetSourceSequence() > stored
}

func laneTo(seen *nodev1.InspectResponse, to *recordv1.Ref) *nodev1.InspectedLane {
	for _, l := range seen.GetOutgoing() {
		if adminclient.NameOf(l.GetDestination()) == adminclient.NameOf(to) {
			return l
		}
	}
	return nil // the listing was truncated before this lane
}

// traceID returns the trace id in a W3C traceparent, or "" if it is malformed.
func traceID(traceparent string) string {
	parts := strings.Split(traceparent, "-")
	if len(parts) != 4 {
		return ""
	}
	return parts[1]
}

// event adds whether the requested event is still in its emitter's outbox, and if so, why. The parameter
// "seen" must be the result of inspecting that emitter.
func (x *explainer) event(ctx context.Context, asked *recordv1.EventId, seen *nodev1.InspectResponse) {
	source, number := asked.GetSource(), asked.GetSequence()
	x.where(source, seen)
	if last := seen.GetEntity().GetSourceSequence(); number > last {
		if seen.GetEntity() == nil {
			x.decide("Nothing is stored about %s. It has never emitted event %d, or it was purged after the event was acknowledged.", adminclient.NameOf(source), number)
		} else {
			x.decide("Event %d does not exist: %s has emitted %d.", number, adminclient.NameOf(source), last)
		}
		if at := seen.GetRestoredAt(); at != 0 {
			x.found.add("The cluster was restored %s: it is not known whether the old cluster emitted it.", ago(at))
		}
		return
	}
	// The outbox may hold an event with the requested sequence number but from a different epoch. This
	// variable records that epoch.
	var other uint64
	if x.waitingEvents(ctx, &x.found, 0, source, seen, func(event *recordv1.Row) bool {
		if event.GetSequence() != number {
			return false
		}
		if asked.GetEpoch() != 0 && asked.GetEpoch() != event.GetEpoch() {
			other = event.GetEpoch()
			return false
		}
		return true
	}) > 0 {
		return
	}
	if other != 0 {
		x.decide("Event %d is waiting, but is of epoch %d, not %d: ask for %s#%d.%d.", number, other, asked.GetEpoch(), adminclient.NameOf(source), other, number)
		return
	}
	if beyond(seen, number) {
		x.decide("Event %d comes after the first %d events of its lane, or is in a lane that is not shown. It waits for the events before it.", number, eventsShown(seen))
		return
	}
	x.decide("Event %d is acknowledged: its destination has applied it once, or an operator has skipped it. It is no longer in the outbox.", number)
	if asked.GetEpoch() != 0 {
		x.found.add("Whether it was of epoch %d cannot be checked, because only waiting events record their epoch.", asked.GetEpoch())
	}
}

// beyond reports whether the event with the given number could still be in the outbox, although the response
// does not list it. That is possible if the response omits some lanes, or the later events of a lane.
func beyond(seen *nodev1.InspectResponse, number uint64) bool {
	if seen.GetCut() {
		return true
	}
	for _, l := range seen.GetOutgoing() {
		waiting := l.GetRows()
		if n := len(waiting); n > 0 && l.GetLane().GetNumbered()-l.GetLane().GetConfirmed() > uint64(n) && waiting[n-1].GetSequence() < number {
			return true
		}
	}
	return false
}

func eventsShown(seen *nodev1.InspectResponse) int {
	longest := 0
	for _, l := range seen.GetOutgoing() {
		longest = max(longest, len(l.GetRows()))
	}
	return longest
}

// entity adds a description of an entity's state, timers and lanes.
func (x *explainer) entity(ctx context.Context, ref *recordv1.Ref, seen *nodev1.InspectResponse) {
	x.where(ref, seen)
	e := seen.GetEntity()
	if e == nil {
		x.found.add("Nothing is stored about it. It has never handled a command or an event, or it was deleted and purged, or it is a sink whose idle lanes were removed.")
		x.found.add("If it is a sink, it may have been called all the same. %s", directCallsNote)
		return
	}
	x.found.add("Version %d; %s executed or rejected with an idempotency key; %s emitted.", e.GetVersion(), textutil.Count(e.GetDecided(), "command"), events(e.GetSourceSequence()))
	if e.GetDeleted() {
		x.found.add("It is deleted; its version and counters are kept.")
	}
	x.ledger(seen.GetLedger())
	x.findSagas(ctx, ref, &nodev1.ListSagasRequest{States: saga.OpenStates()})
	x.addTimelines()
	x.timers(ctx, ref, seen.GetShard())
	for _, l := range seen.GetIncoming() {
		x.found.add("Incoming from %s: %s applied.", adminclient.NameOf(l.GetSource()), events(l.GetApplied()-l.GetBase()))
	}
	for _, l := range seen.GetOutgoing() {
		lane := l.GetLane()
		outgoing := x.found.add("Outgoing to %s: %s emitted, %d acknowledged, %d skipped.", adminclient.NameOf(l.GetDestination()), events(lane.GetNumbered()-lane.GetBase()), lane.GetConfirmed()-lane.GetBase(), lane.GetSkipped())
		if hop := x.draw(ctx, ref, l.GetDestination(), l, lane.GetNumbered()); len(l.GetRows()) > 0 {
			outgoing.add("%s", hop.why)
		}
	}
	if lanesRemoved(seen) {
		x.found.add("Lanes that were idle or purged have been removed, and are not shown. Neither are the direct calls of ended sagas.")
	}
	if seen.GetCutIncoming() {
		x.found.add("It has more incoming lanes than are shown here.")
	}
	if seen.GetCut() {
		x.found.add("It has more outgoing lanes than are shown here.")
	}
}

// waitingEvents adds why each undelivered event of an emitter is waiting. It considers only the events for
// which wanted() returns true, and returns their number.
func (x *explainer) waitingEvents(ctx context.Context, under *finding, depth int, source *recordv1.Ref, seen *nodev1.InspectResponse, wanted func(*recordv1.Row) bool) int {
	n := 0
	for _, l := range seen.GetOutgoing() {
		var there *destinationView
		for _, event := range l.GetRows() {
			if !wanted(event) {
				continue
			}
			n++
			if there == nil {
				there = x.destination(ctx, l)
			}
			found := under.add("Event %d of %s, %s, is at position %d in its lane to %s, accepted %s.", event.GetSequence(), adminclient.NameOf(source),
				cmp.Or(event.GetEvent().GetType(), "skipped by an operator"), event.GetLaneSequence(), adminclient.NameOf(l.GetDestination()), ago(event.GetAcceptedAt()))
			x.addWhy(found, l, event, there)
			x.drawEvent(l, event, there)
			if there.seen != nil && depth < explainDepth {
				x.downstream(ctx, found, depth+1, l.GetDestination(), there.seen, event)
			}
		}
	}
	return n
}

// downstream adds why the events that followed from the given event are still undelivered, if any are.
// Those are the events that its destination, the entity "at", emitted while handling it.
func (x *explainer) downstream(ctx context.Context, under *finding, depth int, at *recordv1.Ref, seen *nodev1.InspectResponse, event *recordv1.Row) {
	x.waitingEvents(ctx, under, depth, at, seen, func(next *recordv1.Row) bool {
		parent := next.GetParent()
		return parent != nil && parent.GetSequence() == event.GetSequence() && parent.GetEpoch() == event.GetEpoch() &&
			adminclient.NameOf(parent.GetSource()) == adminclient.NameOf(event.GetSource())
	})
}

// destinationView is the state of a lane's destination.
type destinationView struct {
	seen *nodev1.InspectResponse // nil if the destination's shard does not answer
	err  error
	// delay is the transient error that holds up the lane, such as a paused sink.
	delay string
}

func (x *explainer) destination(ctx context.Context, l *nodev1.InspectedLane) *destinationView {
	seen, err := x.admin.Inspect(ctx, &nodev1.InspectRequest{Entity: l.GetDestination(), Source: l.GetRows()[0].GetSource()})
	there := &destinationView{seen: seen, err: err}
	if l.GetLane().GetStatus() == recordv1.Lane_ACTIVE {
		name := &nodev1.LaneName{Source: l.GetRows()[0].GetSource(), Destination: l.GetDestination()}
		shown, _ := x.admin.ShowLane(ctx, &nodev1.ShowLaneRequest{Lane: name, Limit: 1}) // the explanation is still correct if this fails
		there.delay = shown.GetLane().GetTrouble()
	}
	return there
}

// why returns a sentence that says why an event is still in the lane l, given the state of the lane's
// destination.
func (x *explainer) why(l *nodev1.InspectedLane, event *recordv1.Row, there *destinationView) string {
	lane, to := l.GetLane(), adminclient.NameOf(l.GetDestination())
	reason := strings.TrimRight(lane.GetReason(), ": ") // a rejection may have no message
	switch {
	case stoppedAtSkipped(l):
		return fmt.Sprintf("The lane waits: %s.", skippedHere(l))
	case there.err == nil && event.GetLaneSequence() <= there.seen.GetApplied() && event.GetEvent() == nil:
		return "The lane continues without it; the acknowledgement is in transit."
	case there.err == nil && event.GetLaneSequence() <= there.seen.GetApplied():
		return fmt.Sprintf("%s has applied it; the acknowledgement is in transit.", to)
	case record.ParkedAsUnknown(lane):
		return fmt.Sprintf("The lane is parked at position %d: %s.", lane.GetConfirmed()+1, lane.GetReason())
	case record.AwaitsDefinition(l.GetDestination().GetKind(), lane) && status.Code(there.err) == codes.InvalidArgument:
		return fmt.Sprintf("Nothing receives it, so the lane is parked. If %[1]s is a sink, define it, and the lane continues by itself: see \"writ sinks show %[1]s\". "+
			"Otherwise it is stopped until you run \"writ lanes replay %[2]s\" or \"writ lanes skip %[2]s\".", adminclient.ShellWord(l.GetDestination().GetKind()), laneFlags(l))
	case lane.GetStatus() == recordv1.Lane_PARKED:
		return fmt.Sprintf("The lane is parked at position %d after %s: %s. It is stopped until you run \"writ lanes replay %[4]s\" or \"writ lanes skip %[4]s\".",
			lane.GetConfirmed()+1, textutil.Plural(uint64(lane.GetAttempts()), "refused delivery", "refused deliveries"), reason, laneFlags(l))
	case lane.GetStatus() == recordv1.Lane_PAUSED:
		return fmt.Sprintf("An operator has paused the lane: %s.", lane.GetReason())
	case status.Code(there.err) == codes.InvalidArgument:
		return fmt.Sprintf("Nothing receives it: %s. If that is a sink, define it, and check it with \"writ sinks show %s\".",
			adminclient.Plain(there.err.Error()), adminclient.ShellWord(l.GetDestination().GetKind()))
	case there.err != nil:
		return fmt.Sprintf("The leader of %s does not answer (%v): the event is resent until it does, and this does not count as an attempt.", to, adminclient.Plain(there.err.Error()))
	case there.seen.GetHungOn() != "":
		return x.hangs(to, there.seen)
	case adminclient.PendingCall(there.seen.GetLedger(), event) != nil:
		return callText(adminclient.PendingCall(there.seen.GetLedger(), event))
	case there.delay != "":
		return fmt.Sprintf("The lane waits: %s.", strings.TrimRight(there.delay, ": "))
	case lane.GetAttempts() > 0:
		return fmt.Sprintf("The event at position %d was refused (%s): %s. It will be retried; later events wait for it.", lane.GetConfirmed()+1, textutil.Count(lane.GetAttempts(), "attempt"), reason)
	case event.GetLaneSequence() > there.seen.GetApplied()+1:
		return fmt.Sprintf("%s has applied the lane up to position %d; the earlier events must be applied first.", to, there.seen.GetApplied())
	}
	return fmt.Sprintf("It is the next event for %s and is in transit.", to)
}

func laneFlags(l *nodev1.InspectedLane) string {
	return adminclient.Flags(adminclient.Only(l.GetRows()[0].GetSource(), l.GetDestination()))
}
