package sources_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"writ/actors/apps/definitions"
	"writ/actors/client"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
	"writ/test/servers"
)

// manualBlocks returns the code blocks of one language in the guide to sources.
func manualBlocks(t *testing.T, language string) (blocks []string) {
	t.Helper()
	page, err := os.ReadFile("../../docs/guides/sources.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllSubmatch(page, -1) {
		blocks = append(blocks, string(match[1]))
	}
	return blocks
}

// recipe is the definition of that name in the manual, after replacements.
func (r *rig) recipe(name string, replacements ...string) string {
	r.t.Helper()
	for _, block := range manualBlocks(r.t, "json") {
		if texts, _ := definitions.Parse([]byte(block)); texts[name] != "" {
			return strings.NewReplacer(replacements...).Replace(texts[name])
		}
	}
	r.t.Fatalf("the manual defines no %q", name)
	return ""
}

func (r *rig) post(name, body string, header http.Header, want string) {
	r.t.Helper()
	status, answer, err := r.request("n1", http.MethodPost, "/in/"+name, body, header, nil)
	if got := fmt.Sprint(status, " ", answer); err != nil || !regexp.MustCompile(want).MatchString(got) {
		r.t.Fatalf("%s: %s, %v; want %s", body, got, err, want)
	}
}

const (
	executed = `^200 {"executed":"yes","replayed":false}`
	replayed = `^200 {"executed":"yes","replayed":true}`
	ignored  = `^200 .*IGNORED`
	secret   = "a secret of the sender"
)

func mac(text string) []byte {
	h := hmac.New(sha256.New, []byte(secret))
	h.Write([]byte(text))
	return h.Sum(nil)
}

func TestRecipes(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster, brokers and PostgreSQL")
	}
	t.Parallel()
	r := newRig(t, 1)
	for name, test := range map[string]func(*rig){
		"stripe checkout": stripeCheckout, "github": gitHub, "shopify": shopify, "debezium": debezium, "writ to writ": writToWrit,
		"changed routes": changedRoutes, "stop outlasts its cause": stopOutlastsItsCause,
	} {
		t.Run(name, func(t *testing.T) { test(r.in(t)) })
	}
}

func stripeCheckout(r *rig) {
	r.setSecret("stripe", secret)
	r.define("stripe", r.recipe("stripe"))
	send := func(id, typ, session, status string, total int, want string) {
		r.t.Helper()
		body := fmt.Sprintf(`{"id": %q, "object": "event", "type": "checkout.session.%s", "data": {"object": {"id": %q, "object": "checkout.session",
			"amount_total": %d, "currency": "eur", "client_reference_id": "stripe-customer", "payment_intent": null, "payment_status": %q}}}`, id, typ, session, total, status)
		now := time.Now().Unix()
		r.post("stripe", body, http.Header{"Stripe-Signature": {fmt.Sprintf("t=%d,v1=%x", now, mac(fmt.Sprint(now, ".", body)))}}, want)
	}
	send("evt_1", "completed", "cs_card", "paid", 500, executed)
	send("evt_2", "completed", "cs_card", "paid", 500, replayed)
	send("evt_3", "completed", "cs_debit", "unpaid", 70, ignored)
	r.expectBalance("stripe-customer", 500)
	send("evt_4", "async_payment_succeeded", "cs_debit", "paid", 70, executed)
	send("evt_5", "completed", "cs_debit", "paid", 70, replayed)
	send("evt_6", "expired", "cs_left", "unpaid", 9, ignored)
	r.awaitStatus("stripe", "commands=2 duplicates=2 ignored=2 open=0")

	send("evt_7", "completed", "cs_card", "paid", 501, replayed)
	if p := r.awaitStatus("stripe", "problems=[OPEN]").GetProblems()[0]; !p.GetConflict() {
		r.t.Errorf("the same key with another amount is listed as %v", p)
	}
	r.expectBalance("stripe-customer", 570)
}

