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

	"writ/actors/entity"
	"writ/internal/util/protoref"
	"writ/internal/util/trace"
	"writ/internal/util/truncate"
	recordv1 "writ/proto/writ/record/v1"
)

const (
	// timerName is the longest name of a timer: a key is made of it.
	timerName = 200
	// timerCommands begin the command types under which timers' commands are
	// decided: no message has such a name, so no client's key can be one of theirs.
	timerCommands = "timer "
	// maxTimers bounds the timers of an entity that is deleted.
	maxTimers = 100_000
	// reserveHint ends the reason of a stored message with an unknown field.
	reserveHint = " (if the field was removed, reserve its number)"
)

// LogTimerRejected is the message of the warning that a node logs when a timer's command is rejected.
const LogTimerRejected = "a timer's command was rejected"

// timerKey names one setting of a timer: however often it is tried, its command is
// decided once.
func timerKey(command, name string, set uint64) keyID {
	return keyID{timerCommands + command, fmt.Sprintf("%d/%s", set, name)}
}

// timerChanges is what a decision makes of the entity's timers, by name; nil is
// gone. The order is that of the mutations.
type timerChanges struct {
	names   []string
	byName  map[string]*recordv1.Timer
	replies *replyChanges // that some of these timers hold; nil: none
}

func (t *timerChanges) put(name string, timer *recordv1.Timer) {
	if t.byName == nil {
		t.byName = map[string]*recordv1.Timer{}
	}
	if _, known := t.byName[name]; !known {
		t.names = append(t.names, name)
	}
	t.byName[name] = timer
}

// then adds later changes. Either may be nil.
func (t *timerChanges) then(later *timerChanges) *timerChanges {
	if t == nil || later == nil {
		return cmp.Or(t, later)
	}
	for _, name := range later.names {
		t.put(name, later.byName[name])
	}
	return t
}

// pendingTimer is a timer as a commit in flight leaves it.
type pendingTimer struct {
	timer *recordv1.Timer // nil: gone
	by    uint64          // version that the commit leads to
}

// timer is a timer as the next message finds it, nil if there is none.
func (a *activation) timer(name string) (*recordv1.Timer, error) {
	if p, pending := a.timers[name]; pending {
		return p.timer, nil
	}
	return a.shard.store.Timer(a.ref, name)
}

// composeTimers adds to a commit what a handler did to timers. fired is the timer
// whose message it handled, if any: what the handler says of it counts more.
func (a *activation) composeTimers(commit *recordv1.Commit, d *decision, from origin) error {
	changes := &timerChanges{}
	if d.fired != nil {
		changes.put(d.fired.name, a.rearmed(d.fired, commit))
	}
	for _, change := range d.timers {
		if !validName(change.Name, timerName) || isSchedule(change.Name) {
			return a.handlerFailed("it named a timer %q: a name has 1 to %d bytes and does not begin with %s", truncate.UTF8(change.Name, 64), timerName, entity.SchedulePrefix)
		}
		if entity.IsReplyTimer(change.Name) {
			return a.handlerFailed("it named a timer %q, which is the name of a pending reply", change.Name)
		}
		timer, err := a.changed(changes, change, d.now, from)
		if err != nil {
			return err
		}
		if timer == nil && (change.Set != nil || !change.MoveTo.IsZero()) {
			continue // moved, but there is none
		}
		if timer != nil {
			timer.Set, timer.Term = commit.GetBaseVersion()+1, a.leadership.Term()
		}
		changes.put(change.Name, timer)
	}
	if len(changes.names) > a.rt.cfg.Limits.Timers {
		return entity.TooMany("changed timers", limitName("Timers"), len(changes.names), a.rt.cfg.Limits.Timers)
	}
	if err := addReplies(commit, d.planned, changes); err != nil {
		return err
	}
	if d.deleted {
		if err := a.cancelAll(changes); err != nil {
			return err
		}
	}
	return a.addTimers(commit, d, changes)
}

