package sources_test

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/testutil"
	"writ/internal/tools/adminclient"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
	"writ/test/servers"
)

// kafkaRig is a cluster beside Apache Kafka. Its sources and sinks have the names of their topics.
type kafkaRig struct {
	*rig
	kafka *servers.KafkaCluster
}

func newKafkaRig(t *testing.T, size int) kafkaRig {
	t.Helper()
	kafka := servers.ApacheKafka(t, size)
	return kafkaRig{newRig(t, size), kafka}
}

func (k kafkaRig) settings(topic string) string {
	return fmt.Sprintf(`"kafka": {"brokers": ["%s"], "topic": %q}`, strings.Join(k.kafka.Addrs, `", "`), topic)
}

func (k kafkaRig) source(topic string) {
	k.define(topic, `{`+k.settings(topic)+`, "routes": {"": "ignore",
		"in": {"kind": "account", "command": "Deposit"}, "out": {"kind": "account", "command": "Withdraw"}}}`)
}

func (k kafkaRig) sink(topic string) {
	text := `{` + k.settings(topic) + `, "subscribe": {"account": ["writ.account.v1.Posted"]}}`
	k.change(&nodev1.ChangeDefinitionsRequest{Class: nodev1.Definition_SINK, Set: map[string]string{topic: text}})
}

func payment(account, direction string, amount int) *kgo.Record {
	return kgo.KeyStringRecord(account, fmt.Sprintf(`{"type": %q, "amount_minor": %d, "currency": "EUR"}`, direction, amount))
}

func (k kafkaRig) producer(topic string, options ...kgo.Opt) *kgo.Client {
	return k.kafka.Client(k.t, append(options, kgo.DefaultProduceTopic(topic), kgo.UnknownTopicRetries(-1))...)
}

func (k kafkaRig) produce(topic string, records ...*kgo.Record) {
	k.t.Helper()
	k.must(k.producer(topic).ProduceSync(k.t.Context(), records...).FirstErr())
}

// begin writes records in a transaction, and returns the function that ends it.
func (k kafkaRig) begin(topic string, records ...*kgo.Record) func(kgo.TransactionEndTry) {
	producer := k.producer(topic, kgo.TransactionalID(topic), kgo.TransactionTimeout(10*time.Minute))
	k.must(producer.BeginTransaction())
	k.must(producer.ProduceSync(k.t.Context(), records...).FirstErr())
	return func(end kgo.TransactionEndTry) { k.must(producer.EndTransaction(k.t.Context(), end)) }
}

// awaitEvents waits until a topic has n distinct events of an account, and returns their sequence numbers in order.
func (k kafkaRig) awaitEvents(topic, account string, n int) (sequences []int) {
	k.t.Helper()
	ctx, cancel := context.WithTimeout(k.t.Context(), testutil.WaitTimeout)
	defer cancel()
	consumer, seen := k.kafka.Client(k.t, kgo.ConsumeTopics(topic)), map[string]bool{}
	defer consumer.Close()
	for len(seen) < n {
		for _, r := range consumer.PollFetches(ctx).Records() {
			headers := map[string]string{}
			for _, h := range r.Headers {
				headers[h.Key] = string(h.Value)
			}
			if string(r.Key) == account && !seen[headers["id"]] {
				sequence, err := strconv.Atoi(headers["writ-sequence"])
				k.must(err)
				seen[headers["id"]] = true
				sequences = append(sequences, sequence)
			}
		}
		if ctx.Err() != nil {
			k.t.Fatalf("topic %s has %d events of %s, want %d", topic, len(seen), account, n)
		}
	}
	return sequences
}

// awaitRemaining waits until a source's status and its metric show a number of unread records.
func (r *rig) awaitRemaining(name string, want uint64) {
	r.t.Helper()
	r.await(func(ctx context.Context) error {
		res, err := r.sources.Status(ctx, &sourcev1.StatusRequest{Name: name})
		if err != nil || res.RemainingRecords == nil || res.GetRemainingRecords() != want {
			return errors.Join(err, fmt.Errorf("want %d remaining records: %v", want, res))
		}
		if line := fmt.Sprintf("writ_source_remaining_records{source=%q} %d\n", name, want); !strings.Contains(r.metrics(), line) {
			return fmt.Errorf("no node reports %s", line)
		}
		return nil
	})
}

func TestApacheKafka(t *testing.T) {
	if testing.Short() {
		t.Skip("starts Kafka")
	}
	t.Parallel()
	k := newKafkaRig(t, 1)
	for name, test := range map[string]func(kafkaRig){
		"transactions": transactions, "recreated topic": recreatedTopic, "retention": shortRetention,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(kafkaRig{k.in(t), k.kafka})
		})
	}
}

func transactions(k kafkaRig) {
	const topic = "transactions"
	k.kafka.CreateTopic(k.t, topic, 3)
	k.source(topic)
	k.begin(topic, payment("t", "in", 5), payment("t", "out", 4))(kgo.TryCommit)
	end := k.begin(topic, payment("t", "in", 1000))
	k.produce(topic, payment("t", "in", 10), &kgo.Record{Key: []byte("t")})
	k.awaitStatus(topic, "commands=2 ")
	k.awaitRemaining(topic, 3)
	if os.Getenv("WRIT_LONG") != "" {
		overAMinute := regexp.MustCompile(`writ_source_lag_seconds{source="transactions"} ([7-9]\d|\d{3})`)
		testutil.WaitUntil(k.t, "the lag shows the transaction", func() bool { return overAMinute.MatchString(k.metrics()) })
		k.awaitStatus(topic, `failure=""`)
	}
	end(kgo.TryAbort)
	k.awaitRemaining(topic, 0)
	k.awaitStatus(topic, `commands=3 duplicates=0 ignored=1 open=0 problems=[] failure=""`)
	k.expectBalance("t", 11)
}