func gitHub(r *rig) {
	r.define("github", r.recipe("github"))
	r.expectHealth("github", "secret", false)
	r.setSecret("github", secret)
	const body = `{"action": "created", "sponsorship": {"node_id": "S_1", "sponsor": {"login": "octocat"}, "tier": {"monthly_price_in_cents": 500}}}`
	header := func(delivery, event string) http.Header {
		return http.Header{"X-Github-Delivery": {delivery}, "X-Github-Event": {event}, "X-Hub-Signature-256": {fmt.Sprintf("sha256=%x", mac(body))}}
	}
	r.awaitReady("github")
	r.post("github", body, header("d0", "ping"), ignored)
	r.post("github", body, header("d1", "sponsorship"), executed)
	r.post("github", body, header("d2", "sponsorship"), replayed)
	r.post("github", body+" ", header("d3", "sponsorship"), "^401")
	r.post("github", body, header("d4", ""), "^400.*no type")
	r.expectBalance("octocat", 500)
}

func shopify(r *rig) {
	r.setSecret("shopify", secret)
	r.define("shopify", r.recipe("shopify"))
	const body = `{"id": 820982911946154508, "name": "#9999", "note": null, "total_price": "403.00", "customer": {"id": 115310627314723954}}`
	header := http.Header{"X-Shopify-Webhook-Id": {"w1"}, "X-Shopify-Topic": {"orders/paid"}, "X-Shopify-Hmac-Sha256": {base64.StdEncoding.EncodeToString(mac(body))}}
	r.post("shopify", body, header, executed)
	r.post("shopify", body, header, replayed)
	r.expectBalance("115310627314723954", 100)
}

// The records have the forms that Kafka Connect's converters give Debezium's outbox events.
func debezium(r *rig) {
	const topic = "outbox.event.payment"
	broker := servers.Kafka(r.t, 1, topic)
	producer, err := kgo.NewClient(kgo.SeedBrokers(broker.ListenAddrs()...))
	r.must(err)
	defer producer.Close()
	produce := func(id, key, value string) {
		r.must(producer.ProduceSync(r.t.Context(), &kgo.Record{Topic: topic, Key: []byte(key), Value: []byte(value), Headers: []kgo.RecordHeader{
			{Key: "id", Value: []byte(id)}, {Key: "eventType", Value: []byte("PaymentReceived")},
		}}).FirstErr())
	}
	const payload = `{"amount_minor": 5, "currency": "EUR", "orderDate": "2026-01-31T12:13:01"}`
	produce("1", "dbz", payload)
	produce("2", "dbz", fmt.Sprintf("%q", payload))
	produce("1", "dbz", payload) // the connector has restarted
	produce("3", `{"schema":{"type":"string","optional":false},"payload":"dbz"}`, fmt.Sprintf(`{"schema":{"type":"string"},"payload":%q}`, payload))
	r.define("payments", r.recipe("payments", "kafka:9092", broker.ListenAddrs()[0]))
	r.awaitStatus("payments", "commands=2 duplicates=1 ignored=0 open=1")
	r.expectBalance("dbz", 10)

	r.define("payments", r.recipe("payments", "kafka:9092", broker.ListenAddrs()[0], `"command": "Deposit"`, `"command": "Deposit", "id": "key:/payload", "fields": "/payload"`))
	r.retry("payments", "[EXECUTED]", 1)
	r.expectBalance("dbz", 15)
}