// addTimers puts changes of timers into a commit and into its decision.
func (a *activation) addTimers(commit *recordv1.Commit, d *decision, changes *timerChanges) error {
	for _, name := range changes.names {
		m := &recordv1.Mutation{Bucket: recordv1.Bucket_TIMERS, Subkey: []byte(name)}
		if timer := changes.byName[name]; timer == nil {
			m.Delete = true
		} else {
			data, err := proto.MarshalOptions{Deterministic: true}.Marshal(timer)
			if err != nil {
				return a.handlerFailed("its timer: %v", err)
			}
			m.Value = &recordv1.Payload{Type: string(timer.ProtoReflect().Descriptor().FullName()), Schema: 1, Data: data}
		}
		commit.Mutations = append(commit.Mutations, m)
	}
	d.changes = changes
	return nil
}

// changed is a timer after a change; nil if it is cancelled, or moved and not there.
func (a *activation) changed(changes *timerChanges, change entity.TimerChange, now time.Time, from origin) (*recordv1.Timer, error) {
	if change.Set != nil {
		return a.newTimer(change.Set, now, from)
	}
	if change.MoveTo.IsZero() {
		return nil, nil
	}
	timer, known := changes.byName[change.Name]
	if !known {
		var err error
		if timer, err = a.timer(change.Name); err != nil {
			return nil, a.unreadTimer(err)
		}
	}
	if timer == nil {
		return nil, nil
	}
	timer = proto.CloneOf(timer)
	moveTimerCause(timer, dueAt(change.MoveTo))
	timer.Due, timer.Attempts, timer.Reason = dueAt(change.MoveTo), 0, ""
	timer.Next = timer.GetDue()
	if timer.GetCalendar().GetMonths() > 0 { // the series moves along, as with Every
		timer.Calendar.Start = timer.GetDue()
	}
	return timer, nil
}

func (a *activation) unreadTimer(err error) error {
	a.rt.log.Error("cannot read a timer", a.attr(), errAttr(err))
	return entity.Errorf(entity.NotExecuted, "a timer could not be read: retry with the same key; the log of node %s says why", a.rt.cfg.Node)
}

// dueAt is a time as timers have it: 0 is none.
func dueAt(at time.Time) int64 { return max(1, nanos(at)) }

// newTimer makes a timer of what a handler has set.
func (a *activation) newTimer(set *entity.Timer, now time.Time, from origin) (*recordv1.Timer, error) {
	message := set.Command
	if set.Event != nil {
		message = set.Event
	}
	switch {
	case (set.Command == nil) == (set.Event == nil) || !message.ProtoReflect().IsValid():
		return nil, a.handlerFailed("it set a timer with no message, or with two")
	case set.Command != nil && a.def.Command(string(message.ProtoReflect().Descriptor().FullName())) == nil:
		return nil, a.handlerFailed("it set a timer for command %s, which the kind does not handle", message.ProtoReflect().Descriptor().FullName())
	case set.Event != nil && (!validName(set.To.Kind, maxKind) || !validName(set.To.ID, a.rt.cfg.Limits.Name)):
		return nil, a.handlerFailed("it set a timer for an event to kind %q, id %q of %d bytes: a kind is a text of 1 to %d bytes, an id of 1 to %d",
			truncate.UTF8(set.To.Kind, maxKind), truncate.UTF8(set.To.ID, 32), len(set.To.ID), maxKind, a.rt.cfg.Limits.Name)
	case set.Every != 0 && set.Every < time.Millisecond:
		return nil, a.handlerFailed("it set a timer for every %v", set.Every)
	}
	payload, err := a.encode(message)
	if err != nil {
		return nil, a.handlerFailed("its timer: %v", err)
	}
	if size, most := len(payload.GetData()), a.rt.cfg.Limits.Event; size > most {
		return nil, tooLarge("timer's message", "Event", size, most)
	}
	due, calendar, err := a.firstDue(set, now)
	if err != nil {
		return nil, err
	}
	timer := &recordv1.Timer{Due: due, Next: due, Message: payload, Every: int64(set.Every), Calendar: calendar, Trace: from.trace}
	a.setTimerCause(timer, set.Cron != "" || repeats(timer) && !set.At.IsZero(), now, from)
	if !repeats(timer) && due <= from.awaited.GetDeadline() {
		timer.Awaited = from.awaited
	}
	if set.Event != nil {
		timer.Destination = &recordv1.Ref{Tenant: a.ref.Tenant, Kind: set.To.Kind, Id: set.To.ID}
	}
	switch set.CatchUp {
	case entity.CatchUpOnce:
	case entity.CatchUpSkip:
		timer.CatchUp = recordv1.Timer_SKIP
	case entity.CatchUpAll:
		timer.CatchUp = recordv1.Timer_ALL
	}
	return timer, nil
}

