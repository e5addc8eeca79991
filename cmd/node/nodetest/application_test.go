package nodetest_test

import (
	"context"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/cmd/node/cli"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/connectors"
	"writ/test/helpers/sagashop"
	"writ/test/helpers/virtual"
	v1 "writ/test/proto/writ/testing/v1"
)

// slowVendor takes five seconds for a call. The order's id can make it decline the charge, ask for it again in
// three minutes, or take 25 seconds.
type slowVendor struct{ postponed sync.Map }

func (*slowVendor) Promise() connectors.Promise { return connectors.Promise{KeyWindow: 24 * time.Hour} }
func (*slowVendor) Check(context.Context) error { return nil }
func (*slowVendor) Close()                      {}

func (v *slowVendor) Send(_ context.Context, events []connectors.Event) []connectors.Result {
	key := events[0].IdempotencyKey
	<-time.After(5 * time.Second)
	switch _, again := v.postponed.LoadOrStore(key, true); {
	case strings.HasPrefix(key, "charge/declined"):
		return []connectors.Result{{Outcome: connectors.Refused, Reason: "declined", Answer: &connectors.Answer{Status: 402}}}
	case strings.HasPrefix(key, "charge/postponed") && !again:
		return []connectors.Result{{Outcome: connectors.Trouble, Reason: "pending", NotYet: true, LaneOnly: true, RetryAfter: 3 * time.Minute}}
	case strings.HasPrefix(key, "charge/slow"):
		<-time.After(20 * time.Second)
	}
	return []connectors.Result{{Outcome: connectors.Taken, Answer: &connectors.Answer{Status: 200, Body: []byte("{}")}}}
}

// patientShop runs orders whose callers wait for the end of their sagas.
type patientShop struct {
	*nodetest.Cluster
	t       *testing.T
	callers sync.WaitGroup
}

func startPatientShop(t *testing.T) *patientShop {
	t.Helper()
	vendor := &slowVendor{}
	c := nodetest.Start(t, 1, sagashop.Kinds, func(cfg *node.Config) {
		cfg.Web.API = "on"
		cfg.Connectors = map[string]connectors.Open{"slow": func([]byte, connectors.Secrets) (connectors.Connector, error) { return vendor, nil }}
	})
	c.DefineSinks(`{"vendor": {"slow": {}}}`)
	return &patientShop{Cluster: c, t: t}
}

// order places an order, and approves it after a delay.
func (s *patientShop) order(id string, approval time.Duration) {
	const orders entity.Name[*v1.Act] = "order"
	ctx, cancel := context.WithTimeout(s.t.Context(), 10*time.Minute)
	s.t.Cleanup(cancel)
	declined := strings.HasPrefix(id, "declined")
	s.callers.Go(func() {
		_, _, err := client.Call(ctx, s.Client(), entity.NewCommand[*v1.Act, *v1.Act](orders), id, "place", &v1.Act{ToId: "tea", What: "patient"})
		if declined != (err != nil) {
			s.t.Errorf("order %s: %v", id, err)
		}
	})
	if declined {
		return
	}
	s.callers.Go(func() {
		<-time.After(approval)
		if _, _, err := client.Call(ctx, s.Client(), entity.NewCommand[*v1.Touch, *v1.Act](orders), id, "approve", &v1.Touch{}); err != nil {
			s.t.Errorf("approve %s: %v", id, err)
		}
	})
}

func (s *patientShop) status() string {
	var out strings.Builder
	cli.Run(s.t.Context(), []string{"cluster", "status", "--json", "--addr", s.Addresses("n1").GRPC}, &out, &out)
	return out.String()
}

func (s *patientShop) scrape() string {
	s.t.Helper()
	text, err := fetch(s.t.Context(), http.DefaultClient, "GET", "http://"+s.Addresses("n1").HTTP+"/metrics", "", "")
	if err != nil {
		s.t.Fatal(err)
	}
	return text
}

// sumOf adds up the samples whose names and labels match a pattern.
func sumOf(metrics, pattern string) (sum float64) {
	for _, match := range regexp.MustCompile(`(?m)^`+pattern+`\S* (\S+)$`).FindAllStringSubmatch(metrics, -1) {
		value, _ := strconv.ParseFloat(match[1], 64)
		sum += value
	}
	return sum
}

func TestNormalWaitsAreMeasuredAndRaiseNoAlarm(t *testing.T) { virtual.Test(t, testNormalWaits) }

