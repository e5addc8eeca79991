package combined

import (
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"writ/base/problem"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// noticeTime is how long the list of problems may take to follow a change.
const noticeTime = 30 * time.Second

// sinkRecoveryTime is how long a node may list a sink as failing after its failing calls have ended.
const sinkRecoveryTime = 10 * time.Second

// callFailureTTL is how long it may do so after its last attempt at a call that has not ended.
const callFailureTTL = 6*time.Minute + noticeTime

// handlerFailureTTL is how long a node may list a kind's handlers as failing after their last failure.
const handlerFailureTTL = 30*time.Second + noticeTime

// problems returns the cluster's list of problems.
func (w *world) problems() ([]*writv1.Problem, error) {
	out, status := w.writ("cluster", "status", "--json"), &nodev1.StatusResponse{}
	if protojson.Unmarshal([]byte(out.stdout), status) != nil { // the exit status depends on the problems
		return nil, violated("a connected majority answers writ cluster", "%v", out)
	}
	return status.GetProblems(), nil
}

// lateEvent returns an event or a call that has waited for noticeTime, or nil.
func (a *application) lateEvent() *message {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range a.steps[1:] {
		for _, m := range s.sent {
			ran := slices.ContainsFunc(m.runs, func(s *handlerRun) bool { return !s.refused })
			// A call passes through two lanes, and only the wait in each of them counts.
			if s.confirmed() && m.is != timerMessage && !ran && time.Since(s.at) > time.Duration(len(m.lanes()))*noticeTime && !a.w.was(unrelatedCuts, s.at, time.Now()) {
				return m
			}
		}
	}
	return nil
}

// checkProblems requires that the list of problems has what is down or late, and no fault that does not exist.
func (a *application) checkProblems() error {
	w, began, late := a.w, time.Now(), a.lateEvent()
	list, err := w.problems()
	since := began.Add(-noticeTime)
	if !w.majorityConnected(since, time.Now()) {
		return nil
	} else if err != nil {
		return err
	}
	for _, m := range w.nodes {
		if m.process == nil && m.downSince.Before(since) && !slices.ContainsFunc(list, func(p *writv1.Problem) bool { return p.GetSubject().GetNode() == m.name }) {
			return violated("a node that is down is a problem", "%s is not in %v", m.name, list)
		}
	}
	calm := !w.was(anyFault|restarting, since, time.Now())
	switch {
	case problem.Has(list, problem.AuditFinding):
		return violated("an audit has no finding", "%v", list)
	case calm && problem.Has(list, problem.NodeDown, problem.MetaUnavailable, problem.NodesDisconnected, problem.ClockWrong, problem.ReplicaFailed, problem.CommitsSlow):
		return violated("a fault that has ended is no problem", "%v", list)
	case a.app.stop == nil && a.app.downSince.Before(since) && !problem.Has(list, problem.AppNoWorkers):
		return violated("refused work is a problem", "the app has no workers, and the problems are %v", list)
	case late == nil || late != a.lateEvent() || late.is == callMessage && a.processor.wasSlow():
	case len(list) == 0, calm && !problem.Has(list, problem.EventsDelayed, problem.LanesParked, problem.LanesPaused, problem.CallsUnknown,
		problem.DestinationPaused, problem.RestorePaused, problem.SinkPaused):
		return violated("late work is a problem", "%v waits, and the problems are %v", late, list)
	default:
		w.count(lateWorkListed)
	}
	return nil
}

// checkNoProblems requires that a settled cluster lists only what the test has caused and not repaired.
func (w *world) checkNoProblems(lanes []*nodev1.LaneInfo) error {
	caused := []string{problem.ZonesAtRisk, problem.ReadModelFailing, problem.SourceRecords} // totals checks the read model
	if len(lanes) > 0 {
		caused = append(caused, problem.LanesParked, problem.EventsDelayed)
	}
	if w.application.webhookFailed { // the warning lasts for an hour
		caused = append(caused, problem.WebhooksRefused)
	}
	if w.application.processor.wasDown() {
		caused = append(caused, problem.SinkFailing)
	}
	if len(w.application.notices.sent) > 0 { // a receiver stays listed for minutes after its last failure
		caused = append(caused, problem.ReceiversFailing)
	}
	if w.was(clusterWindowChanged|kindWindowChanged, w.start, time.Now()) { // the nodes keep their flags
		caused = append(caused, problem.ContractDiffers)
	}
	for began := time.Now(); ; w.pass(5 * time.Second) {
		list, err := w.problems()
		list = slices.DeleteFunc(list, func(p *writv1.Problem) bool {
			return slices.Contains(caused, p.GetCode()) || p.GetCode() == problem.HandlersFailing && w.hasFoldBug(p.GetSubject().GetKind())
		})
		outlasts := func(p *writv1.Problem) bool { return time.Since(began) > w.timeToClear(p, lanes) }
		switch {
		case len(list) == 0:
			return err
		case slices.ContainsFunc(list, outlasts) && !w.was(anyFault, time.Now().Add(-noticeTime), time.Now()):
			return violated("a settled cluster has no problems", "%v", list)
		}
	}
}

// timeToClear returns how long a problem may stay listed after its cause has ended.
func (w *world) timeToClear(p *writv1.Problem, lanes []*nodev1.LaneInfo) time.Duration {
	hasCall := func(l *nodev1.LaneInfo) bool { return l.GetDestination().GetKind() == p.GetSubject().GetSink() }
	switch {
	case p.GetCode() == problem.SinkFailing && slices.ContainsFunc(lanes, hasCall):
		return callFailureTTL
	case p.GetCode() == problem.SinkFailing:
		return sinkRecoveryTime
	case p.GetCode() == problem.HandlersFailing:
		return handlerFailureTTL
	case p.GetCode() == problem.HistoryForked:
		return time.Minute + noticeTime
	}
	return noticeTime
}
