package sources_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"writ/actors/entity"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/secured"
)

// suite takes one source through everything that can happen to it. Its steps build on each other.
type suite struct {
	*rig
	system
	hasPosition bool
	history     []event
	// What the source must have counted so far.
	commands, duplicates int
}

func TestConformance(t *testing.T) {
	if testing.Short() {
		t.Skip("starts three clusters")
	}
	t.Parallel()
	for name, open := range map[string]func(*rig) system{"webhook": newWebhooks, "kafka": newTopic, "postgres": newTable} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t, 3)
			s := &suite{rig: r, system: open(r), hasPosition: name != "webhook"}
			s.route("")
			for _, step := range []struct {
				name string
				run  func()
			}{
				{"duplicate record", s.duplicateRecord},
				{"lost acknowledgement", s.lostAcknowledgement},
				{"malformed record", s.malformedRecord},
				{"rejected record", s.rejectedRecord},
				{"killed leader", s.killedLeader},
				{"replaced server", s.replacedServer},
				{"removed source", s.removedSource},
			} {
				t.Log(step.name)
				step.run()
			}
			s.Audit()
		})
	}
}

func (s *suite) route(more string) {
	const each = `"kind": "account", "id": "/account", "fields": "/data", "constants": {"currency": "EUR"}`
	retention := map[bool]string{true: "1h", false: "2h"}[more == ""]
	s.define("in", fmt.Sprintf(`{%s, "idempotency_key": "/event", "problem_retention": %q,
		"routes": {%s "in": {"command": "Deposit", %s}, "out": {"command": "Withdraw", %[4]s}}}`, s.settings(), retention, strings.ReplaceAll(more, "EACH", each), each))
}

func amount(n int) string { return fmt.Sprintf(`{"amount_minor": %d}`, n) }

// deliver sends events until they are acknowledged, as their application would.
func (s *suite) deliver(lose *ackLoss, events ...event) {
	s.t.Helper()
	s.history = append(s.history, events...)
	s.await(func(context.Context) error { return s.send(lose, events...) })
}

func (s *suite) expectCounts(commands, duplicates int) {
	s.t.Helper()
	s.commands, s.duplicates = s.commands+commands, s.duplicates+duplicates
	s.awaitStatus("in", fmt.Sprintf("commands=%d duplicates=%d ", s.commands, s.duplicates))
}

func (s *suite) duplicateRecord() {
	first, second := event{"d1", "dup", "in", amount(5)}, event{"d2", "dup", "in", amount(5)}
	s.deliver(nil, first, second, first)
	s.expectCounts(2, 1)
	s.expectBalance("dup", 10)
	s.expectHealth("in", "", false)
}

func (s *suite) lostAcknowledgement() {
	loss := &ackLoss{marker: "unacknowledged"}
	s.deliver(loss, event{"unacknowledged", "ack", "in", amount(7)})
	if !loss.lost.Load() {
		s.t.Fatal("no acknowledgement was lost")
	}
	s.expectCounts(1, 1)
	s.expectBalance("ack", 7)
}

func (s *suite) malformedRecord() {
	unrouted, resent := event{"m1", "bad", "gift", amount(100)}, event{"m2", "bad", "gift", amount(10)}
	s.deliver(nil, unrouted, resent, event{"m3", "bad", "in", `{"amount_minor": 1.5}`}, event{"m4", "bad", "in", `{"amount_minor": 1, "added": null}`})
	s.awaitStatus("in", "open=3 problems=[OPEN OPEN OPEN]")
	s.expectCounts(1, 0)
	s.expectBalance("bad", 1) // they hold nothing up
	s.expectHealth("in", "", true)
	s.retry("in", "[OPEN OPEN OPEN]", 1)

	s.route(`"gift": {"command": "Deposit", EACH},`)
	s.awaitDefinition("in", 2*time.Hour)
	s.retry("in", "[EXECUTED OPEN OPEN]", 1)
	s.expectCounts(1, 0)
	s.deliver(nil, resent, unrouted)
	s.expectCounts(1, 1)
	s.awaitStatus("in", "open=1 problems=[EXECUTED EXECUTED OPEN]")
	s.retry("in", "[EXECUTED EXECUTED OPEN]", 1, 2, 3)
	s.expectBalance("bad", 111)

	_, err := s.sources.Forget(s.t.Context(), &sourcev1.ForgetRequest{Name: "in", Numbers: []uint64{1, 2, 3}})
	s.must(err)
	s.history = slices.DeleteFunc(s.history, func(e event) bool { return e.id == "m3" })
	s.expectHealth("in", "", false)
}

