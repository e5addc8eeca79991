package sink

import (
	"errors"
	"fmt"
	"time"

	"writ/base/model"
)

// A call can outlast many deliveries. Its sink answers each of them in time with a transient error that reports the
// call's progress, and the emitter's relay sends the next one at once. That may be a poll.

// These details of a transient error make it a report of progress.
const (
	phaseDetail   = "phase"
	elapsedDetail = "elapsed"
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

// Progress is a sink's report on a healthy call.
type Progress struct {
	Phase Phase
	// Elapsed is for how long the call has run or waited.
	Elapsed time.Duration
}

// ProgressOf returns the report in the transient error of a delivery, or the zero value.
func ProgressOf(err error) (p Progress) {
	if e, ok := errors.AsType[*model.Error](err); ok && e.Details[phaseDetail] != "" {
		p.Phase = Phase(e.Details[phaseDetail])
		p.Elapsed, _ = time.ParseDuration(e.Details[elapsedDetail]) // 0 if it is malformed
	}
	return p
}

// report returns the transient error that carries a call's progress.
func (k *sink) report(p Progress, text string) *model.Error {
	err := model.Errorf(model.NotYet, "sink %s on node %s: %s", k.name, k.cfg.Node, text)
	err = err.With(phaseDetail, string(p.Phase)).With(elapsedDetail, p.Elapsed.String())
	if p.Phase == Deferred {
		return dueIn(err, maxLaneSleep)
	}
	return postponedBy(err, firstBackoff)
}

// reportQueued returns the report on a call that has waited for its turn for the given time.
func (k *sink) reportQueued(t *Turn, age time.Duration) error {
	return k.reportWait(t, Progress{Queued, age}, "the call is queued")
}

// reportWait returns the report on a call that waits for its turn, with the reason.
func (k *sink) reportWait(t *Turn, p Progress, text string) error {
	err := k.report(p, text+", because "+t.whyWaiting())
	if !t.lacksWorker() {
		return err
	}
	t.demand.CountNoWorker()
	return err.With(model.WaitsFor, model.WaitsForWorker).With(dueDetail, maxLaneSleep.String()).With(postponedDetail, "")
}

// LacksWorker reports whether a report is about a call that has no worker. It keeps its place, but is not healthy.
func LacksWorker(report error) bool {
	e, ok := errors.AsType[*model.Error](report)
	return ok && e.Details[model.WaitsFor] == model.WaitsForWorker
}

// Progress returns the report on an attempt that has run for the given time.
func (a *Attempt) Progress(elapsed time.Duration) error {
	text := fmt.Sprintf("attempt %d is running, with a timeout of %v", a.number, a.sink.timeout())
	return a.sink.report(Progress{Running, a.ranBefore + elapsed}, text)
}

// Timeout returns the time after which the attempt is given up.
func (a *Attempt) Timeout() time.Duration { return a.sink.timeout() }
