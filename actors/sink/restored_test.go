package sink

import (
	"crypto/sha256"
	"strconv"
	"strings"
	"testing"
	"time"

	"writ/actors/sink/callstate"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// restoredSet has one sink "a" in a cluster that was restored a second ago under epoch 100.
func restoredSet(t *testing.T, connector string, cut time.Time) (*Set, *nodev1.Restore) {
	t.Helper()
	s, err := define(t, `{"a": {`+connector+`}}`)
	if err != nil {
		t.Fatal(err)
	}
	state := s.cfg.State()
	sum := sha256.Sum256([]byte(state.GetSinks()["a"].GetJson()))
	r := &nodev1.Restore{
		FormerClusterId: "first", Epoch: 100, CutAt: cut.UnixNano(), RestoredAt: time.Now().Add(-time.Second).UnixNano(), Sinks: map[string][]byte{"a": sum[:]},
	}
	state.ClusterId, state.Restores = "present", []*nodev1.Restore{r}
	return s, r
}

func rowsOf(epoch uint64, accepted time.Time) []*recordv1.Row {
	return []*recordv1.Row{{
		Source: &recordv1.Ref{Tenant: "default", Kind: "account", Id: "x"}, Destination: &recordv1.Ref{Tenant: "default", Kind: "a", Id: "x"},
		Epoch: epoch, Sequence: 1, LaneSequence: 1, AcceptedAt: accepted.UnixNano(), Parent: &recordv1.EventId{}, Event: &recordv1.Payload{Type: "writ.account.v1.Posted"},
	}}
}

func TestIDsAcrossRestores(t *testing.T) {
	t.Parallel()
	s, _ := restoredSet(t, `"webhook": {"url": "http://a.invalid"}`, time.Now())
	s.cfg.State().Restores = append(s.cfg.State().Restores, &nodev1.Restore{FormerClusterId: "second", Epoch: 200})
	for epoch, cluster := range map[uint64]string{1: "first", 100: "second", 200: "present"} {
		rows := rowsOf(epoch, time.Now())
		a := s.begin(nil, rows).Attempt
		if e := a.events[0]; e.ID != eventID(cluster, epoch, rows[0]) || e.Cluster != cluster || a.call.EventID != e.ID {
			t.Errorf("epoch %d: %+v in call %v, want the id of cluster %s", epoch, e, a.call, cluster)
		}
	}
}

func TestCallsAfterARestore(t *testing.T) {
	t.Parallel()
	const windowed, forgetful = `"http": {"url": "http://a.invalid", "key_window": "1h"}`, `"own": {}`
	for name, c := range map[string]struct {
		connector string
		epoch     uint64
		age       time.Duration // of the cut and of the row
		change    func(*nodev1.Restore)
		parks     string
	}{
		"within the window":  {windowed, 1, time.Minute, nil, ""},
		"after the window":   {windowed, 1, 2 * time.Hour, nil, "forgets its key"},
		"without a window":   {forgetful, 1, time.Minute, nil, "would not recognise"},
		"of a waiting event": {windowed, 100, time.Minute, nil, "another id"},
		"of a new command":   {forgetful, 100, 0, nil, ""},
		"another receiver":   {windowed, 1, time.Minute, func(r *nodev1.Restore) { r.Sinks = nil }, "has changed"},
		"told to repeat":     {forgetful, 1, time.Minute, func(r *nodev1.Restore) { r.RepeatCalls = true }, ""},
	} {
		s, r := restoredSet(t, c.connector, time.Now().Add(-c.age))
		if c.change != nil {
			c.change(r)
		}
		rows := rowsOf(c.epoch, time.Now().Add(-c.age))
		step := s.begin(nil, rows)
		if (step.Attempt != nil) != (c.parks == "") || !strings.Contains(step.Refusal.GetReason(), c.parks) {
			t.Fatalf("%s: %+v, want parked for %q", name, step, c.parks)
		}
		if c.parks == "" {
			continue
		}
		step = s.begin(step.Ledger, rows)
		if step.Refusal.GetKind() != nodev1.Refusal_UNKNOWN_EFFECT {
			t.Fatalf("%s, replayed without a verdict: %+v", name, step)
		}
		settled, err := settle(step.Ledger, &nodev1.SettleCallRequest{EventId: step.Ledger.GetPending()[0].GetEventId(), Verdict: sinkv1.Call_OPEN})
		step = s.begin(settled, rows)
		if err != nil || step.Attempt == nil {
			t.Errorf("%s, settled as not happened: %+v, %v", name, step, err)
		}
	}
}

// A verdict of "not happened" must not turn into "failed" when a restore parks the call again.
func TestSettledCallThatIsParkedAgain(t *testing.T) {
	t.Parallel()
	s, r := restoredSet(t, `"own": {}`, time.Now().Add(-time.Minute))
	rows := rowsOf(1, time.Now().Add(-time.Minute))
	ledger := s.begin(nil, rows).Ledger
	ledger, err := settle(ledger, &nodev1.SettleCallRequest{EventId: ledger.GetPending()[0].GetEventId(), Verdict: sinkv1.Call_OPEN})
	if err != nil {
		t.Fatal(err)
	}
	s.cfg.State().Restores = []*nodev1.Restore{r, {FormerClusterId: "second", Epoch: 200, CutAt: r.GetCutAt(), RestoredAt: r.GetRestoredAt()}}
	ledger = s.begin(ledger, rows).Ledger
	if call := ledger.GetPending()[0]; call.GetState() != sinkv1.Call_UNKNOWN || call.GetSettled() {
		t.Errorf("after another restore, the call is %v", call)
	}
	ledger.GetPending()[0].Settled = true // as version 0.4 has stored it
	if step := s.begin(ledger, rows); len(step.Marks) > 0 || step.Refusal.GetKind() != nodev1.Refusal_UNKNOWN_EFFECT {
		t.Errorf("a replay without a verdict ends the call: %+v", step)
	}
}

func TestDiscardingDeclinesNoCallThatTheOldClusterMayHaveMade(t *testing.T) {
	t.Run("waiting", func(t *testing.T) { testDiscarding(t, `"own": {}`, 1) })
	t.Run("emitted again", func(t *testing.T) { testDiscarding(t, `"webhook": {"url": "http://a.invalid"}`, 100) })
}

func testDiscarding(t *testing.T, connector string, epoch uint64) {
	s, _ := restoredSet(t, connector+`, "discard": true`, time.Now().Add(-time.Minute))
	s.cfg.State().SchemaHistory = &nodev1.SchemaHistory{Programs: map[string]*nodev1.ProgramHistory{"app": {
		Kinds: map[string]*nodev1.KindHistory{"payer": {Schema: &nodev1.KindSchema{Events: []string{"writ.sink.v1.Answer"}}}},
	}}}
	rows := append(rowsOf(epoch, time.Now().Add(-time.Minute)), rowsOf(epoch, time.Now().Add(-time.Minute))...)
	rows[0].Source.Kind, rows[1].Source.Kind, rows[1].Sequence, rows[1].LaneSequence = "payer", "payer", 2, 2
	ledger := s.begin(nil, rows).Ledger
	parked := ledger.GetPending()[0]
	if expendable(new(loadPending(parked))) || !strings.HasPrefix(parked.GetReason(), restoredReason) || strings.Contains(parked.GetReason(), "another id") != (epoch > 1) {
		t.Errorf("an operator cannot rely on the record %v", parked)
	}
	ledger, err := settle(ledger, &nodev1.SettleCallRequest{EventId: parked.GetEventId(), Verdict: sinkv1.Call_OPEN})
	if err != nil {
		t.Fatal(err)
	}
	step := s.begin(ledger, rows)
	if len(step.Marks) != 1 || step.Marks[0].Answer == nil {
		t.Fatalf("one verdict has answered %d calls", len(step.Marks))
	}
	if step = s.begin(step.Ledger, rows[1:]); step.Refusal.GetKind() != nodev1.Refusal_UNKNOWN_EFFECT {
		t.Errorf("the second call is not parked: %+v", step)
	}
}

func TestBackoffOfAWrongClockIsIgnored(t *testing.T) {
	t.Parallel()
	s, _ := restoredSet(t, `"own": {}`, time.Now().Add(-time.Hour))
	rows := rowsOf(100, time.Now())
	for ahead, attempts := range map[time.Duration]bool{time.Second: false, 10 * time.Minute: true} {
		sent := s.begin(nil, rows).Attempt.call
		sent.Move(callstate.Fail)
		call := sent.Store()
		call.LastAt, call.NotBefore = time.Now().Add(ahead).UnixNano(), time.Now().Add(ahead+time.Minute).UnixNano()
		call.RequestSha256 = nil
		if step := s.begin(&sinkv1.Ledger{Pending: []*sinkv1.Call{call}}, rows); (step.Attempt != nil) != attempts {
			t.Errorf("after an attempt that lies %v ahead: %+v", ahead, step)
		}
	}
}

func TestEveryCallThatARestoreParksCanBeSettled(t *testing.T) {
	t.Parallel()
	s, _ := restoredSet(t, `"own": {}`, time.Now())
	var ledger *sinkv1.Ledger
	for i := range maxPending {
		ledger = s.begin(ledger, posted(strconv.Itoa(i))).Ledger
	}
	last := posted("one more")
	if step := s.begin(ledger, last); step.Trouble == nil || step.Refusal != nil || step.Attempt != nil {
		t.Fatalf("a call without room does not wait: %v", step.Refusal)
	}
	ledger, err := settle(ledger, &nodev1.SettleCallRequest{EventId: ledger.GetPending()[0].GetEventId(), Verdict: sinkv1.Call_TAKEN})
	if err != nil {
		t.Fatal(err)
	}
	step := s.begin(s.begin(ledger, posted("0")).Ledger, last)
	if pendingOf(step.Ledger, s.cfg.State(), nil, last[0]).Stage() != callstate.Unknown {
		t.Errorf("with room it is not kept as unknown: %v, %v", step.Refusal, step.Trouble)
	}
}

// Receivers remember keys across upgrades of Writ.
func TestIdempotencyKeyNeverChanges(t *testing.T) {
	t.Parallel()
	first := &nodev1.MetaState{ClusterId: "first"}
	third := &nodev1.MetaState{ClusterId: "third", Restores: []*nodev1.Restore{{FormerClusterId: "first", Epoch: 2}, {FormerClusterId: "second", Epoch: 3}}}
	for named, want := range map[string]string{
		"":                       "b17ea0a6-10cd-8032-84fb-323d0a23a026",
		"charge/42":              "charge/42",
		"a@b\n":                  "a%40b%0A",
		strings.Repeat("é", 100): "98b60964-4afc-8e59-b1ae-02d49bdcf2a8",
	} {
		row := posted("alice")[0]
		row.Cause, row.Key = []byte("0123456789abcdef"), named
		if a, b := idempotencyKey(first, row), idempotencyKey(third, row); a != want || b != want {
			t.Errorf("%q: %s, and after two restores %s", named, a, b)
		}
		if other := idempotencyKey(&nodev1.MetaState{ClusterId: "unrelated"}, row); named == "" && other == want {
			t.Error("a cluster that begins afresh uses the same keys")
		}
	}
}

func TestRepeatedCausesAfterARestore(t *testing.T) {
	t.Parallel()
	const windowed = `"http": {"url": "http://a.invalid", "key_window": "1h"}`
	for name, c := range map[string]struct {
		connector string
		age       time.Duration // of the cut and of the cause
		stable    bool
		parks     string
	}{
		"within the window":     {windowed, time.Minute, true, ""},
		"after the window":      {windowed, 2 * time.Hour, true, "forgets its key"},
		"from an older format":  {windowed, time.Minute, false, "another id"},
		"a receiver of its ids": {`"own": {}`, time.Minute, true, "another id"},
	} {
		s, r := restoredSet(t, c.connector, time.Now().Add(-c.age))
		r.StableKeys = c.stable
		rows := rowsOf(100, time.Now())
		rows[0].Parent, rows[0].Cause, rows[0].CausedAt = nil, []byte("timer"), r.GetCutAt()
		step := s.begin(nil, rows)
		if (step.Attempt != nil) != (c.parks == "") || !strings.Contains(step.Refusal.GetReason(), c.parks) || !step.Ledger.GetPending()[0].GetInDoubt() {
			t.Errorf("%s: %+v, want parked for %q", name, step, c.parks)
		}
	}
}

// It may be the retry of a command that the old cluster executed right after the cut.
func TestCommandDuringThePause(t *testing.T) {
	t.Parallel()
	s, r := restoredSet(t, `"http": {"url": "http://a.invalid", "key_window": "1h"}`, time.Now().Add(-2*time.Hour))
	rows := rowsOf(100, time.Now())
	rows[0].Parent, rows[0].Cause = nil, []byte("command")
	r.StableKeys, r.ResumedAt = true, time.Now().UnixNano()
	if step := s.begin(nil, rows); !strings.Contains(step.Refusal.GetReason(), "forgets its key") {
		t.Errorf("%+v", step)
	}
}

// An event has its command's acceptance time, which a client's fast clock can put hours after the call.
func TestWaitingEventIsAsOldAsTheBackup(t *testing.T) {
	t.Parallel()
	s, _ := restoredSet(t, `"http": {"url": "http://a.invalid", "key_window": "1h"}`, time.Now().Add(-2*time.Hour))
	rows := rowsOf(1, time.Now().Add(-time.Minute))
	if step := s.begin(nil, rows); !strings.Contains(step.Refusal.GetReason(), "forgets its key") {
		t.Errorf("%+v", step)
	}
}

// The lost majority may have given the row's sequence to another event.
func TestSalvagedRowsParkWithEveryConnector(t *testing.T) {
	t.Parallel()
	for _, connector := range []string{`"webhook": {"url": "http://a.invalid"}`, `"http": {"url": "http://a.invalid", "key_window": "1h"}`} {
		for how, epoch := range map[recordv1.Row_Salvaged]uint64{recordv1.Row_ITSELF: 1, recordv1.Row_ANCESTOR: 100} {
			s, r := restoredSet(t, connector, time.Now())
			r.CutAt = 0
			committed, rows := rowsOf(100, time.Now()), rowsOf(epoch, time.Now())
			rows[0].Salvaged = how
			if a := s.begin(nil, append(committed, rows...)).Attempt; len(a.rows) != 1 {
				t.Errorf("%s, %v: it is sent with the row before it", connector, how)
			}
			step := s.begin(s.begin(nil, rows).Ledger, rows)
			if step.Refusal.GetKind() != nodev1.Refusal_UNKNOWN_EFFECT {
				t.Fatalf("%s, %v: %+v", connector, how, step)
			}
			settled, err := settle(step.Ledger, &nodev1.SettleCallRequest{EventId: step.Ledger.GetPending()[0].GetEventId(), Verdict: sinkv1.Call_OPEN})
			step = s.begin(settled, rows)
			if err != nil || step.Attempt == nil {
				t.Fatalf("%s, %v, settled as not happened: %+v, %v", connector, how, step, err)
			}
			if e := step.Attempt.events[0]; e.ID != eventID("present", 100, rows[0]) || e.Cluster != "present" || e.Epoch != 100 {
				t.Errorf("%s, %v: it is sent as an event of the old cluster: %+v", connector, how, e)
			}
		}
	}
}

// The record of a direct attempt has the id that its event had before the recovery.
func TestSalvagedDirectAttemptCanBeSettled(t *testing.T) {
	t.Parallel()
	s, r := restoredSet(t, `"webhook": {"url": "http://a.invalid"}`, time.Now())
	r.CutAt = 0
	rows := rowsOf(1, time.Now())
	first := newCall(s.cfg.State(), nil, rows[0]).Store()
	first.State, first.InDoubt = sinkv1.Call_OPEN, true
	rows[0].Direct, rows[0].Salvaged = &recordv1.DirectAttempt{Call: first}, recordv1.Row_ITSELF
	parked := s.begin(nil, rows).Ledger
	settled, err := settle(parked, &nodev1.SettleCallRequest{EventId: parked.GetPending()[0].GetEventId(), Verdict: sinkv1.Call_TAKEN})
	if step := s.begin(settled, rows); err != nil || len(step.Marks) != 1 {
		t.Errorf("after the verdict: %+v, %v", step, err)
	}
}

func TestReplayAfterTheRetryPeriodOfADirectAttemptBeginsANewCall(t *testing.T) {
	t.Parallel()
	s, err := define(t, `{"a": {"webhook": {"url": "http://a.invalid"}}}`)
	if err != nil {
		t.Fatal(err)
	}
	rows := rowsOf(1, time.Now())
	first := newCall(s.cfg.State(), nil, rows[0]).Store()
	first.State, first.Attempts = sinkv1.Call_OPEN, 1
	first.FirstAt, first.LastAt = time.Now().AddDate(0, -1, 0).UnixNano(), time.Now().UnixNano()
	rows[0].Direct = &recordv1.DirectAttempt{Call: first}
	parked := s.begin(nil, rows)
	if step := s.begin(parked.Ledger, rows); parked.Refusal == nil || step.Attempt == nil || step.Attempt.call.Attempts != 1 {
		t.Errorf("the step is %+v, and after a replay %+v", parked, step)
	}
}

// The old cluster may have made the call, so it must not expire, although this one has never sent it.
func TestSinkThatGivesUpEndsARestoredCallAsUnknown(t *testing.T) {
	t.Parallel()
	cut := time.Now().Add(-time.Minute)
	s, _ := restoredSet(t, `"own": {}`, cut)
	k := s.view().sinks["a"]
	k.promise.ReceiverByID, k.promise.GiveUpAfter = true, time.Hour
	var inDoubt []bool
	s.cfg.CountGivenUp = func(_ string, doubt bool) { inDoubt = append(inDoubt, doubt) }
	step := s.begin(nil, rowsOf(1, cut.Add(-time.Second)))
	if len(step.Marks) != 1 || step.Attempt != nil || step.Refusal != nil || len(inDoubt) != 1 || !inDoubt[0] {
		t.Errorf("the step is %+v, and the calls that were given up are in doubt: %v", step, inDoubt)
	}
}