// rearmed is a timer after it has fired: nil, or its next time.
func (a *activation) rearmed(fired *firedTimer, commit *recordv1.Commit) *recordv1.Timer {
	if fired.following == 0 {
		return nil
	}
	timer := proto.CloneOf(fired.timer)
	timer.Due, timer.Next, timer.Attempts, timer.Reason = fired.following, fired.following, 0, fired.rejection
	timer.Set, timer.Term = commit.GetBaseVersion()+1, a.leadership.Term()
	return timer
}

// cancelAll cancels every timer that the entity has, those of commits in flight
// included, except its schedules.
func (a *activation) cancelAll(changes *timerChanges) error {
	names, err := a.shard.store.TimerNames(a.ref, maxTimers+1)
	if err != nil {
		return a.unreadTimer(err)
	}
	if len(names) > maxTimers {
		return entity.TooMany("timers", "timers of an entity that can be deleted", len(names), maxTimers)
	}
	for _, name := range slices.Concat(names, slices.Collect(maps.Keys(a.timers)), changes.names) {
		if !isSchedule(name) {
			changes.put(name, nil)
		}
	}
	return nil
}

// proposedTimers lets the next message find the timers as they will be.
func (a *activation) proposedTimers(p *proposal) {
	if p.timers == nil {
		return
	}
	if a.timers == nil {
		a.timers = map[string]pendingTimer{}
	}
	for name, timer := range p.timers.byName {
		a.timers[name] = pendingTimer{timer, p.after.version}
	}
	a.proposedReplies(p.timers.replies)
}

// committedTimers tells the shard actor when the next of them is due.
func (a *activation) committedTimers(p *proposal) {
	if p.timers == nil {
		return
	}
	next := int64(0)
	for name, timer := range p.timers.byName {
		if a.timers[name].by <= p.after.version {
			delete(a.timers, name)
		}
		if at := timer.GetNext(); at != 0 && (next == 0 || at < next) {
			next = at
		}
	}
	if next != 0 {
		a.tellShardActor(&timerSet{a.leadership, next})
	}
	a.committedReplies(p.timers.replies)
}

// firing is a timer whose time has come.
type firing struct {
	name string
	set  uint64
}

// firedTimer is the timer whose message is in hand.
type firedTimer struct {
	name  string
	timer *recordv1.Timer
	span  trace.Span // nil: not traced
	// following is the occurrence to set it to afterwards; 0 if it does not repeat.
	following int64
	rejection string // the reason, if its command was rejected
}

// plan finds the following occurrence, and reports whether this one is to be skipped.
func (f *firedTimer) plan(now int64) (skip bool, err error) {
	if !repeats(f.timer) {
		return false, nil
	}
	f.following, err = occurrenceAfter(f.timer, f.timer.GetDue())
	if err != nil || f.following > now || f.timer.GetCatchUp() == recordv1.Timer_ALL {
		return false, err
	}
	f.following, err = occurrenceAfter(f.timer, now)
	return f.timer.GetCatchUp() == recordv1.Timer_SKIP, err
}

