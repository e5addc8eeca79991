package connectors_test

import (
	"crypto/tls"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"writ/test/servers"
)

func TestKafkaRecords(t *testing.T) {
	t.Parallel()
	cluster := servers.Kafka(t, 4, "events.alice")
	c := open(t, "kafka", `{"brokers": ["`+cluster.ListenAddrs()[0]+`"], "topic": "events.{key}"}`, nil)
	events := lane("alice", 3)
	events[1].Body = make([]byte, 2<<20)
	says(t, send(t, c, "taken refused", events...).Reason, "MESSAGE_TOO_LARGE")
	says(t, send(t, c, "refused", lane("a b", 1)...).Reason, "the name of a topic")
	says(t, send(t, c, "trouble", lane("bob", 1)...).Reason, "events.bob")

	records := servers.Records(t, cluster, "events.alice")
	equal(t, "records, of which none overtook the refused one", len(records), 1)
	got := map[string]string{"key": string(records[0].Key), "value": string(records[0].Value)}
	for _, header := range records[0].Headers {
		got[header.Key] = string(header.Value)
	}
	e := events[0]
	equal(t, "record", got, map[string]string{
		"key": "alice", "value": string(e.Body), "id": e.ID, "type": e.Type,
		"writ-source": "default/account/alice", "writ-epoch": "1", "writ-sequence": "1", "writ-time": e.Time.UTC().Format(time.RFC3339Nano),
	})
	if age := time.Since(records[0].Timestamp); age < 0 || age > time.Hour {
		t.Errorf("the record has the time %v, and its event %v", records[0].Timestamp, e.Time)
	}
}

func TestKafkaAway(t *testing.T) {
	t.Parallel()
	c := open(t, "kafka", `{"brokers": ["`+nobodyListens(t)+`"]}`, nil)
	says(t, c.Check(within(t)), "refused")
	says(t, send(t, c, "unknown", lane("a", 2)...).Reason, "refused")
}

func TestKafkaLogin(t *testing.T) {
	t.Parallel()
	_, config := trusted(t)
	for _, mechanism := range []string{"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"} {
		cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.AllowAutoTopicCreation(), kfake.TLS(config),
			kfake.EnableSASL(), kfake.Superuser(mechanism, servers.User, servers.Password))
		must(t, err)
		t.Cleanup(cluster.Close)
		settings := `{"brokers": ["` + cluster.ListenAddrs()[0] + `"], "tls": true, "sasl": "` + mechanism + `", "user": "writ", "password": "secret:password"}`
		send(t, open(t, "kafka", settings, secrets()), "taken", lane("a", 1)...)
		equal(t, "a wrong password fails", open(t, "kafka", settings, secrets("password", "wrong")).Check(within(t)) != nil, true)
	}
}

func TestNATSMessages(t *testing.T) {
	t.Parallel()
	addr, messages := newStream(t)
	login := `{"servers": ["` + addr + `"], "user": "writ", "password": "secret:password", `
	c := open(t, "nats", login+`"subject": "events.{key}"}`, secrets())
	events := lane("a.>", 3)
	events[1].Body = make([]byte, 100<<10) // too large for the stream
	send(t, c, "taken refused", events...)
	events[1].Body = make([]byte, 2<<20) // and for the server
	send(t, c, "replayed refused", events...)
	got := messages()
	equal(t, "messages", []any{len(got), got[0].Subject, got[0].Header.Get("Nats-Msg-Id")}, []any{1, "events.a%2E%3E", events[0].ID})

	astray := open(t, "nats", login+`"subject": "other.{key}"}`, secrets())
	says(t, send(t, astray, "trouble", events...).Reason, "no stream listens to other.")
	says(t, astray.Check(within(t)), "no stream")
}

func TestRedisRefusesReplacedClusters(t *testing.T) {
	t.Parallel()
	addr := servers.Redis(t)
	refusesReplacedClusters(t, open(t, "redis", `{"server": "`+addr+`", "user": "default", "password": "secret:password", "stream": "all"}`, secrets()))
	equal(t, "entries", redisCLI(t, addr, "XLEN", "all"), []string{"4"})
}

func TestRedisStream(t *testing.T) {
	t.Parallel()
	_, config := trusted(t)
	addr := servers.Redis(t)
	c := open(t, "redis", `{"server": "`+proxy(tls.NewListener(servers.Listen(t), config), addr, "", always)+`", "tls": true,
		"user": "default", "password": "secret:password", "database": 2, "stream": "of:{key}", "max_length": 100}`, secrets())
	redisCLI(t, addr, "-n", "2", "SET", "of:a", "no stream")
	says(t, send(t, c, "trouble", lane("a", 2)...).Reason, "WRONGTYPE")
	redisCLI(t, addr, "-n", "2", "DEL", "of:a")
	send(t, c, "taken taken", lane("a", 2)...)

	equal(t, "trimmed", redisCLI(t, addr, "-n", "2", "XTRIM", "of:a", "MAXLEN", "0"), []string{"2"})
	send(t, c, "replayed replayed taken", lane("a", 3)...)
	e := lane("a", 1)[0]
	e.Cluster = "a later one"
	send(t, c, "taken", e)
}
