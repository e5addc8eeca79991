package sink

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"writ/actors/apps/remote"
	"writ/actors/entity"
	"writ/actors/sink/callstate"
	"writ/base/format"
	"writ/base/record"
	"writ/connectors"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

var update = flag.Bool("update", false, "write the transcripts' reactions again")

// A transcript follows calls through their stages. Each block has a command, a line "----" and the reaction: what the
// lane does, the call's stage, and the form in which the ledger stores it. With -update the reactions are written again.
//
//	call [keys=D] [worker] [deadline=D] [retry-for=D] [saga]
//	                          a new sink and a new event; keys is how long the receiver remembers them
//	deliver                   the lane's next step, which may begin an attempt
//	result RESULT             the attempt ends; see results
//	late RESULT               an attempt that has timed out ends
//	crash                     the node loses what is not in the ledger
//	wait D | restore | withdraw | skip
//	give-up | settle happened|not-happened|failed
func TestTranscripts(t *testing.T) {
	t.Parallel()
	paths, err := filepath.Glob("testdata/*.transcript")
	if err != nil || len(paths) == 0 {
		t.Fatal(paths, err)
	}
	for _, path := range paths {
		t.Run(strings.TrimSuffix(filepath.Base(path), ".transcript"), func(t *testing.T) {
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			var got string
			synctest.Test(t, func(t *testing.T) { got = (&script{t: t}).run(string(text)) })
			if *update {
				err = os.WriteFile(path, []byte(got), 0o600)
			} else if got != string(text) {
				err = fmt.Errorf("the transcript is now:\n%s", got)
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
}

var results = map[string]connectors.Result{
	"taken":    {Outcome: connectors.Taken},
	"declined": {Outcome: connectors.Refused, Reason: "402", Answer: &connectors.Answer{Status: http.StatusPaymentRequired}},
	"refused":  {Outcome: connectors.Refused, Reason: "404"},
	"failed":   {Outcome: connectors.Trouble, Reason: "connection refused"},
	"not-yet":  {Outcome: connectors.Trouble, Reason: "busy", NotYet: true},
	"lost":     {Outcome: connectors.Unknown, Reason: "connection reset"},
	"timeout":  {Outcome: connectors.Unknown, Reason: record.NotReturned + "timeout"},
}

type script struct {
	t       *testing.T
	rig     *rig
	row     *recordv1.Row
	ledger  *sinkv1.Ledger
	attempt *Attempt
	late    chan connectors.Result
}

// forgetfulRunner runs functions in workers that never have an earlier leader's attempt.
type forgetfulRunner struct{}

func (forgetfulRunner) Elsewhere(string) (int, bool)            { return 0, true }
func (forgetfulRunner) Demand(*connectors.Event) *remote.Demand { return nil }

func (s *script) run(text string) string {
	var blocks []string
	for block := range strings.SplitSeq(strings.TrimSpace(text), "\n\n") {
		commands, _, _ := strings.Cut(block, "\n----")
		var reactions []string
		for line := range strings.Lines(commands) {
			if words := strings.Fields(line); words[0] != "#" {
				reactions = append(reactions, s.command(words[0], words[1:])...)
			}
		}
		blocks = append(blocks, strings.Join(slices.Concat([]string{commands, "----"}, reactions, []string{s.describe()}), "\n"))
	}
	return strings.Join(blocks, "\n\n") + "\n"
}

func (s *script) command(name string, args []string) (reactions []string) {
	switch name {
	case "call":
		s.begin(args)
	case "deliver":
		return s.commit(s.rig.set.begin(s.ledger, []*recordv1.Row{s.row}))
	case "result":
		return s.endAttempt(args[0])
	case "late":
		s.late <- results[args[0]]
		synctest.Wait()
	case "crash":
		s.attempt.Release()
		s.attempt = nil
	case "wait":
		<-time.After(s.duration(args[0]))
	case "restore":
		_ = s.rig.update(func(state *nodev1.MetaState) error {
			state.Restores = append(state.Restores, &nodev1.Restore{Epoch: 100 + state.GetVersion(), CutAt: 1})
			return nil
		})
	case "withdraw":
		s.row.Request.Withdrawal = recordv1.Request_GIVEN_UP
	case "skip":
		s.row.Event = nil
	case "give-up":
		return s.decide(&nodev1.SettleCallRequest{GiveUp: true})
	case "settle":
		verdicts := map[string]sinkv1.Call_State{"happened": sinkv1.Call_TAKEN, "not-happened": sinkv1.Call_OPEN, "failed": sinkv1.Call_REFUSED}
		return s.decide(&nodev1.SettleCallRequest{Verdict: verdicts[args[0]]})
	default:
		s.t.Fatalf("there is no command %q", name)
	}
	return nil
}

func (s *script) duration(text string) time.Duration {
	d, err := time.ParseDuration(text)
	if err != nil {
		s.t.Fatal(err)
	}
	return d
}

func (s *script) begin(options []string) {
	payer := entity.NewKind[*sinkv1.Counts]("account")
	entity.On(payer, func(*entity.Context, *sinkv1.Counts, *sinkv1.Answer) error { return nil })
	registry, err := entity.NewRegistry(payer)
	if err != nil {
		s.t.Fatal(err)
	}
	*s = script{t: s.t, rig: newRig(s.t, 1, format.Max), row: posted("alice")[0]}
	s.rig.set.cfg.Registry, s.rig.promise.OpenMark = registry, true
	for _, option := range options {
		switch name, value, _ := strings.Cut(option, "="); name {
		case "keys":
			s.rig.promise.KeyWindow = s.duration(value)
		case "retry-for":
			s.rig.promise = connectors.Promise{RetryFor: s.duration(value)}
		case "deadline":
			s.row.Deadline = time.Now().Add(s.duration(value)).UnixNano()
		case "saga":
			s.row.Request = &recordv1.Request{Saga: "s"}
		}
	}
	s.rig.define(`{"fake": {}}`)
	if slices.Contains(options, "worker") {
		s.rig.set.view().sinks["a"].runner = forgetfulRunner{}
	}
}

func (s *script) endAttempt(name string) []string {
	result, known := results[name]
	if !known || s.attempt == nil {
		s.t.Fatalf("no attempt can have the result %q", name)
	}
	if name == "timeout" {
		s.late = make(chan connectors.Result, 1)
		result.Late = s.late
	}
	s.rig.send = func(*connectors.Event) connectors.Result { return result }
	defer s.attempt.Release()
	s.attempt.Send(s.t.Context())
	return s.commit(s.attempt.End(s.ledger))
}

func (s *script) decide(req *nodev1.SettleCallRequest) []string {
	call := pendingOf(s.ledger, s.rig.state.Load(), nil, s.row)
	req.Entity, req.Event = s.row.GetDestination(), s.row
	req.EventId, req.Attempts = call.EventID, call.Attempts
	ledger, _, err := s.rig.set.Decide(s.ledger, req, s.attempt != nil)
	if err != nil {
		return []string{"error: " + strings.ReplaceAll(err.Error(), call.EventID, "ID")}
	}
	s.ledger = ledger
	return nil
}

// commit keeps a step's ledger, and says what the lane does next.
func (s *script) commit(step Step) []string {
	if step.Ledger != nil {
		if err := CheckLedger(s.ledger, step.Ledger); err != nil {
			s.t.Error(err)
		}
	}
	s.ledger, s.attempt = cmp.Or(step.Ledger, s.ledger), step.Attempt
	switch err, waits := errors.AsType[*entity.Error](step.Trouble); {
	case step.Attempt != nil && step.Attempt.takesOver:
		return []string{fmt.Sprint("the workers are asked for attempt ", step.Attempt.number)}
	case step.Attempt != nil:
		return []string{fmt.Sprint("attempt ", step.Attempt.number, " begins")}
	case waits:
		return []string{"the lane waits: " + string(err.Reason)}
	case step.Refusal != nil:
		return []string{"the lane is parked: " + step.Refusal.GetKind().String()}
	case len(step.Marks) == 0:
		return nil
	case step.Marks[0].Answer == nil:
		return []string{"the lane goes on without an answer"}
	}
	a := step.Marks[0].Answer
	return []string{"the emitter is answered:" + flags(map[string]bool{
		"taken": a.GetTaken(), "not_taken": !a.GetTaken(), "settled": a.GetSettled(), "expired": a.GetExpired(), "withdrawn": a.GetWithdrawn(),
	})}
}

// describe returns the call's stage and its stored form.
func (s *script) describe() string {
	all := slices.Concat(s.ledger.GetEnded(), s.ledger.GetPending())
	var stored *sinkv1.Call
	if len(all) > 0 {
		stored = all[len(all)-1]
	}
	call := new(callstate.Load(stored, len(s.ledger.GetPending()) == 0))
	if s.attempt != nil {
		call = s.attempt.call
	}
	if stored == nil {
		return fmt.Sprint(call.Stage(), ", not stored")
	}
	return fmt.Sprint(call.Stage(), ", stored as ", stored.GetState(), flags(map[string]bool{
		"in_doubt": stored.GetInDoubt(), "settled": stored.GetSettled(), "given_up": stored.GetGivenUp(), "repeated": stored.GetRepeated(),
		"postponed": stored.GetPostponed(), "expired": stored.GetExpired(), fmt.Sprintf("reason=%q", stored.GetReason()): stored.GetReason() != "",
	}))
}

// flags returns the names that are set, sorted and each after a space.
func flags(set map[string]bool) string {
	var names []string
	for name, isSet := range set {
		if isSet {
			names = append(names, " "+name)
		}
	}
	slices.Sort(names)
	return strings.Join(names, "")
}