// fire does what a timer says, unless it was moved, cancelled or done meanwhile.
func (a *activation) fire(c *call, f *firing) {
	timer, err := a.timer(f.name)
	if err != nil {
		c.refuse(a.unreadTimer(err))
		return
	}
	if isSchedule(f.name) && a.reschedule(c, f.name, timer) {
		return
	}
	now := a.rt.cfg.Clock()
	switch {
	case timer.GetSet() != f.set || timer.GetNext() == 0:
		a.settled(func(err error) { c.answer(nil, asNotExecuted(err)) })
		return
	case tooEarly(timer, a.leadership.Term(), now, a.rt.cfg.TimerSkew):
		c.refuse(entity.Errorf(entity.NotExecuted, "the timer is not due yet"))
		return
	}
	if err := a.checkCapacity(); err != nil {
		c.refuse(err)
		return
	}
	fired := &firedTimer{name: f.name, timer: timer}
	late := max(0, now.UnixNano()-timer.GetDue()) // an operator can fire it early
	switch skip, err := fired.plan(now.UnixNano()); {
	case timer.GetReply() != nil && a.def != nil:
		a.expireReply(c, namedReply{f.name, timer}, now)
	case a.outboxIsFull() && late > int64(lateAfter):
		a.timerWaits(c, fired, "the entity's outbox is full")
	case a.outboxIsFull():
		c.refuse(a.outboxFull())
	case err != nil:
		a.unknownTimer(c, fired, now, late, err.Error())
	case skip:
		d := &decision{state: a.current.state, now: now, fired: fired}
		a.concludeTimer(c, d, a.emptyCommit(), late, TimersSkipped)
	case timer.GetDestination() != nil:
		a.fireEvent(c, fired, now, late)
	default:
		a.fireCommand(c, fired, now, late)
	}
}

// tooEarly reports that a timer must wait. One that was set in another term, maybe
// by another node's clock, waits longer.
func tooEarly(timer *recordv1.Timer, term uint64, now time.Time, skew time.Duration) bool {
	return now.UnixNano() < effective(timer, term, skew)
}

// effective is when a timer may be tried in a term.
func effective(timer *recordv1.Timer, term uint64, skew time.Duration) int64 {
	if timer.GetTerm() == term {
		return timer.GetNext()
	}
	return later(timer.GetNext(), skew)
}

// timerWaits leaves a timer to be tried again, and stores the reason once, for operators.
func (a *activation) timerWaits(c *call, fired *firedTimer, reason string) {
	reason = truncate.UTF8(reason, a.rt.cfg.Limits.Text)
	if fired.timer.GetReason() == reason {
		c.refuse(entity.Errorf(entity.NotExecuted, "%s", reason))
		return
	}
	timer := proto.CloneOf(fired.timer)
	timer.Reason = reason
	a.replaceTimer(c, fired.name, timer, nil)
}

// fireEvent writes the row of a delayed event and gives it its numbers.
func (a *activation) fireEvent(c *call, fired *firedTimer, now time.Time, late int64) {
	d := &decision{state: a.current.state, now: now, fired: fired}
	to := protoref.Entity(fired.timer.GetDestination())
	numbered, err := a.numbered(to)
	if err != nil {
		c.refuse(err)
		return
	}
	commit := a.emptyCommit()
	fired.span = a.fireSpan(fired.name, fired.timer)
	from := a.firingOrigin(fired, now)
	commit.Rows = []*recordv1.Row{{
		Source: protoref.Of(a.ref), Epoch: a.leadership.Epoch(), Sequence: a.sequence + 1, Destination: protoref.Of(to), LaneSequence: numbered + 1,
		Event: fired.timer.GetMessage(), AcceptedAt: from.acceptedAt, Hops: from.hops, Trace: from.trace, CausedAt: from.causedAt,
		Awaited: from.awaited,
	}}
	commit.Rows[0].Cause = rowCause(commit.GetRows()[0], 0, from)
	if err := a.copyToSinks(commit); err != nil {
		endSpan(fired.span, err)
		c.refuse(err)
		return
	}
	a.concludeTimer(c, d, commit, late, TimersFired)
}

