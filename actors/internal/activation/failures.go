package activation

import (
	"fmt"
	"runtime/debug"
	"sync"
	"time"

	"writ/actors/internal/config"
	"writ/base/model"
	"writ/base/observe"
	"writ/base/problem"
	writv1 "writ/proto/writ/v1"
)

const (
	// A kind's handlers keep failing once fewFailures span failingFor, or once there are manyFailures.
	fewFailures, manyFailures = 3, 20
	failingFor                = 3 * time.Second
	// failureGap is how long no handler of the kind must fail for that to end.
	failureGap = 30 * time.Second
)

// handlerFailures tracks the handlers that panic or produce invalid results, by kind. Its zero value is ready,
// and it is safe for concurrent use.
type handlerFailures struct {
	mu     sync.Mutex
	byKind map[string]failureRun
}

// failureRun is a series of failures without a gap.
type failureRun struct {
	first, last time.Time
	count       uint64
	// These fields describe the last failure.
	ref          model.Ref
	message, how string
}

// describePanic describes a recovered panic. Call it in the deferred function, where the stack still shows its origin.
func describePanic(ctx *model.Run, recovered any) observe.FailureCause {
	cause, inWorker := recovered.(observe.FailureCause)
	if !inWorker {
		cause = observe.FailureCause{Message: fmt.Sprint(recovered), Stack: string(debug.Stack())}
	}
	cause.Worker = ctx.Env().Worker
	return cause
}

// noteFailure records that a handler has failed. how is as in handlerError.
func (n *Node) noteFailure(ref model.Ref, code observe.FailedCode, how string, cause observe.FailureCause) {
	n.cfg.Failures.Add(ref, code, cause)
	n.cfg.Metrics.Add(config.HandlerFailures, ref.Kind, 1)
	if cause.Worker != "" {
		how += " in worker " + cause.Worker
	}
	f, now := &n.failures, time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	run := f.byKind[ref.Kind]
	if now.Sub(run.last) > failureGap {
		run = failureRun{first: now}
	}
	if f.byKind == nil {
		f.byKind = map[string]failureRun{}
	}
	f.byKind[ref.Kind] = failureRun{run.first, now, run.count + 1, ref, code.Handler, how}
}

// FailingHandlers lists the kinds whose handlers keep failing.
func (n *Node) FailingHandlers() (list []*writv1.Problem) {
	f := &n.failures
	f.mu.Lock()
	defer f.mu.Unlock()
	for kind, run := range f.byKind {
		if time.Since(run.last) > failureGap {
			delete(f.byKind, kind)
		} else if span := run.last.Sub(run.first); run.count >= manyFailures || run.count >= fewFailures && span >= failingFor {
			list = append(list, problem.New(problem.HandlersFailing, &writv1.Subject{Node: n.cfg.Node, Kind: kind},
				"handlers of kind %q have failed %d times in %v. The latest: the handler of %s for %s %s. The console and \"writ explain\" show why",
				kind, run.count, max(time.Second, span.Round(time.Second)), run.message, run.ref, run.how))
		}
	}
	return list
}
