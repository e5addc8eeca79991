package combined

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/check"
	"writ/test/helpers/secured"
	v1 "writ/test/proto/writ/combined/v1"
)

const (
	numberOfKinds = 3
	// population is the number of entities of each kind in the default tenant. The first few of them get most
	// messages, and the other tenant has only those.
	population, busyEntities = 14, 3
	overdrawn                = "OVERDRAWN"
)

// application is the generated kinds with their clients.
type application struct {
	witness
	all           []*kind
	refs          []entity.Ref
	processor     *processor
	agents        *agents
	notices       *notices
	scans         *scans
	app           app
	jobs          []*job
	webhookFailed bool
	busy          *machine // where a compiled handler has run last

	// The witness's mutex guards these fields.
	requests []*request
	// reads holds the balances that were read since checkedAt, from which the next check of linearizability starts.
	reads     []check.Op
	checkedAt time.Time
}

func newApplication(w *world) *application {
	a := &application{w: w, steps: []*handlerRun{nil}, roots: map[string]*message{}, entities: map[entity.Ref]*history{}}
	for number := range numberOfKinds {
		k := drawKind(w.seed, number)
		a.all = append(a.all, k)
		for i := range population + busyEntities {
			ref := entity.Ref{Tenant: tenants()[i/population], Kind: k.name, ID: idOf(i % population)}
			a.refs, a.entities[ref] = append(a.refs, ref), &history{kind: k}
		}
	}
	a.processor = newProcessor(a)
	a.agents = &agents{w: w}
	a.scans = &scans{w: w}
	a.notices = &notices{received: map[string]bool{}}
	return a
}

func tenants() []string { return []string{secured.Tenant, scheduleTenant} }

func idOf(number int) string { return fmt.Sprintf("e%02d", number) }

func (a *application) kindOf(ref entity.Ref) *kind { return a.entities[ref].kind }

// anyEntity returns a random entity of a tenant.
func (a *application) anyEntity(r *rand.Rand, tenant string) entity.Ref {
	among := busyEntities
	if tenant == tenants()[0] && r.IntN(3) == 0 {
		among = population
	}
	return entity.Ref{Tenant: tenant, Kind: pick(r, a.all...).name, ID: idOf(r.IntN(among))}
}

// partner returns one of the few entities to which an entity sends events, so that idle lanes are used again.
func (a *application) partner(from entity.Ref, r *rand.Rand) entity.Ref {
	return a.anyEntity(random(a.w.seed, from.String(), r.IntN(3)), from.Tenant)
}

func (a *application) options() (all []setting) {
	for _, k := range a.all {
		all = append(all, k.options()...)
	}
	for _, n := range fieldNumbers() {
		all = append(all, fieldOption(n))
	}
	return all
}

func (a *application) kinds(r release) []entity.Definer { return a.definitions(r, false) }

func (a *application) definitions(r release, inWorker bool) (all []entity.Definer) {
	for _, k := range a.all {
		if k.inWorker == inWorker {
			all = append(all, a.define(k, r))
		}
	}
	return all
}

func (a *application) setUp(w *world) {
	w.describe("the kinds are %v", a.all)
	a.setUpWorkers()
	a.setUpPayments()
	a.checkedAt = time.Now()
	a.forEach(func(ref entity.Ref) { a.send(a.newCommand(ref, plainPrefix, 0), callTimeout) })
}

// forEach calls f for all entities at the same time.
func (a *application) forEach(f func(entity.Ref)) {
	var all sync.WaitGroup
	for _, ref := range a.refs {
		all.Go(func() { f(ref) })
	}
	all.Wait()
}

func (a *application) clients(*world) []func(*user) {
	clients := []func(*user){a.sendNew, a.sendNew, a.retry, a.readRecent, a.inspect}
	if a.all[0].webhooks {
		clients = append(clients, a.sendWebhook)
	}
	return clients
}

