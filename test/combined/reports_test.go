package combined

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/model"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/secured"
	v1 "writ/test/proto/writ/combined/v1"
)

// inspect runs a subcommand that changes nothing, and compares what it says with what has happened.
func (a *application) inspect(u *user) {
	w, began, ref := a.w, time.Now(), a.anyEntity(u.Rand, pick(u.Rand, tenants()...))
	defer u.wait(between(u.Rand, time.Second, 12*time.Second))
	var out output
	switch n := u.IntN(20); {
	case n < 6:
		out = a.explain(u.Rand)
	case n < 8:
		out = a.audit(pick(u.Rand, "0s", "5s"))
	case n == 8:
		out = a.export(ref.Tenant, a.kindOf(ref))
	case n == 9:
		out = w.checkStatus()
	case n == 11:
		_, out = a.listJobs()
	case n >= 16:
		w.report(a.checkProblems())
	case n == 10:
		out = w.writOf(w.release(), []string{"check"}, w.connection()...)
		if len(w.deploysSince(began)) > 1 { // it compares the binary with that of any one node
			return
		}
	default:
		out = w.writ(strings.Fields(strings.NewReplacer("KIND", ref.Kind, "ID", ref.ID).Replace(pick(u.Rand,
			"lanes list", "outbox list", "timers list", "apps list", "sinks list", "sinks settle "+sinkName, "sources list",
			"entities list --kind KIND", "entities count --kind KIND", "entities types", "entities commands --kind KIND", "explain --entity KIND/ID",
			"entities show --kind KIND --id ID", "read --kind KIND --id ID", "contract show", "cluster shards", "projections status", "tenants",
		)))...)
	}
	// These two exit with 1 after they have answered that something is stuck or degraded.
	answered := out.status == 1 && out.stdout != "" && (out.args[0] == "projections" || out.args[0] == "contract")
	if out.status != 0 && !answered && w.servesAll(began) && w.hasWorkers(ref, began) {
		w.report(violated("a connected majority answers writ "+out.args[0], "%v", out))
	}
}

// waiting returns an event or a call that a step has led to, and that has not taken effect, or nil.
func (a *application) waiting(s *handlerRun) *message {
	for _, m := range s.sent {
		ran := slices.DeleteFunc(slices.Clone(m.runs), func(s *handlerRun) bool { return s.refused })
		if m.is == timerMessage || m.writtenOff {
			continue
		} else if len(ran) == 0 {
			return m
		}
		// Any of the runs may be the one that was committed.
		if later := a.waiting(ran[0]); !slices.ContainsFunc(ran, func(s *handlerRun) bool { return a.waiting(s) == nil }) {
			return later
		}
	}
	return nil
}

// explain asks about a command that was executed. Like an operator, it prefers one whose work is not done.
func (a *application) explain(r *rand.Rand) output {
	a.mu.Lock()
	var recent, stuck []*handlerRun
	for _, q := range a.requests {
		runs := a.message(q.cause, 0).runs
		if i := slices.IndexFunc(runs, (*handlerRun).confirmed); i >= 0 && !isWebhook(runs[i].message) {
			if recent = append(recent, runs[i]); a.waiting(runs[i]) != nil {
				stuck = append(stuck, runs[i])
			}
		}
	}
	if recent = recent[max(0, len(recent)-20):]; len(stuck) > 0 && r.IntN(4) > 0 {
		recent = stuck
	}
	a.mu.Unlock()
	if len(recent) == 0 {
		return output{}
	}
	s := pick(r, recent...)
	out := a.w.writ("explain", "--tenant", s.ref.Tenant, "--entity", s.ref.Kind+"/"+s.ref.ID, "--key", s.message.cause)
	a.mu.Lock()
	defer a.mu.Unlock()
	says := func(text string) bool { return strings.Contains(out.stdout, text) }
	switch m := a.waiting(s); {
	case out.status != 0:
	case says("no command with this key was committed"), says("was rejected by its handler"), says("was cancelled"),
		says("Nothing is stored under") && time.Since(s.at) < a.kindOf(s.ref).shortestWindow(a.w, s.at)-clockTolerance:
		a.w.report(violated("explain knows an executed command", "%v: %v", s, out))
	case m != nil && says("everything that it caused has been applied") && !a.w.was(unrelatedCuts, s.at, time.Now()):
		a.w.report(violated("explain does not overlook what waits", "%v has not taken effect: %v", m, out))
	case says(" downstream.\n") && len(s.sent) == 0 && !a.kindOf(s.ref).journal:
		a.w.report(violated("explain does not invent what waits", "%v has emitted nothing: %v", s, out))
	case m != nil && says(" downstream.\n"):
		a.w.count(explainedWaiting)
	}
	return out
}