func (s *suite) rejectedRecord() {
	early := event{"r1", "poor", "out", amount(3)}
	s.deliver(nil, early)
	s.awaitStatus("in", "problems=[OPEN]")
	s.retry("in", "[OPEN]", 4)
	s.deliver(nil, event{"r2", "poor", "in", amount(10)}, early)
	s.expectCounts(2, 1)
	s.expectBalance("poor", 10)
	s.retry("in", "[EXECUTED]", 4)
	s.deliver(nil, early)
	s.expectCounts(0, 1)
	s.retry("in", "[EXECUTED]", 4)
	s.expectBalance("poor", 7)

	shown, err := s.Client().Show(s.t.Context(), "account", "poor")
	s.must(err)
	retries := slices.DeleteFunc(shown.GetCommands(), func(c *writv1.ShowResponse_Command) bool { return !strings.Contains(c.GetType(), "(retry ") })
	key := map[bool]string{true: "in:", false: "in/r1"}[s.hasPosition] // only a webhook has a key of its own
	if len(retries) != 1 || retries[0].GetState() != writv1.OutcomeResponse_EXECUTED || !strings.HasPrefix(retries[0].GetKey(), key) {
		s.t.Errorf("the history has the retries %v, want one that was executed", retries)
	}
}

// Each withdrawal needs the deposit before it, so that a wrong order shows as a rejection.
func (s *suite) killedLeader() {
	pairs := map[bool]int{true: 150, false: 10}[s.hasPosition]
	var events []event
	for i := range pairs {
		account := fmt.Sprint("k", i%5)
		events = append(events, event{fmt.Sprint("in", i), account, "in", amount(1001)}, event{fmt.Sprint("out", i), account, "out", amount(1000)})
	}
	leader := s.Leader(entity.To("writ.intake", "in"))
	s.deliver(nil, events[:pairs]...)
	s.await(func(ctx context.Context) error {
		if res, err := s.sources.Status(ctx, &sourcev1.StatusRequest{Name: "in"}); err != nil || res.GetIntake().GetCommands() == uint64(s.commands) {
			return fmt.Errorf("no batch was taken yet: %w", err)
		}
		return nil
	})
	s.Kill(leader)
	s.running = slices.DeleteFunc(s.running, func(name string) bool { return name == leader })
	s.connect()
	s.deliver(nil, events[pairs:]...)
	if s.hasPosition {
		s.expectCounts(2*pairs, 0)
		s.awaitRemaining("in", 0)
	}
	s.Restart(leader)
	s.running = append(s.running, leader)
	s.awaitPreferredLeaders()
	for i := range 5 {
		s.expectBalance(fmt.Sprint("k", i), int64(pairs/5))
	}
	s.awaitStatus("in", `open=0 problems=[EXECUTED] failure=""`)
}

// The new server is ahead of the position that was read, so that only its identity gives it away.
func (s *suite) replacedServer() {
	events := slices.Clone(s.history)
	for i := range 20 {
		events = slices.Insert(events, 0, event{fmt.Sprint("new", i), "new", "in", amount(1)})
	}
	s.replace(events...)
	if s.hasPosition {
		s.expectHealth("in", "stopped: ", false)
		s.change(&nodev1.ChangeDefinitionsRequest{Pause: []string{"in"}})
		s.change(&nodev1.ChangeDefinitionsRequest{Resume: []string{"in"}})
		if _, err := s.sources.Seek(s.t.Context(), &sourcev1.SeekRequest{Name: "in", To: "current", Confirmed: true}); !strings.Contains(fmt.Sprint(err), "not the one") {
			s.t.Fatalf("the old position is accepted: %v", err)
		}
		_, err := s.sources.Seek(s.t.Context(), &sourcev1.SeekRequest{Name: "in", To: "earliest"})
		s.must(err)
		s.expectHealth("in", "stopped: ", false)
		s.expectBalance("new", 0)
		_, err = s.sources.Seek(s.t.Context(), &sourcev1.SeekRequest{Name: "in", To: "earliest", Confirmed: true})
		s.must(err)
		s.expectCounts(20, len(s.history))
	}
	s.expectBalance("new", 20)
	s.expectBalance("dup", 10)
	s.expectBalance("poor", 7)

	shown, err := s.Client().Show(s.t.Context(), "account", "poor")
	s.must(err)
	retries := slices.DeleteFunc(shown.GetCommands(), func(c *writv1.ShowResponse_Command) bool { return !strings.Contains(c.GetType(), "(retry ") })
	key := map[bool]string{true: "in:", false: "in/r1"}[s.hasPosition] // only a webhook has a key of its own
	if len(retries) != 1 || retries[0].GetState() != writv1.OutcomeResponse_EXECUTED || !strings.HasPrefix(retries[0].GetKey(), key) {
		s.t.Errorf("the history has the retries %v, want one that was executed", retries)
	}
	s.expectHealth("in", "", false)
}

func (s *suite) removedSource() {
	s.deliver(nil, event{"x", "a", "unknown", `"an IBAN"`})
	s.awaitStatus("in", "open=1")
	s.change(&nodev1.ChangeDefinitionsRequest{Remove: []string{"in"}})
	res, err := s.sources.Forget(s.t.Context(), &sourcev1.ForgetRequest{Name: "in", Tenant: secured.Tenant, All: true})
	s.must(err)
	if res.GetForgotten() != 2 {
		s.t.Errorf("%d problems were forgotten, want 2", res.GetForgotten())
	}
	s.route("")
	s.awaitStatus("in", "open=0 problems=[]")
}