func testNormalWaits(t *testing.T) {
	s := startPatientShop(t)
	for i, id := range []string{"a", "b", "c", "postponed", "declined"} {
		s.order(id, 150*time.Second+time.Duration(i)*time.Second)
	}
	// This caller hangs up every four seconds, and tries again.
	s.callers.Go(func() {
		for range 10 {
			ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
			_, _ = fetch(ctx, http.DefaultClient, "POST", "http://"+s.Addresses("n1").HTTP+"/v1/order/impatient/Act", "place", `{"to_id": "tea", "what": "patient"}`)
			cancel()
		}
	})
	for began := time.Now(); time.Since(began) < 210*time.Second; <-time.After(3 * time.Second) {
		if status := s.status(); strings.Contains(status, `"code"`) {
			t.Fatalf("after %v, a problem is listed: %s", time.Since(began), status)
		}
		// These are what the alerts about waiting read.
		for _, name := range []string{"writ_commit_oldest_age_seconds", "writ_outbox_oldest_age_seconds", "writ_sagas_overdue"} {
			if age := sumOf(s.scrape(), name); age > 25 {
				t.Fatalf("after %v, %s is %v", time.Since(began), name, age)
			}
		}
	}
	s.callers.Wait()
	s.Quiesce()

	const place, withdraw = `kind="order",message="writ.testing.v1.Act"`, `kind="stock",message="writ.account.v1.Withdraw"`
	metrics := s.scrape()
	for pattern, want := range map[string]float64{
		`writ_messages_total{` + place + `,outcome="executed",reason="",type="command"`:        4,
		`writ_messages_total{` + place + `,outcome="rejected",reason="REQUEST_DECLINED"`:       1,
		`writ_messages_total{` + withdraw + `,outcome="executed",reason="",type="command"`:     6,
		`writ_command_seconds_count{` + place:                                                  5,
		`writ_command_seconds_bucket{` + place + `,le="64"`:                                    1,
		`writ_saga_seconds_count{kind="order",saga="writ.testing.v1.Act",state="completed"`:    4,
		`writ_saga_seconds_count{kind="order",saga="writ.testing.v1.Act",state="undone"`:       1,
		`writ_saga_steps_total{kind="order",outcome="executed".*step="start"`:                  6,
		`writ_saga_steps_total{kind="order",outcome="undone".*step="start"`:                    1,
		`writ_saga_steps_total{kind="order",outcome="executed".*step="pay"`:                    5,
		`writ_saga_steps_total{kind="order",outcome="rejected",reason="REQUEST_DECLINED".*pay`: 1,
		`writ_saga_steps_total{kind="order",outcome="executed".*step="done"`:                   4,
		`writ_saga_step_seconds_bucket{action="request".*step="pay",le="4"`:                    0,
		`writ_saga_step_seconds_bucket{action="request".*step="pay",le="8"`:                    5,
		`writ_saga_step_seconds_count{action="wait".*step="review"`:                            4,
		`writ_sagas_at_step{kind="order",saga="writ.testing.v1.Act",step="ship"`:               1,
		`writ_sink_call_seconds_bucket{sink="vendor",le="4"`:                                   0,
		`writ_sink_call_seconds_bucket{sink="vendor",le="8"`:                                   11,
		`writ_commits_total{kind="stock"`:                                                      -1,
		`writ_commit_bytes_total{kind="order"`:                                                 -1,
	} {
		if got := sumOf(metrics, pattern); got != want && (want >= 0 || got == 0) { // -1 stands for any amount
			t.Errorf("%s is %v, want %v", pattern, got, want)
		}
	}
	for _, zero := range []string{
		`writ_messages_total{` + place + `,outcome="failed"`, `writ_saga_steps_total{.*outcome="undone".*step="pay"`, `writ_saga_seconds_count{.*state="abandoned"`,
	} {
		if !regexp.MustCompile(zero + `\S* 0\n`).MatchString(metrics) {
			t.Errorf("%s is not exported as 0", zero)
		}
	}
}

func TestLongCallIsNoProblem(t *testing.T) { virtual.Test(t, testLongCallIsNoProblem) }

func testLongCallIsNoProblem(t *testing.T) {
	s := startPatientShop(t)
	s.order("slow", time.Second)
	for range 30 {
		<-time.After(time.Second)
		if status := s.status(); strings.Contains(status, "to vendor/slow") || strings.Contains(status, "commands_refused") {
			t.Fatalf("the status is %s", status)
		}
	}
	s.callers.Wait()
}