// auditReport is the part of the output of "writ audit" that the checks need.
type auditReport struct {
	Keys, Effects, Applied, Phantoms, Lost uint64
	Pending                                uint64 `json:"outbox_pending"`
	Findings                               []string
}

// audit runs an audit, which must never have a finding, and must count at least the work that is known to be done.
// Only a node that does not answer may make it incomplete.
func (a *application) audit(wait string, more ...string) output {
	var commands, events uint64
	a.mu.Lock()
	for _, s := range a.steps[1:] {
		if s.confirmed() && s.message.is == eventMessage {
			events++
		} else if s.confirmed() && s.message.sender == nil && strings.HasPrefix(s.message.cause, "c") {
			commands++
		}
	}
	a.mu.Unlock()
	began := time.Now()
	out := a.w.writ(append([]string{"audit", "--json", "--wait", wait}, more...)...)
	var report auditReport
	switch {
	case json.Unmarshal([]byte(out.stdout), &report) != nil || report.Keys == 0:
		return out
	case report.Keys != report.Effects || report.Phantoms+report.Lost > 0 || len(report.Findings) > 0:
		a.w.report(violated("an audit has no finding", "%v", out))
	case report.Applied < events || report.Keys < commands:
		a.w.report(violated("an audit counts all work", "%d commands and %d events are committed: %v", commands, events, out))
	}
	if !a.w.healthySince(began) || len(a.w.deploysSince(began.Add(-recoveryTime))) > 1 {
		out.status = 0
	}
	return out
}

// checkAudit runs one audit of a settled cluster. It must pass, and count the events that the lanes hold.
func (w *world) checkAudit(lanes []*nodev1.LaneInfo, listedAt time.Time) error {
	out := w.application.audit("30s", "--deep")
	var report auditReport
	if json.Unmarshal([]byte(out.stdout), &report) != nil || !strings.Contains(strings.ReplaceAll(out.stdout, " ", ""), `"ok":true`) {
		return violated("the audit of a settled cluster passes", "%v", out)
	}
	// An entity that expires reports the end of its journal in an event, without any handler. That is delivered at once.
	for left := w.application.expirableJournals(); report.Pending > 0 && report.Pending <= left && len(lanes) == 0; {
		left -= report.Pending
		w.pass(time.Second)
		out = w.application.audit("30s")
		w.report(json.Unmarshal([]byte(out.stdout), &report))
	}
	// The deadline of a reply can still run a handler.
	emitted := slices.ContainsFunc(w.application.steps[1:], func(s *handlerRun) bool { return !s.at.Before(listedAt) && !isOccurrence(s.message) })
	if report.Pending == 0 && len(lanes) > 0 || report.Pending > 0 && len(lanes) == 0 && !emitted {
		return violated("an audit counts the waiting events", "the lanes are %v: %v", lanes, out)
	}
	return nil
}

// expirableJournals counts the entities with a journal that have been idle for long enough to expire.
func (a *application) expirableJournals() (n uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, h := range a.entities {
		if h.kind.journal && h.latest != nil && a.w.outlived(h.kind.expireIdle, h.latest.at, time.Now()) {
			n++
		}
	}
	return n
}

