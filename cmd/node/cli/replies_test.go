package cli

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/actors/account"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	storev1 "writ/examples/guides/proto/store/v1"
	"writ/test/helpers/virtual"
)

type delivery = *storev1.Delivery

// deliveriesApp passes each command to the sink "vendor", under the key that the entity's id has before a dot. The
// state is the vendor's reply. The kind "trip" does the same in a saga, and has a fee that is no decimal meanwhile.
func deliveriesApp(indexed string) worker.App {
	const deliveries, trips entity.Name[delivery] = "delivery", "trip"
	k, vendor := deliveries.Kind(), entity.NewSink[delivery, delivery](deliveries, "vendor", "")
	entity.IndexField(k, "first", indexed)
	entity.Handle(k, func(c *entity.Context, s, cmd delivery) (delivery, error) {
		key, _, _ := strings.Cut(c.ID(), ".")
		vendor.EmitWithKey(c, c.ID(), cmd, key)
		return s, nil
	})
	vendor.OnAnswer(k, func(_ *entity.Context, s delivery, a entity.Answer[delivery, delivery]) error {
		s.Fee, s.Status = a.Reply.GetFee(), a.Reply.GetStatus()
		return nil
	})
	trip, booking := trips.Kind(), entity.NewSink[delivery, delivery](trips, "vendor", "")
	booking.ForSagas(trip)
	book := entity.NewCommand[delivery, delivery](trips).Saga(trip, time.Hour)
	booked := entity.NewStep[delivery](book, "booked")
	book.Start(func(c *entity.Context, s, cmd delivery) (*entity.Next, error) {
		s.Fee = "pending"
		return booking.Request(c.ID(), cmd).Key(c.ID()).Harmless().Then(booked), nil
	})
	booked.Handle(func(_ *entity.Context, s, reply delivery) (*entity.Next, error) {
		s.Fee = reply.GetFee()
		return book.Finish(s), nil
	})
	return worker.App{Name: "store.v1", Kinds: []entity.Definer{k, trip}}
}

// replyRig runs deliveriesApp. Its vendor answers with the reply that is stored for a key, and otherwise leaves the
// outcome unknown.
type replyRig struct {
	callRig
	replies, requests sync.Map
}

func newReplyRig(t *testing.T) *replyRig {
	t.Helper()
	r := &replyRig{t: t, attempts: map[string][]time.Time{}, Cluster: nodetest.Start(t, 1, account.Kinds, withAPI)}
	server := virtual.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		key := req.Header.Get("Idempotency-Key")
		body, _ := io.ReadAll(req.Body) // the test compares it
		r.requests.Store(key, string(body))
		r.locked(func() { r.attempts[key] = append(r.attempts[key], time.Now()) })
		if reply, ok := r.replies.Load(key); ok {
			fmt.Fprint(w, reply)
		} else {
			w.WriteHeader(http.StatusGatewayTimeout)
		}
	}))
	t.Cleanup(server.Close)
	r.url = server.URL
	runWorker(t, r.Addresses("n1").HTTP, deliveriesApp("fee"))
	r.writ("deploy --file "+manifestFileOf(t, deliveriesApp("fee")), "exit 0")
	r.define("", `"unknown": "park"`)
	return r
}

func (r *replyRig) send(id string) {
	r.t.Helper()
	r.writ("submit --kind delivery --key k --command Delivery --data {\"fee\":1.0E+3} --id "+id, "exit 0")
}

func (r *replyRig) shows(line, text string) {
	r.t.Helper()
	awaitText(r.t, func() string { return r.writ(line) }, text)
}

func TestRepliesAreChecked(t *testing.T) { virtual.Test(t, testRepliesAreChecked) }