func recreatedTopic(k kafkaRig) {
	const topic = "recreated"
	post := func() {
		_, err := k.Client().Submit(k.t.Context(), "account", "r", client.NewKey(), &accountv1.Deposit{AmountMinor: 1, Currency: "EUR"}, client.SubmitOptions{})
		k.must(err)
		k.awaitEvents(topic, "r", 1)
	}
	k.kafka.CreateTopic(k.t, topic, 5)
	k.sink(topic)
	k.define(topic, `{`+k.settings(topic)+`, "routes": {"*": "ignore"}}`)
	post()
	k.awaitRemaining(topic, 0)
	k.kafka.DeleteTopic(k.t, topic)
	k.kafka.CreateTopic(k.t, topic, 1)
	k.awaitStatus(topic, `failure="stopped: topic recreated is not the one`)
	post()
}

// A new sink stamps the time of sending, so no topic deletes or refuses its delayed events.
func shortRetention(k kafkaRig) {
	for i, setting := range []string{"retention.ms=3600000", "message.timestamp.before.max.ms=600000"} {
		topic := fmt.Sprint("retention", i)
		k.kafka.CreateTopic(k.t, topic, 1, setting)
		k.sink(topic)
		k.await(func(ctx context.Context) error {
			list, err := adminclient.Definitions(ctx, k.admin, nodev1.Definition_SINK, topic, true)
			if err == nil && len(list[0].GetProblems())+len(list[0].GetWarnings()) > 0 {
				err = fmt.Errorf("with %s: %v", setting, list[0])
			}
			return err
		})
	}
}

func nightly(t *testing.T) {
	t.Helper()
	if os.Getenv("WRIT_LONG") == "" {
		t.Skip(`runs in "scripts/stage/long"`)
	}
}

// Records go from a topic through entities to a topic, while each broker is killed together with the node
// that reads. Each withdrawal needs the deposit before it, so that a wrong order shows as a rejection.
func TestThreeBrokersWithKills(t *testing.T) {
	nightly(t)
	const accounts, pairsPerWave = 5, 20
	k := newKafkaRig(t, 3)
	k.kafka.CreateTopic(t, "in", 6)
	k.kafka.CreateTopic(t, "out", 6)
	k.sink("out")
	k.source("in")
	pairs := 0 // for each account
	wave := func() {
		var records []*kgo.Record
		for i := range accounts * pairsPerWave {
			account := fmt.Sprint("a", i%accounts)
			records = append(records, payment(account, "in", 1001), payment(account, "out", 1000))
		}
		k.produce("in", records...)
		pairs += pairsPerWave
	}
	for broker := range 3 {
		k.awaitRemaining("in", 0)
		node := k.Leader(entity.To("writ.intake", "in"))
		wave()
		k.kafka.Kill(broker)
		k.Kill(node)
		k.running = slices.DeleteFunc(k.running, func(name string) bool { return name == node })
		k.connect()
		wave()
		k.awaitEvents("out", "a0", 2*pairs)
		k.Restart(node)
		k.running = append(k.running, node)
		k.kafka.Restart(t, broker)
	}
	k.awaitStatus("in", fmt.Sprintf(`commands=%d duplicates=0 ignored=0 open=0 problems=[] failure=""`, 2*pairs*accounts))
	for i := range accounts {
		account := fmt.Sprint("a", i)
		k.expectBalance(account, int64(pairs))
		if sequences := k.awaitEvents("out", account, 2*pairs); len(sequences) != 2*pairs || !slices.IsSorted(sequences) {
			t.Errorf("the events of %s are %v", account, sequences)
		}
	}
	k.Audit()
}

// Debezium runs with the manual's settings. After it is killed, it sends every row again.
func TestDebezium(t *testing.T) {
	nightly(t)
	k := newKafkaRig(t, 1)
	k.kafka.CreateTopic(t, "outbox.event.payment", 2)
	k.define("payments", k.recipe("payments", "kafka:9092", k.kafka.Addrs[0]))
	db := servers.RestartablePostgres(t, "--wal_level=logical")
	db.Query(t, "create table outbox (id uuid primary key, aggregatetype text, aggregateid text, type text, payload jsonb)")
	login, err := url.Parse(db.URL)
	k.must(err)
	password, _ := login.User.Password()
	blocks := manualBlocks(t, "text")
	recipe := blocks[slices.IndexFunc(blocks, func(block string) bool { return strings.Contains(block, "EventRouter") })]
	connector := recipe + fmt.Sprintf(`name=outbox
connector.class=io.debezium.connector.postgresql.PostgresConnector
plugin.name=pgoutput
topic.prefix=shop
table.include.list=public.outbox
database.dbname=postgres
database.hostname=%s
database.port=%s
database.user=%s
database.password=%s
`, login.Hostname(), login.Port(), servers.User, password)
	for _, want := range []string{"commands=10 duplicates=0 ", "commands=20 duplicates=10 "} {
		kill := k.kafka.Debezium(t, connector)
		db.Query(t, `insert into outbox select gen_random_uuid(), 'payment', 'dbz', 'PaymentReceived', '{"amount_minor": 5, "currency": "EUR"}' from generate_series(1, 10)`)
		k.awaitStatus("payments", want+"ignored=0 open=0")
		kill()
	}
	k.expectBalance("dbz", 100)
}