// checkStatus requires that the status of a healthy cluster shows every node as alive, and that the node which
// answers is ready, unless it is getting a new replica.
func (w *world) checkStatus() output {
	began := time.Now()
	out, status := w.writ("cluster", "status", "--json"), &nodev1.StatusResponse{}
	if !w.healthySince(began) || len(w.deploysSince(began.Add(-recoveryTime))) > 1 {
		return output{}
	}
	err := protojson.Unmarshal([]byte(out.stdout), status)
	shown, running := map[string]bool{}, map[string]bool{}
	for _, m := range status.GetMembers() {
		if m.GetAlive() {
			shown[m.GetName()] = true
		}
	}
	for _, m := range w.nodes {
		running[m.name] = true
	}
	for _, changing := range w.affected(restarting, began.Add(-recoveryTime), time.Now()) {
		shown[changing], running[changing] = true, true
	}
	unopened := func(s *nodev1.ShardStatus) bool {
		return !s.GetLocal() && slices.ContainsFunc(status.GetMeta().GetShards(), func(p *nodev1.ShardPlacement) bool {
			return p.GetShard() == s.GetShard() && hasReplicaOn(p, status.GetNode())
		})
	}
	gaining := len(status.GetSplits()) > 0 || slices.ContainsFunc(status.GetShards(), unopened) || w.gainedReplica(status.GetNode(), began.Add(-recoveryTime))
	if err != nil || !status.GetReady() && !gaining || !maps.Equal(shown, running) {
		w.report(violated("the status of a healthy cluster says so", "%v", out))
	}
	return out
}

// exported is what an export has of one entity.
type exported struct {
	state   *v1.Record
	fields  map[string]json.RawMessage
	rows    map[string]*v1.Mark
	journal []*v1.Mark
}

func parseExport(text string, k *kind) (map[string]*exported, error) {
	all := map[string]*exported{}
	for text := range strings.Lines(text) {
		var line struct {
			Part, ID, Key string
			Value         json.RawMessage
		}
		err := json.Unmarshal([]byte(text), &line)
		if all[line.ID] == nil {
			all[line.ID] = &exported{state: &v1.Record{}, rows: map[string]*v1.Mark{}}
		}
		e, mark := all[line.ID], &v1.Mark{}
		switch {
		case line.Part == "state" && k.inWorker:
			err = errors.Join(err, json.Unmarshal(line.Value, &e.fields))
			err = errors.Join(err, protojson.Unmarshal(e.fields["record"], e.state))
		case line.Part == "state":
			err = errors.Join(err, protojson.Unmarshal(line.Value, e.state))
		case line.Part == "table":
			e.rows[line.Key], err = mark, errors.Join(err, protojson.Unmarshal(line.Value, mark))
		default:
			e.journal, err = append(e.journal, mark), errors.Join(err, protojson.Unmarshal(line.Value, mark))
		}
		if err != nil {
			return nil, violated("an export can be read", "%.300s: %v", text, err)
		}
	}
	return all, nil
}