func testRepliesAreChecked(t *testing.T) {
	r := newReplyRig(t)
	for id, tt := range map[string]struct {
		reply, state string
		parks        bool
	}{
		"number":  {`{"fee": 12345678901234567890.50}`, "12345678901234567890.50", false},
		"date":    {`{"fee": "1", "deliver_on": "2027-01-05T00:00:00Z"}`, "", true},
		"missing": {`{"status": "cancelled"}`, "", true},
		"empty":   {"", "", true},
		"error":   {`{"error": "card expired"}`, "", true},
		"member":  {`{"fee": "7.25", "status": "FAILED"}`, "", true},
	} {
		r.replies.Store(id, tt.reply)
		r.send(id)
		if tt.parks {
			r.shows("lanes list --parked --destination delivery/"+id, "UNREADABLE_ANSWER")
			correct := "sinks settle vendor " + id + " --happened --reply "
			r.writ(correct+`{"fee":"4,20"}`, "exit 1", "must be a decimal")
			r.writ(correct+`{"fee":"9.99"} --dry-run`, "exit 0", "would be delivered")
			r.writ(correct+`{"fee":"4.20"}`, "exit 0", "was delivered")
			r.writ(correct+`{"fee":"9.99"}`, "exit 1", "nothing was changed")
			tt.state = "4.20"
		}
		r.shows("read --kind delivery --id "+id, tt.state)
	}
	if body, _ := r.requests.Load("number"); body != `{"fee":"1000","status":"open"}` {
		t.Errorf("the vendor got %s", body)
	}
	if shown := r.writ("entities show --json --kind delivery --id number"); !strings.Contains(shown, `"12345678901234567890.5"`) {
		t.Errorf("the value of the index is missing: %s", shown)
	}

	r.replies.Store("saga", `{"fee": 2.5, "status": "FAILED"}`)
	r.writ(`submit --kind trip --id saga --key k --command Delivery --data {"fee":"1"} --timeout 2s`)
	r.shows("sagas show --entity trip/saga", "must be one of")
	r.writ(`sagas settle --entity trip/saga --happened --yes --reply {"status":"open"}`, "fee: is required")
	r.writ(`sagas settle --entity trip/saga --happened --yes --reply {"fee":2.5}`, "exit 0")
	r.shows("read --kind trip --id saga", "2.5")

	r.send("lost")
	r.shows("sinks settle vendor", "delivery/lost")
	const settle = "sinks settle vendor lost --happened --reply "
	r.writ(settle+`{"fee":"0,35"} --dry-run`, "exit 1", "must be a decimal")
	r.writ(settle+`{"fee":"1","deliver_on":"05.01.2027"}`, "exit 1", "must be a date")
	r.writ(settle+`{"status":"open"} --dry-run`, "exit 1", "fee: is required")
	r.writ("sinks settle vendor lost --happened", "exit 1", "needs the receiver's reply")
	r.writ(settle+`{"fee":0.35}`, "exit 0")
	r.shows("read --kind delivery --id lost", "0.35")
	r.shows("audit --deep", "exit 0")
	if log := r.writ("security log", "ChangeLane"); strings.Contains(log, "4.20") {
		t.Errorf("the audit log has a reply: %s", log)
	}
}

func TestDeployNamesIndexesAndRoutesTheirConstants(t *testing.T) {
	virtual.Test(t, testDeployNamesIndexesAndRoutesTheirConstants)
}

func testDeployNamesIndexesAndRoutesTheirConstants(t *testing.T) {
	r := newReplyRig(t)
	r.writ("deploy --dry-run --file "+manifestFileOf(t, deliveriesApp("status")), "exit 0", `the index "first" change`, `listed under "open"`)
	other := deliveriesApp("fee")
	other.Name = "other.v1"
	r.writ("deploy --dry-run --force --file "+manifestFileOf(t, other), "exit 0", "would be refused", "belongs to the app store.v1")

	for route, warning := range map[string]string{
		`"fields": {"fee": "/fee"}, "constants": {"deliver_on": "25.01.2027"}`: "deliver_on: must be a date",
		`"fields": {"status": "/status"}`:                                      "fee: is required",
		`"fields": {"fee": "/fee"}, "constants": {"deliver_on": "2027-01-25"}`: "",
		`"fields": "/data"`:                        "",
		`"fields": {}, "constants": {"fee": 0.10}`: "",
	} {
		out := r.writ("sources set --yes -f "+r.file(`# A comment
			{"in": {"webhook": {"secret": "secret:s", "retry_horizon": "1h"}, "routes": {"*": {"kind": "delivery", "command": "Delivery", "id": "/id", `+route+`}}}}`), "exit 0", warning)
		if warning == "" && strings.Contains(out, "refuse every record") {
			t.Errorf("%s: %s", route, out)
		}
	}
}

