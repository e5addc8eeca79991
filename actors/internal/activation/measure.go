package activation

import (
	"cmp"
	"errors"
	"strings"
	"time"

	"writ/actors/apps/saga"
	"writ/base/model"
	"writ/base/observe"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// This file feeds the application's metrics. A decision collects measurements, which count once it is committed.

// measurement adds one to a counter, and the time since a moment to a histogram. Either series may be nil.
type measurement struct {
	counter, histogram *observe.Series
	since              int64
}

func (a *activation) record(m measurement) {
	m.counter.Add(1)
	if m.histogram != nil {
		m.histogram.Observe(time.Duration(a.cfg.Clock().UnixNano() - m.since))
	}
}

// recordCommit counts a commit that has succeeded.
func (a *activation) recordCommit(p *proposal) {
	a.series(nodev1.Series_COMMITS, observe.Key{}).Add(1)
	a.series(nodev1.Series_COMMIT_BYTES, observe.Key{}).Add(uint64(p.size))
	a.record(p.message)
	for _, m := range p.measurements {
		a.record(m)
	}
}

func (a *activation) series(metric nodev1.Series_Metric, labels observe.Key) *observe.Series {
	labels.Metric, labels.Kind = metric, a.ref.Kind
	return a.cfg.AppMetrics.Series(labels)
}

// measureHandler notes how a handler's run has ended. A failure counts at once, because no commit follows.
func (a *activation) measureHandler(d *decision, inv invocation, err error) {
	if a.cfg.AppMetrics == nil || inv.own || inv.step != nil {
		return
	}
	labels := observe.Key{Name: a.handlerName, Part: observe.Event, Outcome: observe.Executed}
	if d.fired != nil {
		labels.Part = observe.Timer
	} else if inv.caller != nil {
		labels.Part = observe.Command
	}
	if err != nil {
		rejection, rejected := errors.AsType[*model.Rejection](err)
		if !rejected {
			a.countFailure(nodev1.Series_MESSAGES, labels, err)
			return
		}
		labels.Outcome, labels.Reason = observe.Rejected, rejection.Reason
	}
	d.message = a.messageMeasurement(labels, d.arrived)
}

func (a *activation) countFailure(metric nodev1.Series_Metric, labels observe.Key, err error) {
	if _, failed := errors.AsType[*handlerError](err); failed {
		labels.Outcome = observe.Failed
		a.series(metric, labels).Add(1)
	}
}

func (a *activation) messageMeasurement(labels observe.Key, since int64) measurement {
	m := measurement{counter: a.series(nodev1.Series_MESSAGES, labels), since: since}
	if labels.Part == observe.Command {
		m.histogram = a.series(nodev1.Series_COMMAND_TIMES, observe.Key{Name: labels.Name})
	}
	return m
}

// isAnsweredLater reports whether the decision's command gets its outcome from a reply or a saga, which then counts it.
func (d *decision) isAnsweredLater() bool {
	return d.deferred() != nil || (d.from.request != nil && d.beginsSaga())
}

// measureOutcome notes the outcome of a command that was not answered by its own handler. The reason is empty unless
// the command is rejected.
func (a *activation) measureOutcome(d *decision, messageType, command, reason string, since int64) {
	labels := observe.Key{Name: a.currentName(command), Part: messageType, Outcome: observe.Executed, Reason: reason}
	if reason != "" {
		labels.Outcome = observe.Rejected
	}
	d.measurements = append(d.measurements, a.messageMeasurement(labels, since))
}

// currentName returns the name of a command that may have been stored under an earlier one.
func (a *activation) currentName(command string) string {
	if a.def != nil && a.def.Command(command) != nil {
		return string(a.def.Command(command).Type.Descriptor().FullName())
	}
	return command
}

// measureProgress notes the steps that a decision has begun, ended or undone, and the end of the saga.
func (sg *sagas) measureProgress(d *decision, s *openSaga) {
	a := sg.a
	if a.cfg.AppMetrics == nil {
		return
	}
	count := func(metric nodev1.Series_Metric, step *recordv1.SagaStep, outcome, reason string) *measurement {
		labels := observe.Key{Name: s.Command, Part: step.GetName(), Outcome: outcome, Reason: reason}
		d.measurements = append(d.measurements, measurement{counter: a.series(metric, labels)})
		return &d.measurements[len(d.measurements)-1]
	}
	progress := s.position.Advance(s.Saga)
	if step := progress.Began; step != nil {
		if progress.Previous != nil {
			count(nodev1.Series_TRANSITIONS, progress.Previous, step.GetName(), "")
		}
		for _, kind := range saga.Destinations(step) {
			count(nodev1.Series_DESTINATIONS, step, kind, "")
		}
	}
	for _, ended := range progress.Ended {
		outcome, reason := observe.Executed, ""
		if ended.Refusal != nil {
			outcome, reason = observe.Rejected, cmp.Or(ended.Refusal.GetReason(), "REJECTED")
		} else if ended.Interrupted {
			outcome, reason = observe.Interrupted, s.Failure.GetReason()
		}
		m := count(nodev1.Series_STEPS, ended.Step, outcome, reason)
		labels := observe.Key{Name: s.Command, Part: ended.Step.GetName(), Outcome: strings.ToLower(ended.Step.GetAction().String())}
		m.histogram, m.since = a.series(nodev1.Series_STEP_TIMES, labels), ended.Step.GetAt()
	}
	for _, step := range progress.Undone {
		count(nodev1.Series_STEPS, step, observe.Undone, "")
	}
	if !saga.IsOpen(s.Saga) {
		labels := observe.Key{Name: s.Command, Outcome: strings.ToLower(s.State.String())}
		d.measurements = append(d.measurements, measurement{histogram: a.series(nodev1.Series_SAGA_TIMES, labels), since: s.Steps[0].GetAt()})
	}
}
