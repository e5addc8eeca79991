package sink

import (
	"errors"
	"fmt"
	"time"

	"writ/base/model"
)

// A call can outlast many deliveries. Its sink answers each of them in time with a transient error that reports the
// call's progress, and the emitter's relay sends the next one at once. That may be a poll.

// These are the details in which a transient error carries a [Progress]. Nodes of other versions read them.
const (
	phaseDetail     = "phase"
	elapsedDetail   = "elapsed"
	dueDetail       = "due_in"
	postponedDetail = "postponed"
)

// Phase says what a healthy call is doing.
type Phase string

// These are the phases. The zero value is none.
const (
	// Running is an attempt within its timeout.
	Running Phase = "running"
	// Queued is a call that has a place in a queue that moves.
	Queued Phase = "queued"
	// Deferred is a call that has found such a queue full, and so backs off.
	Deferred Phase = "deferred"
)

// Progress is what a sink tells the emitter's relay about a call that has not ended.
type Progress struct {
	// Phase is empty unless the call is healthy, or only lacks a worker. Elapsed is for how long it has run or waited.
	Phase   Phase
	Elapsed time.Duration
	// LacksWorker is set if the call has no worker. It keeps its place, but is not healthy.
	LacksWorker bool
	// DueIn is when the sink wants the event again, however many other lanes wait, or 0. Postponed is set if the receiver
	// has asked for that time, so that an earlier delivery is useless.
	DueIn     time.Duration
	Postponed bool
}

// ProgressOf returns the progress in the transient error of a delivery, or the zero value. A malformed duration is 0.
func ProgressOf(err error) (p Progress) {
	e, ok := errors.AsType[*model.Error](err)
	if !ok {
		return p
	}
	if phase := e.Details[phaseDetail]; phase != "" {
		p.Phase = Phase(phase)
		p.Elapsed, _ = time.ParseDuration(e.Details[elapsedDetail])
	}
	if due := e.Details[dueDetail]; due != "" {
		p.DueIn, _ = time.ParseDuration(due)
		p.Postponed = e.Details[postponedDetail] != ""
	}
	p.LacksWorker = e.Details[model.WaitsFor] == model.WaitsForWorker
	return p
}

// addTo is the inverse of [ProgressOf]. It keeps those details of err that p does not have, and returns err.
func (p Progress) addTo(err *model.Error) *model.Error {
	if p.Phase != "" {
		err = err.With(phaseDetail, string(p.Phase)).With(elapsedDetail, p.Elapsed.String())
	}
	if p.LacksWorker {
		err = err.With(model.WaitsFor, model.WaitsForWorker)
	}
	if p.DueIn > 0 {
		err = err.With(dueDetail, p.DueIn.String())
	}
	if p.Postponed {
		err = err.With(postponedDetail, "true")
	}
	return err
}

// dueIn asks for the event of a transient error again after a wait, unless err asks for it earlier.
func dueIn(err *model.Error, wait time.Duration) *model.Error {
	if earlier := ProgressOf(err).DueIn; earlier > 0 && earlier < wait {
		return err
	}
	return Progress{DueIn: max(wait, time.Millisecond)}.addTo(err)
}

// postponedBy is like dueIn, for a wait that the receiver has asked for or has caused by itself. That is no fault of the sink.
func postponedBy(err *model.Error, wait time.Duration) *model.Error {
	return Progress{Postponed: true}.addTo(dueIn(err, wait))
}

// report returns the transient error for a call in one of the phases.
func (k *sink) report(p Progress, text string) *model.Error {
	if p.Phase == Deferred || p.LacksWorker {
		p.DueIn = maxLaneSleep
	} else {
		p.DueIn, p.Postponed = firstBackoff, true
	}
	return p.addTo(model.Errorf(model.NotYet, "sink %s on node %s: %s", k.name, k.cfg.Node, text))
}

// reportQueued returns the report on a call that has waited for its turn for the given time.
func (k *sink) reportQueued(t *Turn, age time.Duration) error {
	return k.reportWait(t, Progress{Phase: Queued, Elapsed: age}, "the call is queued")
}

// reportWait returns the report on a call that waits for its turn, with the reason.
func (k *sink) reportWait(t *Turn, p Progress, text string) error {
	p.LacksWorker = t.lacksWorker()
	if p.LacksWorker {
		t.demand.CountNoWorker()
	}
	return k.report(p, text+", because "+t.whyWaiting())
}

// Progress returns the report on an attempt that has run for the given time.
func (a *Attempt) Progress(elapsed time.Duration) error {
	text := fmt.Sprintf("attempt %d is running, with a timeout of %v", a.number, a.sink.timeout())
	return a.sink.report(Progress{Phase: Running, Elapsed: a.ranBefore + elapsed}, text)
}

// Timeout returns the time after which the attempt is given up.
func (a *Attempt) Timeout() time.Duration { return a.sink.timeout() }
