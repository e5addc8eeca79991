package combined

import (
	"context"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"time"

	"writ/actors/entity"
	"writ/actors/worker"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
	"writ/sharding/shardmap"
	v1 "writ/test/proto/writ/combined/v1"
)

// An opinion is a prompt for the sink "expert". Its function has no limits, so sagas call it directly on any node. It
// cannot be repeated, and often replies after its timeout.

const (
	expertSink    = "expert"
	opinionPrefix = promptPrefix + "-opinion"
	expertTimeout = 3 * time.Second
	// lateReplyTime is how long a healthy cluster may take to give a late reply to its saga.
	lateReplyTime = 15 * time.Second
)

func isOpinion(cause string) bool { return strings.HasPrefix(cause, opinionPrefix) }

func declareExpert() entity.Sink[*v1.Desk, *v1.Do, *v1.Mark] {
	return entity.NewSink[*v1.Do, *v1.Mark](agentKind, expertSink, fmt.Sprintf(`{"worker": {"unknown": "park", "timeout": %q}}`, expertTimeout))
}

// advise is the sink's function. It goes on when it is unwanted, so that every run has an effect.
func (g *agents) advise(_ context.Context, call worker.SinkCall, request *v1.Do) (*v1.Mark, error) {
	p, run := g.prompt(request.GetCause()), &functionRun{attempt: call.Attempt, began: time.Now()}
	g.mu.Lock()
	if len(p.runs) == 0 {
		close(p.started)
	} else {
		g.w.report(violated("a function without a key window runs at most once", "%s has attempt %d", p.cause, call.Attempt))
	}
	p.runs = append(p.runs, run)
	g.mu.Unlock()
	<-time.After(p.takes)
	g.mu.Lock()
	defer g.mu.Unlock()
	run.ended = time.Now()
	return &v1.Mark{Cause: p.cause}, nil
}

// consult asks for an opinion, and requires that the function's reply reaches the saga.
func (g *agents) consult(u *user) {
	w := g.w
	p := g.newPrompt(opinionPrefix)
	p.takes = pick(u.Rand, 0, time.Second, expertTimeout, 2*expertTimeout, 5*expertTimeout, longCall)
	w.submit(p.request, stopTime)
	select {
	case <-u.stop:
		return
	case <-time.After(longCall):
		return
	case <-p.started:
	}
	replied := time.Now().Add(p.takes)
	if !u.wait(p.takes + lateReplyTime) {
		return
	}
	desk, _, err := get(w, agentKind, p.Tenant, p.ID)
	g.mu.Lock()
	passedOn := p.overdue
	g.mu.Unlock()
	switch {
	case err != nil:
	case desk.GetApproved()[p.cause] == 0 && g.mustHaveArrived(p, replied):
		w.report(violated("a late reply ends its call", "%s has replied after %v", p.cause, p.takes))
	case desk.GetApproved()[p.cause] == 1 && passedOn && p.takes >= 2*expertTimeout:
		w.count(lateReplyTaken)
	}
}

// moveLedger gives the expert a concurrency, and begins late calls on a node that leads both their sagas and their ledgers.
// It then moves only the ledgers' shard.
func moveLedger(w *world, r *rand.Rand) {
	g := w.application.agents
	// The balancer lets one node lead two shards only if there are more shards than nodes.
	splits := len(w.shards()) <= len(w.nodes) && !w.was(splitting, time.Now(), time.Now())
	if splits || r.IntN(2) == 0 { // faults would excuse a lost reply
		w.endFaults()
		w.awaitReady(w.nodes...)
		if splits {
			w.operateAs(splitting, "cluster", "split", "--to", fmt.Sprint(len(w.nodes)+1), "--wait", "4m")
		}
		w.pass(2 * recoveryTime)
	}
	w.writ("cluster", "upgrade")
	prompts, ledger := g.drawApart(1 + r.IntN(4))
	from := ledger.GetPreferred()
	others := slices.DeleteFunc(ledger.GetReplicas(), func(replica *nodev1.ReplicaPlacement) bool { return replica.GetNode() == from })
	if len(others) == 0 {
		return
	}
	to := pick(r, others...).GetNode()
	w.describe("%d late calls begin on %s, and their ledgers' shard %d moves to %s", len(prompts), from, ledger.GetShard(), to)
	defineExpert := func(limits string) []string {
		return []string{"sinks", "set", "--yes", "-f", w.writeFile("expert.json", fmt.Sprintf(`{%q: {"tenants": ["*"]%s}}`, expertSink, limits))}
	}
	w.writ(defineExpert(`, "concurrency": 60`)...)
	began := time.Now()
	for _, p := range prompts {
		p.takes = 3 * expertTimeout
		w.operations.Go(func() { w.submit(p.request, stopTime) })
	}
	w.pass(between(r, 100*time.Millisecond, 2*expertTimeout))
	w.writ("cluster", "move", fmt.Sprint(ledger.GetShard()), "--to", to, "--wait", "10s") // the cluster may refuse it
	w.pass(3*expertTimeout + lateReplyTime)
	g.checkLateCalls(prompts, began)
	w.writ(defineExpert("")...)
}

