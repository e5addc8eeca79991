package connectors_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"writ/connectors"
	"writ/test/servers"
)

func TestDeclinedStatuses(t *testing.T) {
	t.Parallel()
	addr := serve(t, func(w http.ResponseWriter, r *http.Request) {
		status, _ := strconv.Atoi(r.URL.Path[1:])
		w.WriteHeader(status)
	})
	c, e := open(t, "http", `{"url": "http://`+addr+`", "key_window": "1h", "declined": [403, 404]}`, nil), lane("a", 1)[0]
	for status, declined := range map[string]bool{"403": true, "404": true, "400": false, "402": false, "409": false} {
		e.Path = status
		got := send(t, c, "refused", e)
		equal(t, status+": answered, parked", []bool{got.Answer != nil, got.Park}, []bool{declined, !declined})
	}
}

func TestKafkaCheck(t *testing.T) {
	t.Parallel()
	allow := func(topic string, operation kmsg.ACLOperation) kfake.ACL {
		return kfake.ACL{Resource: kmsg.ACLResourceTypeTopic, Name: topic, Pattern: kmsg.ACLResourcePatternTypeLiteral, Operation: operation, Allow: true}
	}
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "of.account", "of.order"), kfake.EnableSASL(), kfake.EnableACLs(),
		kfake.User("PLAIN", servers.User, servers.Password, allow("*", kmsg.ACLOperationDescribe), allow("of.account", kmsg.ACLOperationWrite)))
	must(t, err)
	t.Cleanup(cluster.Close)
	for _, c := range [][3]string{ // the setting, the subscribed kind, and the problem
		{"of.account", "", "<nil>"},
		{"missing", "", "does not exist"},
		{"of.order", "", "WRITE"},
		{"of.{source.kind}", "account", "<nil>"},
		{"of.{source.kind}", "stock", "topic of.stock: it does not exist"},
		{"of.{source.kind}", "", "<nil>"},
		{"to.{key}", "", "does not exist"},
	} {
		producer := open(t, "kafka", `{"brokers": ["`+cluster.ListenAddrs()[0]+`"], "sasl": "PLAIN", "user": "writ", "password": "secret:password", "topic": "`+c[0]+`"}`, secrets())
		says(t, producer.(connectors.SampleChecker).CheckSamples(within(t), []connectors.Event{{SourceKind: c[1]}}), c[2])
	}

	creating, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.AllowAutoTopicCreation(), kfake.BrokerConfigs(map[string]string{"auto.create.topics.enable": "true"}))
	must(t, err)
	t.Cleanup(creating.Close)
	must(t, open(t, "kafka", `{"brokers": ["`+creating.ListenAddrs()[0]+`"], "topic": "later"}`, nil).Check(within(t)))
	equal(t, "partitions that the check has created", len(creating.PartitionInfos("later")), 0)
}

func TestKafkaCompression(t *testing.T) {
	t.Parallel()
	cluster, e := servers.Kafka(t, 1, "t"), lane("a", 1)[0]
	e.Body = make([]byte, 10<<10)
	for i, c := range []struct {
		setting string
		legacy  bool
		codec   uint8
	}{{"", false, 0}, {"", true, 2}, {`"compression": "none",`, true, 0}, {`"compression": "zstd",`, false, 4}} {
		producer := open(t, "kafka", `{`+c.setting+`"brokers": ["`+cluster.ListenAddrs()[0]+`"], "topic": "t"}`, nil)
		if c.legacy {
			equal(t, "warned", len(producer.(connectors.Legacy).UseLegacyDefaults()) > 0, c.setting == "")
		}
		send(t, producer, "taken", e)
		equal(t, fmt.Sprint("codec of ", c), servers.Records(t, cluster, "t")[i].Attrs.CompressionType(), c.codec)
	}
}

func TestNATSCheckOfAFullStream(t *testing.T) {
	t.Parallel()
	addr := servers.NATSWith(t, "")
	addStream(t, addr, &nats.StreamConfig{Name: "s", Discard: nats.DiscardNew, MaxMsgs: 1})
	c := open(t, "nats", `{"servers": ["`+addr+`"], "subject": "s"}`, nil)
	must(t, c.Check(within(t)))
	send(t, c, "taken trouble", lane("a", 2)...)
	says(t, c.Check(within(t)), "is full")
}

