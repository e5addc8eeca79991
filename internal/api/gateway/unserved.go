package gateway

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"writ/base/model"
	"writ/base/problem"
	writv1 "writ/proto/writ/v1"
)

const (
	// unservedFor is how long calls must have failed to count as a problem. An election takes less.
	unservedFor = 3 * time.Second
	// unservedGap is how long no call must fail for the problem to end.
	unservedGap = 10 * time.Second
	// longCall is the duration from which a call that ends without an answer is not put down to an impatient caller.
	longCall = time.Second
)

// unserved tracks the valid calls that got no outcome, by kind. Whatever the cause, such calls then appear in
// the list of problems. It is safe for concurrent use.
type unserved struct {
	registry *model.Registry
	mu       sync.Mutex
	byKind   map[string]*unservedRun
	pending  atomic.Uint64 // the calls that have ended while their reply was pending
}

// unservedRun is a series of failed calls without a gap.
type unservedRun struct {
	first, last time.Time
	calls       uint64
	unanswered  uint64       // the calls that timed out, or whose outcome is unknown
	refusal     *model.Error // the error of the last other call, or nil
}

// noteCommand is like note, but leaves out a normal wait for a deferred reply.
func (u *unserved) noteCommand(ctx context.Context, kind, command string, began time.Time, err error) {
	if err == nil {
		return
	}
	e, typed := errors.AsType[*model.Error](err)
	switch {
	case typed && e.Reason == model.OutcomeUnknown && e.Details[model.PendingUntil] != "" && e.Details["limit"] == "":
		u.pending.Add(1)
	case errors.Is(ctx.Err(), context.Canceled) && u.isSaga(kind, command):
		// A caller that hangs up does not learn that the reply is pending, and a saga may well outlast its patience.
	default:
		u.note(kind, began, err)
	}
}

func (u *unserved) isSaga(kind, command string) bool {
	def := u.registry.Kind(kind)
	return def != nil && def.Command(command) != nil && def.Command(command).Saga != nil
}

// EndedWhilePending counts the calls that have ended without an outcome because their reply was still pending.
func (s *EntityService) EndedWhilePending() uint64 { return s.unserved.pending.Load() }

// note records the result of a call that began at the given time.
func (u *unserved) note(kind string, began time.Time, err error) {
	if err == nil || !clusterAtFault(err, time.Since(began)) {
		return
	}
	if u.registry.Kind(kind) == nil { // callers can name any number of kinds
		kind = ""
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	run := u.byKind[kind]
	if run == nil || time.Since(run.last) > unservedGap {
		run = &unservedRun{first: began}
		u.byKind[kind] = run
	}
	run.last, run.calls = time.Now(), run.calls+1
	if e, ok := errors.AsType[*model.Error](err); ok && e.Reason != model.OutcomeUnknown {
		run.refusal = e
	} else {
		run.unanswered++
	}
}

// causes says why the calls have failed. A timeout knows nothing of its cause, so its error is not quoted.
func (r *unservedRun) causes() (text string) {
	if r.unanswered > 0 {
		text = fmt.Sprintf(" Of these, %d got no answer in time: look for a busy entity, app or node among the other problems.", r.unanswered)
	}
	if r.refusal != nil {
		text += " The latest refusal: " + r.refusal.Error()
	}
	return text
}

// clusterAtFault reports whether a call failed for a reason other than its content, its handler's decision or
// an impatient caller.
func clusterAtFault(err error, took time.Duration) bool {
	e, typed := errors.AsType[*model.Error](err)
	switch {
	case !typed:
		return took >= longCall && (errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled))
	case strings.HasSuffix(e.Details["limit"], ".Delay"): // whatever is overloaded lists itself
		return false
	case e.Reason == model.NotYet:
		return e.Details["waits_for"] == model.WaitsForWorker
	case e.Reason == model.OutcomeUnknown:
		return took >= longCall
	}
	return e.Reason == model.Overloaded || e.Reason == model.NotExecuted
}

// Problems lists the kinds for which this node has kept failing to serve valid commands or reads.
func (s *EntityService) Problems(node string) (list []*writv1.Problem) {
	u := &s.unserved
	u.mu.Lock()
	defer u.mu.Unlock()
	for kind, run := range u.byKind {
		if time.Since(run.last) > unservedGap {
			delete(u.byKind, kind)
		} else if span := run.last.Sub(run.first); span >= unservedFor {
			list = append(list, problem.New(problem.CommandsRefused, &writv1.Subject{Node: node, Kind: kind},
				"calls to kind %q have failed for %v, %d in all.%s", kind, span.Round(time.Second), run.calls, run.causes()))
		}
	}
	return list
}