func writToWrit(r *rig) {
	loss := &ackLoss{marker: "writ-sequence"}
	broker, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "postings"), kfake.ListenFn(func(string, string) (net.Listener, error) {
		return lossyListener{servers.Listen(r.t), loss}, nil
	}))
	r.must(err)
	defer broker.Close()
	r.change(&nodev1.ChangeDefinitionsRequest{Class: nodev1.Definition_SINK, Set: map[string]string{"postings-out": r.recipe("postings-out", "kafka:9092", broker.ListenAddrs()[0])}})
	defer r.change(&nodev1.ChangeDefinitionsRequest{Class: nodev1.Definition_SINK, Remove: []string{"postings-out"}})
	mirror := newRig(r.t, 1)
	mirror.define("postings-in", r.recipe("postings-in", "kafka:9092", broker.ListenAddrs()[0]))
	for _, amount := range []int64{500, 100} {
		_, err := r.Client().Submit(r.t.Context(), "account", "origin", client.NewKey(), &accountv1.Deposit{AmountMinor: amount, Currency: "EUR"}, client.SubmitOptions{})
		r.must(err)
	}
	r.Quiesce()
	written := len(servers.Records(r.t, broker, "postings"))
	if written <= 2 {
		r.t.Fatalf("the topic has %d records, so none was written twice", written)
	}
	mirror.awaitStatus("postings-in", fmt.Sprintf("commands=2 duplicates=%d ignored=0 open=0", written-2))
	mirror.expectBalance("origin", 600)
}

// A webhook that was executed is never listed as unreadable, whatever has become of its route.
func changedRoutes(r *rig) {
	r.setSecret("shop", base64.StdEncoding.EncodeToString(signingKey))
	define := func(route string) {
		r.define("shop", `{"webhook": {"secret": "secret:shop", "retry_horizon": "12h"}, "routes": {"other": "ignore"`+route+`}}`)
	}
	paid := func(fields string) string {
		return `, "paid": {"kind": "account", "command": "Deposit", "id": "/customer", "fields": {"amount_minor": "/amount"` + fields + `}, "constants": {"currency": "EUR"}}`
	}
	const full, bare = `{"type": "paid", "customer": "changed", "amount": 500, "description": "order 1"}`, `{"type": "paid", "customer": "changed", "amount": 500}`
	define(paid(`, "reference": "/description"`))
	r.post("shop", full, signed("e1", full), executed)
	r.post("shop", bare, signed("e4", bare), "^400")
	r.post("shop", bare, signed("e4", bare), "^400")
	define(paid(""))
	r.post("shop", bare, signed("e4", bare), executed)
	for _, route := range []string{paid(""), paid(`, "reference": "/gone"`), ""} {
		define(route)
		r.post("shop", full, signed("e1", full), replayed)
	}
	r.awaitStatus("shop", "open=0 problems=[EXECUTED]")
	r.expectBalance("changed", 1000)
}

func stopOutlastsItsCause(r *rig) {
	db := servers.Postgres(r.t)
	const row = `insert into outbox (aggregateid, type, payload) values ('pg', 'paid', '{"amount_minor": 1, "currency": "EUR"}');`
	db.Query(r.t, manualBlocks(r.t, "sql")[0]+row+"create role reader login password 'p'; grant select on outbox to reader")
	r.setSecret("shop-db", "postgres://reader:p@"+db.Addr+"/postgres?sslmode=disable")
	r.define("orders", r.recipe("orders"))
	defer r.change(&nodev1.ChangeDefinitionsRequest{Remove: []string{"orders"}})
	r.awaitStatus("orders", "commands=1 ")

	db.Query(r.t, "revoke select on outbox from reader")
	r.expectHealth("orders", "permission denied", false)
	db.Query(r.t, "grant select on outbox to reader")
	r.expectHealth("orders", "", false)

	db.Query(r.t, "alter table outbox enable row level security")
	r.awaitStatus("orders", `failure="stopped: row-level security`)
	db.Query(r.t, "alter table outbox disable row level security;"+row)
	r.define("orders", r.recipe("orders", `"routes"`, `"problem_retention": "1d", "routes"`)) // restarts the reader
	r.awaitDefinition("orders", 24*time.Hour)
	r.expectHealth("orders", "stopped: row-level security", false)
	r.expectBalance("pg", 1)
	_, err := r.sources.Seek(r.t.Context(), &sourcev1.SeekRequest{Name: "orders", To: "current", Confirmed: true})
	r.must(err)
	r.awaitStatus("orders", "commands=2 ")
	r.expectBalance("pg", 2)
}
