package connectors_test

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"writ/test/servers"
)

// receiver is a running server, and how a connector reaches it.
type receiver struct {
	connector string
	addr      string
	settings  string // with ADDR for the address
	secret    string // the value of the secret that has the connector's name, also with ADDR
	once      bool   // it stops duplicates
	// effects are the bodies of the events that took effect, each lane's in their order.
	effects func() []string
	db      *servers.Database
}

func (r receiver) at(text string) string { return strings.ReplaceAll(text, "ADDR", r.addr) }

// receivers start the servers, which ask next what to do with each answer.
var receivers = map[string]func(t *testing.T, next func() answerFault) receiver{
	"http": processor, "webhook": subscriber, "kafka": broker, "postgres": database,
	"nats": jetStream, "s3": minio, "versitygw": versitygw, "mail": mailbox, "redis": redisStream,
}

// needBuiltServers leaves a test to the long run, because its server takes minutes to build.
func needBuiltServers(t *testing.T) {
	t.Helper()
	if os.Getenv("WRIT_LONG") == "" {
		t.Skip(`only with WRIT_LONG=1, after "scripts/install-tool versitygw"`)
	}
}

func serve(tb testing.TB, handler http.HandlerFunc) (addr string) {
	tb.Helper()
	server := httptest.NewServer(handler)
	tb.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// journal is the effects of an HTTP server, which handles one whole request at a time.
type journal struct {
	mu     sync.Mutex
	bodies []string
}

func (j *journal) effects() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.bodies)
}

func (j *journal) handler(handle func(w http.ResponseWriter, r *http.Request, body string)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if body, err := io.ReadAll(r.Body); err == nil {
			j.mu.Lock()
			defer j.mu.Unlock()
			handle(w, r, string(body))
		}
	}
}

// charge acts once for each key, as a card processor does.
func (j *journal) charge(t *testing.T) http.HandlerFunc {
	t.Helper()
	keys := map[string]string{}
	return j.handler(func(w http.ResponseWriter, r *http.Request, body string) {
		key := r.Header.Get("Idempotency-Key")
		switch first, known := keys[key]; {
		case r.Header.Get("Authorization") != "Bearer "+servers.Password:
			http.Error(w, "no such key: "+r.Header.Get("Authorization"), http.StatusUnauthorized)
		case !known:
			keys[key], j.bodies = body, append(j.bodies, body)
		case first != body:
			t.Errorf("key %q came with %s, and then with %s", key, first, body)
		default:
			w.Header().Set("Idempotent-Replayed", "true")
		}
	})
}

const processorSettings = `{"url": "http://ADDR/charges", "bearer": "secret:http", "key_window": "24h"}`

func processor(t *testing.T, next func() answerFault) receiver {
	t.Helper()
	var j journal
	return receiver{
		connector: "http", addr: proxy(servers.Listen(t), serve(t, j.charge(t)), "POST /", next),
		settings: processorSettings, secret: servers.Password, once: true, effects: j.effects,
	}
}

var signingSecret = "whsec_" + base64.StdEncoding.EncodeToString([]byte(servers.Password))

