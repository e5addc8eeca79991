package node

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"writ/base/problem"
	"writ/base/task"
	"writ/internal/node/localnode"
	writv1 "writ/proto/writ/v1"
)

const (
	// slowCommit is how long a command may wait for its commit before that is a problem.
	slowCommit = 5 * time.Second
	// taskPatience is how long a background task may keep failing before that is a problem.
	taskPatience = time.Minute
)

// problems collects the problems of the components that background.Watcher does not observe itself.
func (n *Node) problems(p *localnode.Parts) []*writv1.Problem {
	list := slices.Concat(n.entities.Problems(n.cfg.ID), n.sources.Problems(n.cfg.ID, n.ledState), n.jobs.Problems(), n.appProblems(), n.admin.Refusals.Problems())
	workers := n.workers.Problems()
	list = slices.Concat(list, n.withoutWaitsFor(workers, p.Runtime.Problems()), workers, n.sinks.Problems())
	// The gate fills up behind any other bottleneck, and the first report of an overloaded node counts.
	list = slices.Concat(list, n.lists.Problems(n.cfg.ID), n.server.Problems(n.cfg.ID))
	if waited := n.metrics.OldestCommit(); waited > slowCommit {
		list = append(list, problem.New(problem.CommitsSlow, &writv1.Subject{Node: n.cfg.ID}, "a command has waited %v for a majority to store it", waited.Round(time.Second)))
	}
	list = append(list, taskProblems(n.cfg.ID, n.local.Tasks.Statuses())...)
	if remarks := n.keyWatch.Remarks(); len(remarks) > 0 {
		list = append(list, problem.New(problem.KeysNeedAttention, nil, "%s", strings.Join(remarks, "; ")))
	}
	list = append(list, n.keys.Problems(n.cfg.ID)...)
	for kind, g := range n.catalog.Projections() {
		if stuck, incomplete := g.Tenants[writv1.Projection_STUCK], g.Tenants[writv1.Projection_INCOMPLETE]; stuck+incomplete > 0 {
			list = append(list, problem.New(problem.ReadModelFailing, &writv1.Subject{Kind: kind},
				`tenants for which %s is stuck: %d, incomplete: %d. See "writ projections status"`, kind, stuck, incomplete))
		}
	}
	return list
}

// taskProblems lists the background work that keeps failing, or keeps falling behind.
func taskProblems(node string, tasks map[string]task.Status) (list []*writv1.Problem) {
	var failing, behind []string
	for _, name := range slices.Sorted(maps.Keys(tasks)) {
		if tasks[name].Failing > taskPatience {
			failing = append(failing, name)
		}
		if tasks[name].FallsBehind {
			behind = append(behind, fmt.Sprintf("%s by %v", name, tasks[name].Lag.Round(time.Second)))
		}
	}
	if len(failing) > 0 {
		list = append(list, problem.New(problem.TaskFailing, &writv1.Subject{Node: node}, "background work keeps failing: %s", strings.Join(failing, ", ")))
	}
	if len(behind) > 0 {
		list = append(list, problem.New(problem.CleanupBehind, &writv1.Subject{Node: node}, "cleanup keeps falling behind: %s", strings.Join(behind, ", ")))
	}
	return list
}

// withoutWaitsFor removes the busy entities of apps whose workers are busy. Such entities only wait for them.
func (n *Node) withoutWaitsFor(workers, list []*writv1.Problem) []*writv1.Problem {
	for _, v := range n.apps.Versions() {
		if slices.ContainsFunc(workers, func(p *writv1.Problem) bool { return p.GetSubject().GetApp() == v.Name }) {
			list = slices.DeleteFunc(list, func(p *writv1.Problem) bool {
				return p.GetCode() == problem.EntityBusy && slices.Contains(v.KindNames(), p.GetSubject().GetKind())
			})
		}
	}
	return list
}

// appProblems lists the apps that this node cannot load, or for which it has no worker.
func (n *Node) appProblems() (list []*writv1.Problem) {
	for app, reason := range n.apps.Problems() {
		list = append(list, problem.New(problem.AppNotLoaded, &writv1.Subject{Node: n.cfg.ID, App: app}, "app %s: %s", app, reason))
	}
	for _, v := range n.apps.Versions() {
		app := v.Name
		lacking := slices.DeleteFunc(v.KindNames(), func(kind string) bool { return n.workers.Count(app, v.Hash, kind) > 0 })
		if n.apps.Current(app) == v.Hash && len(lacking) > 0 {
			list = append(list, problem.New(problem.AppNoWorkers, &writv1.Subject{Node: n.cfg.ID, App: app},
				`no worker of the current version of app %s is connected to this node for %s: see "writ apps list"`, app, strings.Join(lacking, ", ")))
		}
	}
	return list
}