// newCommand returns a request with a new cause.
func (a *application) newCommand(ref entity.Ref, prefix string, amount int64) *request {
	k, cause := a.kindOf(ref), a.w.newCause(prefix)
	do, end := &v1.Do{Cause: cause, Padding: padding(a.w.seed, cause)}, k.endingOf(a.w.seed, cause)
	if end <= acceptsLater {
		do.Amount = amount
	}
	q := newRequest(ref, cause, do)
	q.kind = k
	q.refusal = map[ending]string{findsInvalid: client.ReasonInvalid, panics: client.ReasonHandlerPanic, exceedsLimit: client.ReasonTooLarge}[end]
	if k.inWorker {
		q.command = &v1.AppDo{Do: do}
	}
	if k.inWorker && end != defersReply { // a worker refuses a deferred command with fields that its binary lacks
		newFieldValues(a.w.release(), cause).writeTo(q.command)
	}
	return q
}

func (a *application) anyCommand(r *rand.Rand, ref entity.Ref) *request {
	return a.newCommand(ref, "c", pick[int64](r, 1, 2, 5, -3, -8))
}

// send submits a request, and then leaves it to the client that retries.
func (a *application) send(q *request, timeout time.Duration) {
	if timeout > 0 {
		a.w.submit(q, timeout)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.requests = append(a.requests, q)
	reply, replied := q.reply.(*v1.Mark)
	if q.decidedAt.IsZero() && q.reason != entity.ReplyTimeout || a.w.lost(q) {
		return
	}
	s := a.step(reply.GetStep())
	if replied && (s == nil || s.ref != q.Ref || reply.GetCause() != q.cause) {
		a.w.report(violated("a reply belongs to its command", "%v has got {%.100v}", q, reply))
		return
	}
	a.confirm(s)
	if q.reason == entity.ReplyTimeout || replied && strings.HasPrefix(s.message.cause, deadlinePrefix) {
		a.w.count(deadlinePassed)
		deadline := replyDeadlineOf(a.w.seed, q.cause)
		if took := q.answeredAt.Sub(q.issuedAt); took < deadline-clockTolerance && !a.w.was(clockBelieved, q.issuedAt, q.answeredAt) {
			a.w.report(violated("a delay is never shortened", "%v has reached its deadline of %v after %v", q, deadline, took))
		}
	}
}

// sendNew sends a new command. It may give up early, or not send it at all, as if it was lost on its way.
func (a *application) sendNew(u *user) {
	q := a.anyCommand(u.Rand, a.anyEntity(u.Rand, tenants()[pick(u.Rand, 0, 0, 1)]))
	switch n := u.IntN(30); {
	case n == 0:
		a.submitByCommandLine(q)
		a.send(q, 0)
	case n < 4:
		a.sendConditionally(q)
	default:
		a.send(q, pick(u.Rand, 0, between(u.Rand, time.Millisecond, 30*time.Millisecond), time.Second, callTimeout, callTimeout, callTimeout))
	}
	u.wait(between(u.Rand, time.Second, 6*time.Second))
}

// sendConditionally sends a command on the condition that its entity still has the version that was read.
func (a *application) sendConditionally(q *request) {
	version, err := a.read(q.Ref)
	if err != nil {
		return
	}
	q.ifVersion, q.issuedAt = &version, time.Now()
	a.w.submit(q, callTimeout)
	if q.reason == client.ReasonVersionMismatch && !q.kind.deletes {
		if again, err := a.read(q.Ref); err == nil && again == version {
			a.w.report(violated("an entity has one version", "%v was refused, but reads before and after it give the version %d", q, version))
		}
	}
	a.send(q, 0)
}

// submitByCommandLine sends a request with "writ submit", whose exit status must be true.
func (a *application) submitByCommandLine(q *request) {
	const statusRejected, statusNotExecuted = 3, 5
	q.command, q.once = &v1.Do{Cause: q.cause}, true
	out := a.w.writ(slices.Concat([]string{"submit", "--tenant", q.Tenant, "--id", q.ID, "--key", q.cause, "--timeout", "20s"}, a.commandFlags(q.kind, q.cause))...)
	switch {
	case out.status == 0:
		a.w.learn(q, check.Executed, "", nil)
	case out.status >= statusRejected && out.status <= statusNotExecuted:
		a.w.learn(q, check.Refused, out.String(), nil)
	default:
		a.w.learn(q, check.Unknown, out.String(), nil)
	}
}

// commandFlags returns the flags that give a kind and its command to a subcommand.
func (a *application) commandFlags(k *kind, cause string) []string {
	name, data := "writ.combined.v1.Do", fmt.Sprintf(`{"cause": %q}`, cause)
	if k.inWorker {
		name, data = "writ.combined.v1.AppDo", `{"do": `+data+`}` // the command line parses with the linked message
	} else if k.moved.of(a.w.deploysSince(time.Now())[0].release) {
		name = "writ.combined.v1.MovedDo"
	}
	return []string{"--kind", k.name, "--command", name, "--data", data}
}

// retry sends an earlier request again, or cancels it. It prefers recent ones, and those whose window has just ended.
func (a *application) retry(u *user) {
	defer u.wait(2 * time.Second)
	a.mu.Lock()
	i := len(a.requests) - 1 - u.IntN(min(len(a.requests), pick(u.Rand, 5, 20, 20, 1000)))
	if u.IntN(3) == 0 {
		past, current := between(u.Rand, 0, 20*time.Second), a.w.release()
		distance := func(q *request) time.Duration {
			return (time.Since(q.issuedAt) - q.kind.window.of(current) - past).Abs()
		}
		i = slices.Index(a.requests, slices.MinFunc(a.requests, func(p, q *request) int { return cmp.Compare(distance(p), distance(q)) }))
	}
	q := a.requests[i]
	if q.once {
		a.mu.Unlock()
		return
	}
	a.requests = slices.Delete(a.requests, i, i+1)
	a.mu.Unlock()
	if u.IntN(5) > 0 {
		a.send(q, callTimeout)
		return
	}
	ctx, cancel := a.w.as(q.Tenant, callTimeout)
	defer cancel()
	out, err := a.w.client.Cancel(ctx, q.Kind, q.ID, q.cause, string(proto.MessageName(q.command)), client.KeyOptions{IssuedAt: q.issuedAt})
	switch {
	case err != nil:
	case out.State == client.Executed:
		a.w.learn(q, check.Executed, "", out.Outcome.Reply)
	case out.State == client.Rejected:
		a.w.learnRejection(q, out.Rejected)
	case out.State == client.Cancelled:
		a.w.count(keyCancelled)
		a.w.learn(q, check.Rejected, client.ReasonCancelled, nil)
	}
	a.send(q, 0)
}

func burst(w *world, r *rand.Rand) {
	w.application.burst(r, w.application.anyEntity(r, tenants()[0]), 40)
}

// burst sends many commands to one entity at the same time, in the background.
func (a *application) burst(r *rand.Rand, ref entity.Ref, commands int) {
	a.w.describe("%v gets a burst", ref)
	for range commands {
		q, delay := a.anyCommand(r, ref), between(r, 0, 20*time.Millisecond)
		q.inBurst = true
		a.w.operations.Go(func() {
			<-time.After(delay)
			a.send(q, callTimeout)
		})
	}
}

// recentEntity returns an entity that has handled a message lately.
func (a *application) recentEntity(r *rand.Rand) entity.Ref {
	return a.steps[len(a.steps)-1-r.IntN(min(len(a.steps)-1, 10))].ref
}

func (a *application) readRecent(u *user) {
	a.mu.Lock()
	ref := a.recentEntity(u.Rand)
	a.mu.Unlock()
	began := time.Now()
	if _, err := a.read(ref); err != nil && a.w.serves(ref, began) {
		a.w.report(violated("a connected majority answers reads", "%v", err))
	}
	u.wait(2 * time.Second)
}

// read reads an entity, shows the state to the witness, and returns the version.
func (a *application) read(ref entity.Ref) (version uint64, err error) {
	a.mu.Lock()
	floor, began := a.entities[ref].latest, time.Now()
	a.mu.Unlock()
	ctx, cancel := a.w.as(ref.Tenant, callTimeout)
	defer cancel()
	read, err := a.w.client.Read(ctx, ref.Kind, ref.ID, client.ReadOptions{})
	if err != nil {
		a.w.checkFinal("a read", err)
		return 0, fmt.Errorf("read %v: %w", ref, err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	state := recordOf(read.State)
	a.entities[ref].present = a.observe(ref, state, floor)
	a.reads = append(a.reads, a.operation(ref, check.Read, 0, began, time.Now(), check.Answer{
		Verdict: check.Executed, Balance: check.Balance{Amount: state.GetBalance()}, Version: math.MaxUint64,
	}))
	return read.Version, nil
}

func (a *application) readAll() error {
	errs := make(chan error, len(a.refs))
	a.forEach(func(ref entity.Ref) {
		_, err := a.read(ref)
		errs <- err
	})
	for range a.refs {
		if err := <-errs; err != nil {
			return err
		}
	}
	return nil
}

// followRestore continues with a new cluster, whose shards lack only what was confirmed in some periods.
func (a *application) followRestore(losses []*period) {
	a.mu.Lock()
	a.checkHistories()
	a.rewind(losses)
	a.mu.Unlock()
	a.restoreWorkers()
	a.w.must(a.w.eventually(time.Second, a.readAll))
	a.mu.Lock()
	defer a.mu.Unlock()
	a.restartHistory()
}

// wasAhead reports whether a handler of a kind has got a time that was in the future, and later than another time.
// Keys from then can make the kind's commands of the other time expire.
func (a *application) wasAhead(k *kind, of time.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.ContainsFunc(a.steps[1:], func(s *handlerRun) bool {
		return s.skew > clockTolerance && a.kindOf(s.ref) == k && s.at.Add(s.skew+k.longestWindow(a.w, s.at)).After(of)
	})
}

// repairEntity replaces a state by one that keeps only the balance and the group.
func repairEntity(w *world, r *rand.Rand) {
	a := w.application
	ref, began := a.anyEntity(r, tenants()[0]), time.Now()
	version, err := a.read(ref)
	a.mu.Lock()
	before := a.entities[ref].present
	if err != nil || before == nil {
		a.mu.Unlock()
		return
	}
	s := a.begin(ref, a.message(w.newCause("repair"), 0), before.state)
	s.state = &v1.Record{Step: s.number, Balance: before.state.GetBalance(), Group: before.state.GetGroup()}
	a.mu.Unlock()
	state := protojson.Format(s.state)
	if a.kindOf(ref).inWorker {
		state = `{"record": ` + state + `}`
	}
	w.describe("repair %v at version %d", ref, version)
	out := w.writ("entities", "repair", "--kind", ref.Kind, "--id", ref.ID, "--state", state, "--if-version", fmt.Sprint(version))
	if out.status == 0 {
		w.count(entityRepaired)
		a.mu.Lock()
		a.confirm(s)
		a.mu.Unlock()
	}
	if now, err := a.read(ref); err == nil && now == version {
		w.expect(out, began)
	}
}

func (a *application) repair(w *world, lanes []*nodev1.LaneInfo) {
	if stuckFor(lanes, deliberateFailure) {
		w.count(laneParked)
		w.writ("lanes", "replay", "--reason", deliberateFailure, "--yes")
	}
	timers, _ := list[nodev1.TimerInfo](w, "timers", "list", "--problems") // the next repair lists them again
	for problem, subcommand := range map[string]string{"parked": "retry", "ahead": "reset"} {
		if slices.ContainsFunc(timers, func(t *nodev1.TimerInfo) bool { return t.GetProblem() == problem }) {
			w.count("a timer is " + problem)
			w.writ("timers", subcommand, "--all")
		}
	}
	for _, t := range timers {
		if t.GetProblem() == "late" && strings.Contains(adminclient.TimerReason(t), "writ timers retry") {
			w.writ("timers", "retry", "--tenant", t.GetEntity().GetTenant(), "--entity", adminclient.NameOf(t.GetEntity()), "--name", t.GetName())
		}
	}
	a.repairRemoval(lanes)
	a.repairPayments(lanes)
}

// unfinished requires that each message has arrived or is in a lane that is listed, and that timers keep firing.
func (a *application) unfinished(w *world, lanes []*nodev1.LaneInfo) error {
	if err := errors.Join(a.unfinishedJobs(), a.readAll()); err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, m := range a.outstanding() {
		listed := slices.ContainsFunc(lanes, func(l *nodev1.LaneInfo) bool { return slices.Contains(m.lanes(), laneOf(l)) })
		if !listed && !w.recovery.mayHaveLost(m) {
			return violated("every "+string(m.is)+" takes effect or is listed as stuck", "%v has had %d runs", m, len(m.runs))
		}
	}
	for _, k := range a.all {
		h := a.entities[entity.Ref{Tenant: scheduleTenant, Kind: k.name, ID: idOf(0)}]
		if k.repeats && !slices.ContainsFunc(h.runs, func(s *handlerRun) bool {
			return isOccurrence(s.message) && a.possible(s) && time.Since(s.at) < 2*tickInterval
		}) {
			return violated("a repeating timer keeps firing", "the schedule of %s has not fired for %v", k.name, 2*tickInterval)
		}
	}
	return nil
}

func (a *application) check(w *world) error {
	errs := []error{a.checkJobs(), a.checkExports(), a.checkIndexes(), a.checkSinkLanes()}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.checkHistories()
	a.checkRecovery(w.recovery)
	for _, q := range a.requests {
		least, most := a.effects(a.message(q.cause, 0))
		if q.verdict == check.Executed {
			least = most
		}
		w.checkEffects(q, min(least, 1)) // checkHistories finds a second effect
	}
	return errors.Join(append(errs, a.checkLinearizable())...)
}

func (a *application) operation(ref entity.Ref, action check.Action, amount int64, from, to time.Time, answer check.Answer) check.Op {
	return check.Op{Account: ref.String(), Action: action, Amount: amount, Call: from.Sub(a.w.start), Return: to.Sub(a.w.start), Answer: answer}
}

// checkLinearizable checks the balances that commands and reads have returned since the previous check. It leaves
// out kinds whose entities can be deleted. The witness supplies the answers that no client has got.
func (a *application) checkLinearizable() error {
	ops, registers := a.reads, []string{}
	for _, ref := range a.refs {
		if !a.kindOf(ref).deletes {
			registers = append(registers, ref.String())
		}
	}
	for _, q := range a.requests {
		amount, runs := commandOf(q.command).GetAmount(), a.message(q.cause, 0).runs
		i := slices.IndexFunc(runs, (*handlerRun).confirmed)
		var answer check.Answer
		until := q.decidedAt
		switch reply := q.reply.(type) {
		case *v1.Mark:
			answer = check.Answer{Verdict: check.Executed, Balance: check.Balance{Amount: reply.GetValue()}, Version: reply.GetStep()}
		case *wrapperspb.StringValue:
			answer.Verdict = check.Rejected
			answer.Version, _ = strconv.ParseUint(reply.GetValue(), 10, 64) // if it is not a step, the operation is left out
		case nil:
			if i >= 0 {
				answer, until = check.Answer{Verdict: check.Executed, Balance: check.Balance{Amount: runs[i].state.GetBalance()}, Version: runs[i].number}, time.Now()
			}
		}
		if q.inBurst && answer.Verdict == check.Rejected { // the checker would try every subset of them
			continue
		}
		// A command cannot take effect before its handler has run.
		if s := a.step(answer.Version); amount != 0 && s != nil && !s.at.Before(a.checkedAt) {
			ops = append(ops, a.operation(q.Ref, check.Deposit, amount, s.at, until, answer))
		}
	}
	defer a.restartHistory()
	if err := check.Linearizable(ops, registers, time.Minute); err != nil {
		return violated("commands and reads are linearizable", "%v", err)
	}
	return nil
}

// restartHistory begins the next check of linearizability with the balances that were read last.
func (a *application) restartHistory() {
	a.reads, a.checkedAt = nil, time.Now()
	for _, ref := range a.refs {
		if s := a.entities[ref].present; s != nil {
			answer := check.Answer{Verdict: check.Executed, Balance: check.Balance{Amount: s.state.GetBalance()}, Version: 1}
			a.reads = append(a.reads, a.operation(ref, check.Deposit, answer.Balance.Amount, a.w.start, a.w.start, answer))
		}
	}
}
