package remote

import (
	"time"

	"writ/base/problem"
	writv1 "writ/proto/writ/v1"
)

const (
	// An app's workers are listed as a problem once tasks have been refused, or have waited for longWait, for
	// busyFor. That ends when neither has happened for busyGap.
	longWait = time.Second
	busyFor  = 3 * time.Second
	busyGap  = 5 * time.Second
)

// busyRun is a period in which an app's workers do not keep up.
type busyRun struct {
	first, last time.Time
	refused     uint64
	kind        string // of the last task that was refused or delayed
}

// noteBusy records that a task was refused or has waited long. The caller holds the pool's mutex.
func (p *Pool) noteBusy(now time.Time, t *task) *busyRun {
	run := p.busy[t.kind.App]
	if run == nil || now.Sub(run.last) > busyGap {
		run = &busyRun{first: now}
		p.busy[t.kind.App] = run
	}
	run.last, run.kind = now, t.kind.Name
	return run
}

// Problems lists the apps whose workers do not keep up with this node's messages, and the limit of workers.
func (p *Pool) Problems() (list []*writv1.Problem) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for app, run := range p.busy {
		if time.Since(run.last) > busyGap {
			delete(p.busy, app)
		} else if span := run.last.Sub(run.first); span >= busyFor {
			var workers, clients, background int
			for _, c := range p.conns {
				if c.App == app {
					workers, clients, background = workers+1, clients+c.clients.tasks.Len(), background+c.background.tasks.Len()
				}
			}
			list = append(list, problem.New(problem.WorkersBusy, &writv1.Subject{Node: p.cfg.Node, App: app},
				"the workers of app %s (%d connected) have been behind for %v, most recently with kind %q. Messages told to retry: %d. Waiting: %d from clients and %d from events, timers or jobs. Start more workers",
				app, workers, span.Round(time.Second), run.kind, run.refused, clients, background))
		}
	}
	return append(list, p.limitProblems()...)
}