func TestRedisPermissions(t *testing.T) {
	t.Parallel()
	addr := servers.Redis(t)
	settings := `{"server": "` + addr + `", "user": "sink", "password": "secret:password", "stream": `
	c := open(t, "redis", settings+`"of:a"}`, secrets())
	for _, missing := range []string{"HGET", "HSET", "XADD"} {
		redisCLI(t, addr, "ACL", "SETUSER", "sink", "reset", "on", ">"+servers.Password, "~of:a", "~writ:lanes:{of:a}", "+EVAL", "+HGET", "+HSET", "+XADD", "-"+missing)
		says(t, c.Check(within(t)), missing)
		send(t, c, "trouble", lane("a", 1)...)
		equal(t, "entries without "+missing, redisCLI(t, addr, "XLEN", "of:a"), []string{"0"})
	}
	redisCLI(t, addr, "ACL", "SETUSER", "sink", "+XADD") // and neither SELECT nor PING
	redisCLI(t, addr, "FLUSHALL")
	must(t, c.Check(within(t)))
	must(t, open(t, "redis", settings+`"of:{key}"}`, secrets()).Check(within(t)))
	says(t, open(t, "redis", settings+`"other"}`, secrets()).Check(within(t)), "key")
	equal(t, "keys after the checks", redisCLI(t, addr, "DBSIZE"), []string{"0"})
	send(t, c, "taken", lane("a", 1)...)

	redisCLI(t, addr, "REPLICAOF", "127.0.0.1", strings.Split(nobodyListens(t), ":")[1])
	says(t, c.Check(within(t)), "READONLY")
}

func postgresSetup(t *testing.T, db *servers.Database) {
	t.Helper()
	db.Query(t, "create schema setup; create table setup.t (n int); create user sink password 'p'; grant usage on schema setup to sink")
	url := "postgres://sink:p@" + db.Addr + "/postgres?sslmode=disable&search_path=setup"
	c := open(t, "postgres", `{"url": "secret:db", "statement": "insert into t values (@sequence)"}`, secrets("db", url))
	says(t, c.Check(within(t)), "may not create")
	db.Query(t, "grant create on schema setup to sink")
	says(t, c.Check(within(t)), "permission denied for table t")
	db.Query(t, "grant insert on setup.t to sink")
	must(t, c.Check(within(t)))
	send(t, c, "taken", lane("a", 1)...)
	db.Query(t, "revoke insert on setup.processed_events from sink")
	says(t, c.Check(within(t)), "SELECT and INSERT")
	db.Query(t, "grant insert on setup.processed_events to sink")

	// A session stays read-only for good, like one to a standby, and a new one is not.
	for _, first := range []string{"check", "send"} {
		db.Query(t, "alter user sink set default_transaction_read_only = on")
		c := open(t, "postgres", `{"url": "secret:db", "statement": "insert into t values (@sequence)"}`, secrets("db", url))
		if first == "check" {
			says(t, c.Check(within(t)), "read-only")
		} else {
			says(t, send(t, c, "trouble", lane(first, 1)...).Reason, "25006")
		}
		db.Query(t, "alter user sink reset default_transaction_read_only")
		send(t, c, "taken", lane(first, 1)...)
	}
	equal(t, "rows", db.Query(t, "select count(*) from setup.t"), []string{"3"})
}

func TestMailProviders(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts servers that are not written in Go")
	}
	box := servers.SMTPOffering(t, "LOGIN")
	settings := func(box *servers.Mailbox, from, login string) string {
		return `{"server": "` + box.Addr + `", "tls": "none", "user": "writ", "from": "` + from + `", ` + cmp.Or(login, `"password": "secret:password"`) + `}`
	}
	to := func(address string) connectors.Event {
		e := lane("a", 1)[0]
		e.Body, _ = json.Marshal(map[string]string{"to": address})
		return e
	}
	c := open(t, "mail", settings(box, "shop@münchen.example", ""), secrets())
	must(t, c.Check(within(t)))
	send(t, c, "taken", to("Zoë <info@Bücher.example>"))
	got := box.Mails(t)[0]
	equal(t, "domains", []string{got.Recipients[0], got.Headers["To"], got.Headers["From"]},
		[]string{"info@xn--bcher-kva.example", "Zoë <info@xn--bcher-kva.example>", "<shop@xn--mnchen-3ya.example>"})
	says(t, send(t, c, "trouble", to("quota@example.com")).Reason, "5.4.5")
	equal(t, "an unverified sender parks", send(t, c, "refused", to("sandbox@example.com")).Park, true)
	says(t, open(t, "mail", settings(box, "nobody@example.com", ""), secrets()).Check(within(t)), "sender nobody@")
	says(t, open(t, "mail", settings(box, "a@example.com", ""), secrets("password", "wrong")).Check(within(t)), "535")
	equal(t, "time for the final reply", c.Promise().Timeout > 10*time.Minute, true)

	oauthOnly := servers.SMTPOffering(t, "XOAUTH2")
	says(t, open(t, "mail", settings(oauthOnly, "a@example.com", ""), secrets()).Check(within(t)), "mechanisms: XOAUTH2")
	send(t, open(t, "mail", settings(oauthOnly, "a@example.com", tokenEndpoint(t)), secrets()), "taken", to("b@example.com"))
}