func TestVerdictsApplyOnlyToTheirCalls(t *testing.T) {
	virtual.Test(t, testVerdictsApplyOnlyToTheirCalls)
}

func testVerdictsApplyOnlyToTheirCalls(t *testing.T) {
	r := newReplyRig(t)
	parked := func(attempts int) {
		t.Helper()
		r.shows("sinks settle vendor --json", fmt.Sprintf(`"attempts":%d`, attempts))
	}
	r.send("once")
	parked(1)
	file := r.file("\xff\xfe" + strings.Join(strings.Split("# checked\r\n"+`[{"event_id": "once", "verdict": "not-happened"}]`, ""), "\x00") + "\x00")
	r.writ("sinks settle vendor -f "+file, "exit 0")
	parked(2)
	r.writ("sinks settle vendor -f "+file, "exit 1", `add "attempts": 2`)
	r.writ("sinks settle vendor --skip-missing -f "+file, "exit 0", "skipped")
	parked(2)
	r.writ("sinks settle vendor -f "+r.file(`{"event_id": "once", "verdict": "not-happened", "attempts": 2}`), "exit 0")
	parked(3)

	for _, id := range []string{"shared.ann", "shared.ben", "shared.cy"} {
		r.send(id)
		r.shows("sinks settle vendor", "delivery/"+id)
	}
	r.writ("sinks settle vendor shared --failed", "exit 1", "--entity delivery/shared.ben")
	r.writ("sinks settle vendor --failed --skip-missing -f "+r.file("shared"), "exit 1", `"source_id": "shared.ben"`)
	r.writ("sinks settle vendor shared --failed --entity delivery/shared.ben", "exit 0")
	r.writ("sinks settle vendor --failed -f "+r.file(`{"event_id": "shared", "to": "shared.cy"}`), "exit 0")
	if left := r.writ("sinks settle vendor", "shared.ann"); strings.Contains(left, "shared.ben") || strings.Contains(left, "shared.cy") {
		t.Error(left)
	}

	r.writ("sinks pause vendor", "exit 0")
	r.send("open.ann")
	r.send("open.ben")
	r.writ("sinks give-up vendor open", "exit 1", "2 calls have the id")
	r.writ("sinks give-up vendor open --to open.ben", "exit 0")
}

func TestFilesHaveALimit(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "large")
	noError(t, os.WriteFile(path, []byte(strings.Repeat("\n", maxListFile+1)), 0o600))
	call(t, "sinks", "set", "-f", path).says(t, 1, "more than 16 MiB")
	call(t, "sinks", "settle", "vendor", "-f", path).says(t, 2, "more than 64 MiB")
}

func TestReadsOfOtherTenants(t *testing.T) { virtual.Test(t, testReadsOfOtherTenants) }

func testReadsOfOtherTenants(t *testing.T) {
	tokens := withTokens(t, `{"client": "beta", "viewer": {"tenant": "ops", "may": ["view"]}, "pipeline": {"tenant": "ops", "may": ["deploy"]}}`)
	n := startNode(t, func(cfg *node.Config) {
		tokens(cfg)
		cfg.Kinds = deliveriesApp("fee").Kinds
	})
	as := func(token, line string) result {
		return towards("--addr", n.Addresses().GRPC, "--token", token)(t, strings.Fields(line)...)
	}
	as("client", `submit --kind trip --id dora --key k --command Delivery --data {"fee":"1"} --timeout 2s`)
	as("viewer", "entities check --kind trip").says(t, 1, "beta", "dora")
	for _, line := range []string{"entities check --kind trip", "entities check --kind trip --json"} {
		res := as("pipeline", line)
		res.says(t, 1, "Delivery.fee")
		if strings.Contains(res.String(), "dora") || strings.Contains(res.String(), "beta") {
			t.Errorf("a token without view sees %v", res)
		}
	}
	as("viewer", "sagas show --tenant beta --entity trip/dora --payloads").says(t, 0)
	awaitText(t, func() string { return as("viewer", "security log").out }, "ListSagas", "beta/trip/dora", "CountStored")
}