// export compares an export with the witness. It checks tables and journals if their entity has not changed meanwhile.
func (a *application) export(tenant string, k *kind) output {
	a.mu.Lock()
	floors, began := map[entity.Ref]*handlerRun{}, time.Now()
	for _, ref := range a.refs {
		if ref.Tenant == tenant && ref.Kind == k.name {
			floors[ref] = a.entities[ref].latest
		}
	}
	a.mu.Unlock()
	out := a.w.writOf(a.w.release(), []string{"export", "--allow-empty", "--tenant", tenant, "--kind", k.name}, a.w.connection()...)
	all, err := parseExport(out.stdout, k)
	if out.stdout = ""; out.status != 0 || err != nil {
		a.w.report(err)
		return out
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, ref := range a.refs {
		floor, selected := floors[ref]
		e, h := all[ref.ID], a.entities[ref]
		if !selected || e == nil && floor == nil {
			continue
		} else if e == nil {
			a.w.report(a.checkEnd(floor, time.Now()))
			continue
		}
		s := a.observe(ref, e.state, floor)
		if s == floor && s != nil && !slices.ContainsFunc(h.runs, func(later *handlerRun) bool { return later.parent == s && !later.refused }) &&
			!a.w.outlived(k.expireIdle, s.at, time.Now()) {
			a.w.report(a.checkExported(s, e, began))
		}
	}
	return out
}

// checkExported compares the added fields, the table and the journal of an entity with its latest step.
func (a *application) checkExported(s *handlerRun, e *exported, began time.Time) error {
	if !maps.EqualFunc(e.rows, s.rows, func(a, b *v1.Mark) bool { return proto.Equal(a, b) }) {
		return violated("a table is what was written", "the export after %v has %d entries instead of %d, or other values", s, len(e.rows), len(s.rows))
	}
	removed, k := len(s.journal)-len(e.journal), a.kindOf(s.ref)
	if removed < 0 || !slices.EqualFunc(e.journal, s.journal[removed:], func(m *v1.Mark, s *handlerRun) bool { return m.GetStep() == s.number }) {
		if k.retainFor.of(a.w.release()) == 0 && k.retainLast.of(a.w.release()) == 0 || removed < 0 || len(e.journal) < 100 { // retention can cut between pages
			return violated("a journal is what was appended", "the export after %v has %.300v instead of %.300v", s, e.journal, s.journal)
		}
	} else if removed > 0 {
		a.w.count(journalTrimmed)
		youngest := s.journal[removed-1]
		surplus := slices.ContainsFunc(valuesSince(a.w, k.retainLast, youngest.at), func(n int) bool { return n > 0 && len(e.journal) >= n })
		if !surplus && !a.w.outlived(k.retainFor, youngest.at, time.Now()) {
			return violated("no journal entry is deleted early", "the entry of %v is gone, and %d are left", youngest, len(e.journal))
		}
	}
	for n, value := range a.keptFields(s) {
		if name, _ := field(a.w.release(), n); string(e.fields[name]) != fmt.Sprintf(`"%d"`, value) && len(a.w.deploysSince(began)) == 1 {
			return violated("an export shows every field", "%v has %s = %d, but the export has only %v", s, name, value, slices.Sorted(maps.Keys(e.fields)))
		}
	}
	return nil
}

func (a *application) checkExports() (err error) {
	for _, k := range a.all {
		err = errors.Join(err, a.export(tenants()[a.w.rounds%2], k).err())
	}
	return err
}

// checkIndexes requires that a list by an index has each entity once, under its current value.
func (a *application) checkIndexes() error {
	for _, k := range a.all {
		if !k.index {
			continue
		}
		ctx, cancel := a.w.as(tenants()[0], callTimeout)
		got := map[string]string{}
		var err error
		for e, listErr := range client.List(ctx, a.w.client, entity.Name[*v1.Record](k.name), client.ListOptions{Index: "group", AnyValue: true}) {
			got[e.ID], err = got[e.ID]+e.IndexValue, listErr
		}
		cancel()
		for i := 0; i < population && err == nil; i++ {
			err = a.checkIndexValue(entity.Ref{Tenant: tenants()[0], Kind: k.name, ID: idOf(i)}, got[idOf(i)])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkIndexValue compares a listed value with the latest read, unless a further read shows that the entity has
// changed since. A lane that was just replayed can do that.
func (a *application) checkIndexValue(ref entity.Ref, value string) error {
	present := func() *handlerRun {
		a.mu.Lock()
		defer a.mu.Unlock()
		return a.entities[ref].present
	}
	k, s, want := a.kindOf(ref), present(), ""
	if s != nil {
		want = k.indexValue(s.state, a.w.release())
	}
	if value == want || value == "" && a.w.outlived(k.expireIdle, s.at, time.Now()) {
		return nil
	}
	if _, err := a.read(ref); err != nil || present() != s {
		return err
	}
	return violated("an index equals the states", "%v has %q instead of %q", ref, value, want)
}

// dueForRemoval reports whether a lane that has been idle since a time must be gone. The shards must have had
// leaders that could remove it for one and a half windows. Changes of the contract lengthen the window, but do not
// bring back a lane that was due before them.
func (w *world) dueForRemoval(since time.Time, window time.Duration, changes periodKind) (due bool) {
	const tick = 5 * time.Second
	idle := -noticeTime
	for at := since.Add(tick); !at.After(time.Now()); at = at.Add(tick) {
		switch {
		case w.was(rolledBack, at.Add(-tick), at):
			idle, due = -noticeTime, false
		case !w.was(anyFault|paused, at.Add(-tick), at):
			idle += tick
		}
		due = due || idle >= max(window, w.longestSet(changes, at))*3/2
	}
	return due
}

// checkSinkLanes requires that a call under a key of its own leaves nothing behind. Its lane is gone after the
// window of its kind, and its ledger after the lane of the answer, which has the cluster's window.
func (a *application) checkSinkLanes() error {
	w := a.w
	a.mu.Lock()
	answers := slices.DeleteFunc(slices.Clone(a.steps[1:]), func(s *handlerRun) bool {
		m := s.message // a late batch can deliver an answer whose lane stays parked
		return m.is != callMessage || m.key != m.cause || !s.confirmed() || a.kindOf(s.ref).endingOf(w.seed, m.cause) == failsAtFirst
	})
	a.mu.Unlock()
	cluster := adminclient.NewCluster(w.credentials.Admin(secured.View, w.addresses(grpcPort)...))
	defer cluster.Close()
	admin := cluster.Admin()
	for _, s := range answers {
		m, window, changes := s.message, a.kindOf(s.ref).longestWindow(w, s.message.sender.at), periodKind(0)
		if a.kindOf(s.ref) == a.all[0] {
			changes = kindWindowChanged
		}
		// A forced recovery can take the two ends of an earlier call from different moments.
		if w.was(unrelatedCuts, m.sender.at, time.Now()) || !w.dueForRemoval(s.at, window, changes) {
			continue
		}
		w.count(sinkLaneChecked)
		sink := entity.Ref{Tenant: s.ref.Tenant, Kind: sinkName, ID: m.key}
		caller, err := admin.Inspect(w.ctx, &nodev1.InspectRequest{Entity: model.RecordRef(s.ref)})
		if err != nil {
			return err
		}
		if slices.ContainsFunc(caller.GetOutgoing(), func(l *nodev1.InspectedLane) bool { return model.RefOf(l.GetDestination()) == sink }) {
			return violated("a call to a sink leaves no lane behind", "the lane of %v still exists %v after the answer", m, time.Since(s.at))
		}
		if !w.dueForRemoval(s.at, max(window, clusterWindow), changes|clusterWindowChanged) {
			continue
		}
		w.count(ledgerChecked)
		ledger, err := admin.Inspect(w.ctx, &nodev1.InspectRequest{Entity: model.RecordRef(sink)})
		if err != nil {
			return err
		}
		if ledger.GetEntity() != nil || ledger.GetLedger() != nil || len(ledger.GetIncoming())+len(ledger.GetOutgoing()) > 0 {
			return violated("a call to a sink leaves no ledger behind", "%v was answered %v ago: %v", m, time.Since(s.at), ledger)
		}
	}
	return nil
}

// mayHaveLost reports whether a recovery, which may be nil, admits that a message may be at only one of its ends.
func (r *restoreReport) mayHaveLost(m *message) bool {
	return r != nil && m.is != timerMessage && m.sender.at.Before(r.at) &&
		(r.LanesMayBeIncomplete || slices.ContainsFunc(r.Lanes, func(l reportedLane) bool { return slices.Contains(m.lanes(), l.lane) }))
}

// checkRecovery compares the lanes in the report of a forced recovery, which may be nil, with the witness.
func (a *application) checkRecovery(r *restoreReport) {
	if r == nil {
		return
	}
	truth := map[reportedLane]bool{}
	for _, sender := range a.steps[1:] {
		for _, m := range sender.sent {
			if m.is == timerMessage || !sender.at.Before(r.at) {
				continue
			}
			least, most := a.effects(m)
			for _, l := range m.lanes() {
				truth[reportedLane{l, "source"}] = truth[reportedLane{l, "source"}] || most > 0 && !sender.confirmed()
				truth[reportedLane{l, "destination"}] = truth[reportedLane{l, "destination"}] || least == 0 && a.possible(sender)
			}
			if least > 0 && !a.possible(sender) && !m.writtenOff && !r.mayHaveLost(m) {
				a.w.report(violated("a recovery lists every loss", "%v has taken effect, but its sender is lost", m))
			}
			m.writtenOff = m.writtenOff || r.mayHaveLost(m) && (least == 0 || !sender.confirmed())
		}
	}
	for _, l := range r.Lanes {
		// The witness cannot see the sink's end of a call, or the entries for a read model.
		if lost, known := truth[l]; known && !strings.Contains(l.Source+l.Destination, sinkName) {
			a.w.count(recoveryLostEvents)
			if !lost {
				a.w.report(violated("a recovery lists only real losses", "nothing is missing in %+v", l))
			}
		}
	}
}
