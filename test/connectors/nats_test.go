package connectors_test

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"writ/test/servers"
)

// addStream waits until JetStream is available, and creates a stream.
func addStream(t *testing.T, addr string, config *nats.StreamConfig, options ...nats.Option) nats.JetStreamContext {
	t.Helper()
	conn, err := nats.Connect(addr, append(options, nats.Timeout(timeout))...)
	must(t, err)
	t.Cleanup(conn.Close)
	js, err := conn.JetStream()
	must(t, err)
	for ctx := within(t); ; <-time.After(100 * time.Millisecond) {
		if _, err := js.AddStream(config); err == nil || ctx.Err() != nil {
			must(t, err)
			return js
		}
	}
}

// The replies are those of a replicated stream in NATS 2.10 and 2.11.
func TestNATSDuplicateThatIsNotStored(t *testing.T) {
	t.Parallel()
	addr := servers.NATSWith(t, "")
	conn, err := nats.Connect(addr, nats.Timeout(timeout))
	must(t, err)
	t.Cleanup(conn.Close)
	_, err = conn.Subscribe("echo", func(m *nats.Msg) { _ = m.Respond(m.Data) })
	must(t, err)
	must(t, conn.FlushTimeout(timeout))
	c, e := open(t, "nats", `{"servers": ["`+addr+`"], "subject": "echo"}`, nil), lane("a", 1)[0]
	for reply, want := range map[string]string{
		`{"stream": "s", "seq": 0, "duplicate": true}`:               "unknown",
		`{"stream": "s", "seq": 7, "duplicate": true}`:               "replayed",
		`{"stream": "s", "error": {"code": 409, "err_code": 10158}}`: "unknown",
	} {
		e.Body = []byte(reply)
		send(t, c, want, e)
	}
}

func TestNATSReplicatedStream(t *testing.T) {
	t.Parallel()
	needBuiltServers(t)
	addrs := servers.NATSCluster(t, `authorization {users: [{user: writ, password: `+servers.Password+`},
		{user: limited, password: `+servers.Password+`, permissions: {publish: {deny: "events.>"}}}]}`)
	config := &nats.StreamConfig{Name: "events", Subjects: []string{"events.*"}, Replicas: 3, Discard: nats.DiscardNew, MaxMsgs: 2, Duplicates: 5 * time.Second}
	js := addStream(t, addrs[0], config, nats.UserInfo(servers.User, servers.Password))
	settings := `{"servers": ["` + strings.Join(addrs, `", "`) + `"], "subject": "events.{key}", "password": "secret:password", "user": `
	c, events := open(t, "nats", settings+`"writ"}`, secrets()), lane("a", 3)
	says(t, open(t, "nats", settings+`"limited"}`, secrets()).Check(within(t)), "may not publish")

	ctx := within(t)
	deliver := func(i int) {
		for !c.Send(ctx, events[i:i+1])[0].Outcome.Done() {
			must(t, ctx.Err())
			<-time.After(100 * time.Millisecond)
		}
	}
	deliver(0)
	deliver(1)
	for range 3 {
		if got := c.Send(ctx, events[2:])[0]; got.Outcome.Done() {
			t.Fatalf("a full stream has the event: %v", got.Outcome)
		}
	}
	says(t, c.Check(ctx), "is full")
	config.MaxMsgs = 10
	_, err := js.UpdateStream(config, nats.Context(ctx))
	must(t, err)
	deliver(2)
	stored, err := js.GetMsg("events", 3, nats.Context(ctx))
	must(t, err)
	equal(t, "the third message", stored.Header.Get("id"), events[2].ID)
}
