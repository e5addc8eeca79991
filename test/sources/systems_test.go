package sources_test

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"writ/base/credential"
	"writ/test/servers"
)

// event is what an application wants executed once.
type event struct{ id, account, typ, data string }

func (e event) body() string {
	return fmt.Sprintf(`{"event": %q, "account": %q, "type": %q, "data": %s}`, e.id, e.account, e.typ, e.data)
}

// system is the other end of the source "in".
type system interface {
	// settings are its part of the definition.
	settings() string
	// send makes one attempt to hand events over, in order.
	send(lose *ackLoss, events ...event) error
	// replace puts a new server in its place, which already has the given events.
	replace(events ...event)
}

var signingKey = []byte("0123456789abcdef")

type webhooks struct{ *rig }

func newWebhooks(r *rig) system {
	r.setSecret("in", base64.StdEncoding.EncodeToString(signingKey))
	return webhooks{r}
}

func (webhooks) settings() string { return `"webhook": {"secret": "secret:in", "retry_horizon": "1h"}` }

func signed(id, body string) http.Header {
	now := fmt.Sprint(time.Now().Unix())
	return http.Header{"Webhook-Id": {id}, "Webhook-Timestamp": {now}, "Webhook-Signature": {credential.WebhookSignature(signingKey, id, now, []byte(body))}}
}

func (w webhooks) send(lose *ackLoss, events ...event) error {
	for _, e := range events {
		status, answer, err := w.request(w.running[0], http.MethodPost, "/in/in", e.body(), signed(e.id, e.body()), lose)
		if err != nil || status != http.StatusOK && status != http.StatusBadRequest {
			return errors.Join(err, errors.New(answer))
		}
	}
	return nil
}

// A sender that has lost its records delivers everything again.
func (w webhooks) replace(events ...event) {
	w.await(func(context.Context) error { return w.send(nil, events...) })
}

type topic struct {
	*rig
	cluster *kfake.Cluster
}

func newTopic(r *rig) system { return &topic{r, servers.Kafka(r.t, 3, "in")} }

func (k *topic) settings() string {
	return fmt.Sprintf(`"kafka": {"brokers": [%q], "topic": "in"}`, k.cluster.ListenAddrs()[0])
}

// Like Writ's own sink, the producer is not idempotent: it repeats a record whose acknowledgement is lost.
func (k *topic) send(lose *ackLoss, events ...event) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(k.cluster.ListenAddrs()...), kgo.Dialer(lose.dial), kgo.DisableIdempotentWrite(),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MetadataMinAge(50*time.Millisecond))
	k.must(err)
	defer client.Close()
	var records []*kgo.Record
	for _, e := range events {
		records = append(records, &kgo.Record{Topic: "in", Key: []byte(e.account), Value: []byte(e.body())})
	}
	return client.ProduceSync(k.t.Context(), records...).FirstErr()
}

func (k *topic) replace(events ...event) {
	port := int(netip.MustParseAddrPort(k.cluster.ListenAddrs()[0]).Port())
	k.cluster.Close()
	k.await(func(context.Context) (err error) { // an outgoing connection may hold the port for a moment
		k.cluster, err = kfake.NewCluster(kfake.Ports(port), kfake.SeedTopics(3, "in"))
		return err
	})
	k.t.Cleanup(k.cluster.Close)
	k.must(k.send(nil, events...))
}

type table struct {
	*rig
	db *servers.Database
}

func newTable(r *rig) system {
	p := &table{rig: r}
	p.replace()
	return p
}

func (*table) settings() string { return `"postgres": {"url": "secret:in", "table": "outbox"}` }

func (p *table) send(lose *ackLoss, events ...event) error {
	config, err := pgx.ParseConfig(p.db.URL)
	p.must(err)
	config.DialFunc = lose.dial
	conn, err := pgx.ConnectConfig(p.t.Context(), config)
	p.must(err)
	defer func() { _ = conn.Close(p.t.Context()) }()
	var sql strings.Builder
	for _, e := range events {
		fmt.Fprintf(&sql, "begin; insert into outbox (aggregateid, type, payload) values ('%s', '%s', '%s'); commit;", e.account, e.typ, e.body())
	}
	_, err = conn.Exec(p.t.Context(), sql.String())
	return err
}

// The same statements give the new table the same OID, and its rows the same transaction ids.
func (p *table) replace(events ...event) {
	old := p.db
	p.db = servers.Postgres(p.t)
	p.db.Query(p.t, manualBlocks(p.t, "sql")[0])
	p.must(p.send(nil, events...))
	p.setSecret("in", p.db.URL)
	if old != nil {
		(&servers.Database{URL: strings.Replace(old.URL, "/postgres?", "/template1?", 1)}).Query(p.t, "drop database postgres with (force)")
	}
}
