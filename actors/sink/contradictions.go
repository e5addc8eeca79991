package sink

import (
	"log/slog"
	"slices"
	"sync"
	"time"

	"writ/base/problem"
	"writ/base/workerproto"
	writv1 "writ/proto/writ/v1"
)

const (
	// A contradiction is listed for listContradiction, and a node lists the latest maxContradictions.
	listContradiction = 24 * time.Hour
	maxContradictions = 100
	// maxWarned limits the calls of which a node remembers that it could not judge them.
	maxWarned = 4 * workerproto.MaxReportedOrphans
)

// contradiction is a function's result that disagrees with the verdict on its call.
type contradiction struct {
	name  callName
	key   string
	taken bool
	at    time.Time
}

// contradictions reports the results that disagree with a verdict, or may. It is safe for concurrent use.
type contradictions struct {
	log *slog.Logger

	mu     sync.Mutex
	listed []contradiction
	warned map[callName]string // their keys
}

func (all *contradictions) logger(name callName, key string) *slog.Logger {
	return all.log.With(slog.String("sink", name.sink), slog.String("entity", name.lane.source.String()), slog.String("key", key))
}

// add lists a contradiction, unless its call has one. The log keeps it beyond a restart.
func (all *contradictions) add(name callName, key string, taken bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if slices.ContainsFunc(all.listed, func(c contradiction) bool { return c.name == name && c.key == key }) {
		return
	}
	all.listed = append(all.listed[max(0, len(all.listed)+1-maxContradictions):], contradiction{name, key, taken, time.Now()})
	all.logger(name, key).Warn("a function's result contradicts the verdict on its call", slog.Bool("succeeded", taken))
}

// warnUnjudged logs, once, a success that cannot be compared with the outcome of its call.
func (all *contradictions) warnUnjudged(name callName, key string) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if earlier, warned := all.warned[name]; warned && earlier == key {
		return
	}
	if all.warned == nil || len(all.warned) >= maxWarned {
		all.warned = map[callName]string{}
	}
	all.warned[name] = key
	all.logger(name, key).Warn("a function has succeeded, but the outcome of its call is not known here: compare the entity with the receiver's records")
}

func (all *contradictions) problems(node string) (list []*writv1.Problem) {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.listed = slices.DeleteFunc(all.listed, func(c contradiction) bool { return time.Since(c.at) >= listContradiction })
	for _, c := range all.listed {
		verdict, reply := "has taken effect", "rejected it"
		if c.taken {
			verdict, reply = "has had no effect", "reported its success"
		}
		subject := &writv1.Subject{Node: node, Sink: c.name.sink, Tenant: c.name.lane.source.Tenant, Id: c.key}
		list = append(list, problem.New(problem.ReplyContradicts, subject,
			"the verdict on call %s from %v to %s/%s was that it %s, but its function %s at %s: compare the entity with the receiver's records",
			c.key, c.name.lane.source, c.name.sink, c.name.lane.key, verdict, reply, c.at.UTC().Format(time.RFC3339)))
	}
	return list
}