// drawApart returns up to n opinions whose sagas are in one shard, and whose ledgers are in another with the same leader.
func (g *agents) drawApart(n int) (prompts []*prompt, ledger *nodev1.ShardPlacement) {
	meta := g.w.meta()
	placed := meta.GetShards()
	if len(placed) < 2 {
		return nil, nil
	}
	shardOf := func(kind, id string) *nodev1.ShardPlacement {
		ref := entity.Ref{Tenant: tenants()[0], Kind: kind, ID: id}
		return placed[slices.IndexFunc(placed, func(s *nodev1.ShardPlacement) bool { return shardmap.Owns(shardmap.Tree(meta), s.GetShard(), ref) })]
	}
	var saga *nodev1.ShardPlacement
	for try := 0; try < 200 && len(prompts) < n; try++ {
		cause := g.w.newCause(opinionPrefix)
		own, its := shardOf(string(agentKind), cause), shardOf(expertSink, cause)
		if own != its && own.GetPreferred() == its.GetPreferred() && (saga == nil || own == saga && its == ledger) {
			prompts, saga, ledger = append(prompts, g.promptFor(cause)), own, its
		}
	}
	return prompts, ledger
}

// checkLateCalls requires that the replies have arrived and the sink is ready, unless more than leaders has changed.
func (g *agents) checkLateCalls(prompts []*prompt, began time.Time) {
	w := g.w
	calm := func() bool {
		return g.onlyOperatedSince(began) && !w.was(restarting|clockWrong|clockHeld|splitting, began.Add(-recoveryTime), time.Now())
	}
	for _, p := range prompts {
		g.mu.Lock()
		replied := len(p.runs) > 0 && !p.runs[0].ended.IsZero() && time.Since(p.runs[0].ended) > lateReplyTime/2
		g.mu.Unlock()
		switch desk, _, err := get(w, agentKind, p.Tenant, p.ID); {
		case err != nil || !replied || !calm():
			return
		case desk.GetApproved()[p.cause] == 0:
			w.report(violated("a late reply follows its ledger", "%s has replied after %v", p.cause, p.takes))
		}
	}
	if listed := w.writ("sinks", "list"); strings.Contains(listed.stdout, expertSink+" is not ready") && calm() {
		w.report(violated("a sink is ready once its failing calls have ended", "%v", listed))
	}
	w.count(ledgerMoved)
}

// mustHaveArrived reports whether nothing can have lost or delayed a reply. A node that was lost earlier excuses nothing,
// because the worker keeps the call.
func (g *agents) mustHaveArrived(p *prompt, replied time.Time) bool {
	w := g.w
	keptWorker := !w.was(workersDown|rolledBack, p.issuedAt, time.Now()) && len(w.deploysSince(p.issuedAt.Add(-recoveryTime))) == 1
	return keptWorker && g.calmSince(replied)
}

var passedOnLine = regexp.MustCompile(`msg="a sink function was passed on".*(` + opinionPrefix + `\d+)`)

// notePassedOn records the call that a line of a node's log reports as passed on, if any.
func (g *agents) notePassedOn(line []byte) {
	found := passedOnLine.FindSubmatch(line)
	if found == nil {
		return
	}
	g.w.count(directCallPassedOn)
	p := g.prompt(string(found[1]))
	g.mu.Lock()
	defer g.mu.Unlock()
	p.overdue = true
}

// settleOpinions settles the unknown calls by the expert's books, once no reply is under way.
func (g *agents) settleOpinions(lanes []*nodev1.LaneInfo) {
	if !stuckFor(lanes, "settle "+expertSink) {
		return
	}
	if strings.Contains(g.w.writ("sinks", "settle", expertSink).stderr, "whose record is lost") {
		g.w.writ("lanes", "replay", "--destination", expertSink, "--reason", "UNKNOWN_EFFECT", "--yes")
	}
	calls, _ := list[sinkv1.Call](g.w, "sinks", "settle", expertSink) // the next repair lists them again
	for _, call := range calls {
		if verdict := g.verdict(g.prompt(call.GetSourceId())); verdict != nil {
			g.w.writ(append([]string{"sinks", "settle", expertSink, call.GetEventId()}, verdict...)...)
		}
	}
}

// verdict returns the flags that settle an opinion, or nil if it is too early for that.
func (g *agents) verdict(p *prompt) []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case len(p.runs) == 0:
		p.stoppedAt = time.Now()
		return []string{"--failed"}
	case p.runs[0].ended.IsZero() || time.Since(p.runs[0].ended) < 2*lateReplyTime:
		return nil
	}
	return []string{"--happened", "--reply", fmt.Sprintf(`{"cause": %q}`, p.cause)}
}