// signedBy verifies a webhook without the connector's code.
func signedBy(key string, h http.Header, body string) bool {
	mac := hmac.New(sha256.New, []byte(key))
	mac.Write([]byte(h.Get("webhook-id") + "." + h.Get("webhook-timestamp") + "." + body))
	return slices.Contains(strings.Fields(h.Get("webhook-signature")), "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
}

func subscriber(t *testing.T, next func() answerFault) receiver {
	t.Helper()
	var j journal
	ids := map[string]string{}
	addr := serve(t, j.handler(func(w http.ResponseWriter, r *http.Request, body string) {
		var envelope struct{ Data json.RawMessage }
		if !signedBy(servers.Password, r.Header, body) || json.Unmarshal([]byte(body), &envelope) != nil {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		data, id := string(envelope.Data), r.Header.Get("webhook-id")
		if first, known := ids[data]; known && first != id {
			t.Errorf("%s came as %s, and then as %s", data, first, id)
		}
		ids[data], j.bodies = id, append(j.bodies, data)
	}))
	return receiver{
		connector: "webhook", addr: proxy(servers.Listen(t), addr, "POST /", next),
		settings: `{"url": "http://ADDR/events", "secret": "secret:webhook"}`, secret: signingSecret, effects: j.effects,
	}
}

func broker(t *testing.T, next func() answerFault) receiver {
	t.Helper()
	const topic = "outbox.event.account"
	cluster := servers.Kafka(t, 4, topic)
	// With this error the broker has appended the records.
	cluster.Fault(kfake.Fault{
		Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.RequestTimedOut, Count: -1,
		When: func(kmsg.Request) bool { return next() != answered },
	})
	return receiver{
		connector: "kafka", addr: cluster.ListenAddrs()[0], settings: `{"brokers": ["ADDR"]}`,
		effects: func() (bodies []string) {
			for _, record := range servers.Records(t, cluster, topic) {
				bodies = append(bodies, string(record.Value))
			}
			return bodies
		},
	}
}

func database(t *testing.T, next func() answerFault) receiver {
	t.Helper()
	db := servers.Postgres(t)
	db.Query(t, "create table effects (n serial, key text, body jsonb)")
	return receiver{
		connector: "postgres", addr: proxy(servers.Listen(t), db.Addr, "commit\x00", next),
		settings: `{"url": "secret:postgres", "statement": "insert into effects (key, body) values (@key, @body)"}`,
		secret:   strings.Replace(db.URL, db.Addr, "ADDR", 1), once: true, db: db,
		effects: func() []string { return db.Query(t, "select body from effects order by n") },
	}
}

// newStream starts NATS with a stream for events.*.
func newStream(t *testing.T) (addr string, messages func() []*nats.RawStreamMsg) {
	t.Helper()
	addr = servers.NATS(t)
	conn, err := nats.Connect(addr, nats.UserInfo(servers.User, servers.Password), nats.Timeout(timeout))
	must(t, err)
	t.Cleanup(conn.Close)
	js, err := conn.JetStream(nats.MaxWait(timeout))
	must(t, err)
	_, err = js.AddStream(&nats.StreamConfig{Name: "events", Subjects: []string{"events.*"}, Duplicates: 10 * timeout, MaxMsgSize: 64 << 10})
	must(t, err)
	return addr, func() (all []*nats.RawStreamMsg) {
		info, err := js.StreamInfo("events")
		must(t, err)
		for n := range info.State.Msgs {
			message, err := js.GetMsg("events", n+1)
			must(t, err)
			all = append(all, message)
		}
		return all
	}
}

func jetStream(t *testing.T, next func() answerFault) receiver {
	t.Helper()
	addr, messages := newStream(t)
	return receiver{
		connector: "nats", addr: proxy(servers.Listen(t), addr, "HPUB events", next),
		settings: `{"servers": ["ADDR"], "subject": "events.{key}", "user": "writ", "password": "secret:nats"}`,
		secret:   servers.Password, once: true,
		effects: func() (bodies []string) {
			for _, message := range messages() {
				bodies = append(bodies, string(message.Data))
			}
			return bodies
		},
	}
}

const bucketSettings = `{"url": "http://ADDR/events", "access_key": "writ", "secret_key": "secret:s3"}`

func minio(t *testing.T, next func() answerFault) receiver {
	t.Helper()
	return bucketAt(t, servers.MinIO(t, "events"), next)
}

func versitygw(t *testing.T, next func() answerFault) receiver {
	t.Helper()
	needBuiltServers(t)
	addr, _ := servers.S3(t, "events")
	return bucketAt(t, addr, next)
}

func bucketAt(t *testing.T, addr string, next func() answerFault) receiver {
	t.Helper()
	return receiver{
		connector: "s3", addr: proxy(servers.Listen(t), addr, "PUT /", next),
		settings: bucketSettings, secret: servers.Password, once: true,
		effects: func() (bodies []string) {
			store := openBucket(t, addr, "events", servers.Password)
			objects, err := store.List(t.Context()) // in the order of their names
			must(t, err)
			for _, object := range objects {
				stored, err := store.Get(t.Context(), object.Name)
				must(t, err)
				body, err := io.ReadAll(stored)
				must(t, err)
				bodies = append(bodies, string(body))
			}
			return bodies
		},
	}
}

func mailbox(t *testing.T, next func() answerFault) receiver {
	t.Helper()
	box := servers.SMTP(t, "")
	return receiver{
		connector: "mail", addr: proxy(servers.Listen(t), box.Addr, "\r\n.\r\n", next), secret: servers.Password,
		settings: `{"server": "ADDR", "tls": "none", "user": "writ", "password": "secret:mail",
			"from": "writ@example.com", "to": "books@example.com", "unknown": "repeat", "repeats": 100, "repeat_after": "20ms"}`,
		effects: func() (bodies []string) {
			ids := map[string]string{}
			for _, mail := range box.Mails(t) {
				body, id := mail.Parts["text/plain"], mail.Headers["Message-ID"]
				if first, known := ids[body]; known && first != id {
					t.Errorf("%s came as %s, and then as %s", body, first, id)
				}
				ids[body], bodies = id, append(bodies, body)
			}
			return bodies
		},
	}
}

// redisCLI gives the lines that Redis's own client prints.
func redisCLI(t *testing.T, addr string, command ...string) []string {
	t.Helper()
	host, port, _ := net.SplitHostPort(addr)
	out, err := exec.Command("redis-cli", append([]string{"-h", host, "-p", port, "-a", servers.Password, "--raw"}, command...)...).Output()
	must(t, err)
	return strings.Split(strings.TrimSpace(string(out)), "\n")
}

func redisStream(t *testing.T, next func() answerFault) receiver {
	t.Helper()
	addr := servers.Redis(t)
	return receiver{
		connector: "redis", addr: proxy(servers.Listen(t), addr, "XADD", next),
		settings: `{"server": "ADDR", "stream": "events", "password": "secret:redis"}`, secret: servers.Password, once: true,
		effects: func() (bodies []string) {
			lines := redisCLI(t, addr, "XRANGE", "events", "-", "+")
			for i, line := range lines {
				if line == "body" {
					bodies = append(bodies, lines[i+1])
				}
			}
			return bodies
		},
	}
}

// verify wants the amounts 1 to n of every lane, in this order, and counts the duplicates
// of a receiver that may have some. The reference in a body names its lane.
func (r receiver) verify(t *testing.T, lanes, n int) (duplicates int) {
	t.Helper()
	reached := map[string]int64{}
	for _, body := range r.effects() {
		var event struct {
			Reference string
			Amount    json.Number `json:"amount_minor"`
		}
		must(t, json.Unmarshal([]byte(body), &event))
		amount, err := event.Amount.Int64()
		must(t, err)
		switch last := reached[event.Reference]; {
		case amount == last+1:
			reached[event.Reference] = amount
		case amount <= last && !r.once:
			duplicates++
		default:
			t.Fatalf("%s: in lane %q, %d follows %d", r.connector, event.Reference, amount, last)
		}
	}
	for lane, last := range reached {
		equal(t, fmt.Sprintf("%s: events of lane %q", r.connector, lane), last, int64(n))
	}
	equal(t, r.connector+": lanes", len(reached), lanes)
	return duplicates
}