// fireCommand runs a timer's command and stores its outcome under the timer's key.
func (a *activation) fireCommand(c *call, fired *firedTimer, now time.Time, late int64) {
	timer := fired.timer
	name := timer.GetMessage().GetType()
	var h *entity.Handler
	if a.def != nil {
		h = a.def.Command(name)
	}
	if h == nil {
		a.unknownTimer(c, fired, now, late, "the kind does not handle command "+name)
		return
	}
	command := h.Type.New().Interface()
	if err := proto.Unmarshal(timer.GetMessage().GetData(), command); err != nil {
		a.failTimer(c, fired, now, "the command's bytes are not a "+name, true)
		return
	}
	if path, found := entity.DropReserved(command); found {
		a.unknownTimer(c, fired, now, late, "command "+name+" has a field that the node does not know: "+truncate.UTF8(path, 256)+reserveHint)
		return
	}
	id := timerKey(name, fired.name, timer.GetSet())
	hand := commandEntry(a.ref, id.commandType, id.key)
	if a.rt.cfg.Hands.Count(hand) {
		a.failTimer(c, fired, now, a.crashReason(), false)
		return
	}
	ctx := entity.NewContext(a.ref, entity.Ref{}, now.UTC())
	ctx.SetDue(time.Unix(0, timer.GetDue()).UTC())
	ctx.SetCaller(&entity.Caller{Timer: fired.name})
	fired.span = a.fireSpan(fired.name, timer)
	d := &decision{fired: fired}
	commit, result, err := a.execute(d, h, ctx, command, hand, a.firingOrigin(fired, now))
	if err != nil {
		endSpan(fired.span, err)
		a.unfired(c, fired, now, err)
		return
	}
	if result.GetDecision() == recordv1.Outcome_REJECTED {
		fired.rejection = truncate.UTF8(rejectedPrefix+result.GetReason()+": "+result.GetMessage(), a.rt.cfg.Limits.Text)
		if h.Private() && !repeats(timer) { // no outcome is stored, so a retry runs the handler again
			endSpan(fired.span, nil)
			a.failTimer(c, fired, now, fired.rejection, true)
			return
		}
	}
	result.Trace = traceAfter(fired.span, "")
	if d.deferred() == nil {
		commit.Key = &recordv1.Key{
			CommandType: id.commandType, Key: []byte(id.key), AcceptedAt: now.UnixNano(),
			FingerprintAlgorithm: entity.FingerprintAlgorithm, Fingerprint: entity.Fingerprint(command),
			ExpiresAt: a.expiry(),
		}
		commit.Outcome = result
	}
	if size := proto.Size(commit); size > a.rt.cfg.Limits.Record {
		err := tooLarge("record", "Record", size, a.rt.cfg.Limits.Record)
		endSpan(fired.span, err)
		a.failTimer(c, fired, now, err.Error(), false)
		return
	}
	a.concludeTimer(c, d, commit, late, TimersFired)
}

// unfired deals with a timer whose command has no outcome.
func (a *activation) unfired(c *call, fired *firedTimer, now time.Time, err error) {
	if e, ok := errors.AsType[*entity.Error](err); ok && e.Reason == entity.NotYet {
		timer := proto.CloneOf(fired.timer)
		timer.Next, timer.Term, timer.Reason = nanos(now.Add(e.RetryAfter)), a.leadership.Term(), e.Error()
		a.replaceTimer(c, fired.name, timer, nil)
		return
	}
	if mustWait(err) {
		// The first reason stays: the text may differ at each try, and each change is a commit.
		if reason := fired.timer.GetReason(); now.UnixNano()-fired.timer.GetDue() > int64(lateAfter) && (reason == "" || strings.HasPrefix(reason, rejectedPrefix)) {
			a.timerWaits(c, fired, err.Error())
		} else {
			c.refuse(err)
		}
		return
	}
	if _, failed := errors.AsType[*handlerError](err); failed {
		a.breakOff()
	}
	a.failTimer(c, fired, now, err.Error(), false)
}

// unknownTimer deals with a timer that this node does not know how to do: set by a
// newer node, in a rolling upgrade. It waits for this node's upgrade, and is parked
// only when it is late by more than that takes.
func (a *activation) unknownTimer(c *call, fired *firedTimer, now time.Time, late int64, reason string) {
	if late < int64(a.rt.cfg.UpgradePatience) {
		a.timerWaits(c, fired, reason)
		return
	}
	a.failTimer(c, fired, now, reason, true)
}

// concludeTimer proposes the commit of a timer that was done. A decision that a
// handler made brings its changes of timers along; any other has its timer set
// again, or removed.
func (a *activation) concludeTimer(c *call, d *decision, commit *recordv1.Commit, late int64, as Counter) {
	fired := d.fired
	if d.changes == nil {
		if err := a.composeTimers(commit, d, origin{}); err != nil {
			endSpan(fired.span, err)
			c.refuse(err)
			return
		}
	}
	p := &proposal{commit: commit, after: snapshot{commit.GetBaseVersion() + 1, d.state}, timers: d.changes}
	a.logOnCommit(p, d)
	if fired.span != nil {
		p.then = append(p.then, fired.span.End)
	}
	p.then = append(p.then, func(err error) {
		if err == nil {
			a.rt.cfg.Metrics.Add(as, lateness(late), 1)
			a.rt.cfg.Metrics.Add(TimerLateness, "", int(late/int64(time.Millisecond)))
		}
		if err == nil && fired.rejection != "" {
			a.rt.cfg.Metrics.Add(TimersRejected, "", 1)
			a.rt.log.Warn(LogTimerRejected, a.attr(), slog.String("timer", fired.name), slog.String("reason", fired.rejection))
		}
		c.answer(nil, err)
	})
	if key := commit.GetKey(); key != nil {
		a.keep(keyID{key.GetCommandType(), string(key.GetKey())}, p)
	}
	a.advance(p)
}

// lateness classes how late a timer fired: a label.
func lateness(late int64) string {
	for _, class := range []struct {
		most time.Duration
		name string
	}{{100 * time.Millisecond, "100ms"}, {time.Second, "1s"}, {10 * time.Second, "10s"}, {time.Minute, "1m"}} {
		if late <= int64(class.most) {
			return class.name
		}
	}
	return "more"
}

// failTimer counts a failure through the log. The timer is tried again later; after
// too many it is parked, until an operator retries it, or a handler moves, sets or cancels it.
func (a *activation) failTimer(c *call, fired *firedTimer, now time.Time, reason string, park bool) {
	timer := proto.CloneOf(fired.timer)
	timer.Attempts++
	timer.Reason = truncate.UTF8(reason, a.rt.cfg.Limits.Text)
	most := a.rt.cfg.MaxAttempts
	if strings.HasPrefix(reason, crashed) {
		most = a.rt.cfg.MaxCrashes
	}
	retry := a.rt.cfg.Retry
	pause := retry.First
	for range timer.GetAttempts() {
		pause = min(2*pause, retry.Most)
	}
	timer.Next, timer.Term = now.Add(pause).UnixNano(), a.leadership.Term()
	parked := park || int(timer.GetAttempts()) >= most
	if parked {
		timer.Next = 0
	}
	a.replaceTimer(c, fired.name, timer, func() {
		a.rt.cfg.Metrics.Add(TimersFailed, "", 1)
		if parked {
			a.rt.cfg.Metrics.Add(TimersParked, "", 1)
			a.rt.log.Warn("a timer is parked", a.attr(), slog.String("timer", fired.name), slog.String("reason", timer.GetReason()))
		}
	})
}

// replaceTimer proposes a commit that changes one timer and nothing else; a nil timer is
// removed. committed may be nil.
func (a *activation) replaceTimer(c *call, name string, timer *recordv1.Timer, committed func()) {
	changes := &timerChanges{}
	changes.put(name, timer)
	d := &decision{state: a.current.state}
	commit := a.emptyCommit()
	if err := a.addTimers(commit, d, changes); err != nil {
		c.refuse(err)
		return
	}
	p := &proposal{commit: commit, after: snapshot{commit.GetBaseVersion() + 1, a.current.state}, timers: changes}
	p.then = []func(error){func(err error) {
		if err == nil && committed != nil {
			committed()
		}
		c.answer(nil, err)
	}}
	a.advance(p)
}
