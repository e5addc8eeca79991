package chaos

import (
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"writ/connectors"
	"writ/connectors/webhook"
	sourcev1 "writ/proto/writ/source/v1"
	"writ/test/servers"
)

const sourceRoutes = `"routes": {"in": {"kind": "account", "command": "Deposit"}, "out": {"kind": "account", "command": "Withdraw"}, "noise": "ignore"}`

func TestProcessSourceKafka(t *testing.T) {
	beside(t)
	broker := servers.Kafka(t, 3, "in")
	killReaders(t, "", fmt.Sprintf(`"kafka": {"brokers": [%q], "topic": "in"}`, broker.ListenAddrs()[0]), func(records []connectors.Record) {
		servers.Produce(t, broker, "in", records...)
	})
}

func TestProcessSourcePostgres(t *testing.T) {
	beside(t)
	db := servers.Postgres(t)
	manual, err := os.ReadFile("../../docs/guides/sources.md")
	must(t, err)
	r := killReaders(t, db.URL, `"postgres": {"url": "secret:s", "table": "outbox"}`, func(records []connectors.Record) {
		if manual != nil {
			db.Query(t, string(regexp.MustCompile("(?s)```sql\n(.*?)```").FindSubmatch(manual)[1]))
			manual = nil
		}
		var rows []string
		for _, r := range records {
			rows = append(rows, fmt.Sprintf("('%s', '%s', '%s')", r.Key, r.Type, r.Body))
		}
		db.Query(t, "insert into outbox (aggregateid, type, payload) values "+strings.Join(rows, ","))
	})
	db.Query(t, "alter table outbox rename to away")
	r.awaitSource("a failure", func(s *sourcev1.StatusResponse) bool {
		return strings.Contains(s.GetIntake().GetFailure(), "does not exist")
	})
	r.sourceLeader(`writ_source_failing{source="in"} 1`)
	r.writ(0, "not ready", "sources", "list")
	db.Query(t, "alter table away rename to outbox")
	r.sourceLeader(`writ_source_failing{source="in"} 0`)
	r.writ(1, "writ sources pause in", "sources", "seek", "in", "--to", "earliest", "--yes")

	db.Query(t, "truncate outbox")
	r.sourceLeader(`writ_source_stopped{source="in"} 1`)
	r.writ(1, "not ready", "sources", "check")
	r.writ(1, "add --yes", "sources", "seek", "in", "--to", "earliest")
	r.writ(0, "stopped: ", "sources", "status", "in")
	r.writ(0, "the start", "sources", "seek", "in", "--to", "earliest", "--yes")
	r.writ(0, "ready", "sources", "check")
}

// killReaders kills the intake's leader in the middle of its work. Each
// withdrawal needs the deposit before it, so that a wrong order shows as a rejection.
func killReaders(t *testing.T, secret, system string, write func([]connectors.Record)) *rig {
	t.Helper()
	r, file := withSource(t, nil, secret, system+", "+sourceRoutes)
	rounds, pairs := pick(1, 5), pick(550, 10000)
	var accounts []string
	for i := range 50 {
		accounts = append(accounts, fmt.Sprint("a", i))
	}
	record := func(key, typ, amount string) connectors.Record {
		return connectors.Record{Key: key, Type: typ, Body: []byte(`{"currency": "EUR", "amount_minor": ` + amount + `}`)}
	}
	var records []connectors.Record
	for i := range pairs {
		records = append(records, record(accounts[i%50], "in", "1000001"), record(accounts[i%50], "out", "1000000"))
		if i%50 == 0 {
			records = append(records, record("a0", "in", "1.5"), record("a0", "out", "1000000"), record("a0", "noise", "1"))
		}
	}
	write(records[:2])
	r.writ(0, "created", "sources", "set", "-f", file)
	r.writ(0, "", "sources", "check")
	odd, each := uint64(rounds*pairs/50), uint64(2*pairs+pairs/50)
	for round := range uint64(rounds) {
		leader := r.sourceLeader("writ_source_failing{")
		write(records)
		s := r.awaitSource("the first batch", func(s *sourcev1.StatusResponse) bool { return s.GetIntake().GetCommands() > 2+round*each })
		r.kill(leader)
		t.Logf("killed %s after %d of %d commands were read", leader, s.GetIntake().GetCommands(), 2+(round+1)*each)
		r.awaitSource("the next reader", func(s *sourcev1.StatusResponse) bool { return s.GetIntake().GetCommands() >= 2+(round+1)*each })
		r.up(leader)
	}
	r.audit() // waits until all events are applied
	r.awaitSource("all counts", func(s *sourcev1.StatusResponse) bool {
		in := s.GetIntake()
		return in.GetCommands() == 2+uint64(rounds)*each && in.GetUnreadable() == odd && in.GetRejected() == odd && in.GetIgnored() == odd
	})
	if list := r.writ(0, "", "sources", "status", "in", "--from", "1"); strings.Count(list, "digits alone") != int(odd) || strings.Count(list, "account/a0") != int(odd) {
		t.Errorf("not all %d problems are listed:\n%s", 2*odd, list)
	}
	for name, b := range r.balances(within(t, time.Minute), accounts) {
		if want := int64(odd) + map[string]int64{"a0": 1}[name]; b.Amount != want {
			t.Errorf("%s has %d, want %d", name, b.Amount, want)
		}
	}
	return r
}

func TestProcessSourceWebhook(t *testing.T) {
	beside(t)
	key := []byte("0123456789abcdef")
	r, file := withSource(t, []string{"n1"}, base64.StdEncoding.EncodeToString(key), `"webhook": {"secret": "secret:s", "retry_horizon": "3d"},
		"routes": {"paid": {"kind": "account", "command": "Deposit", "id": "/to", "fields": "/data"}, "*": "ignore"}`)
	r.writ(1, "--kind account=73h", "sources", "set", "-f", file)
	r.writ(0, "", "contract", "set", "--kind", "account=73h")
	r.writ(0, "created", "sources", "set", "-f", file)
	r.writ(1, "source in: ", "contract", "set", "--kind", "account=24h")
	r.writ(4, "only read", "submit", "--kind", "writ.intake", "--id", "in", "--key", "k", "--command", "writ.source.v1.Batch")
	r.writ(4, "only read", "cancel", "--kind", "writ.intake", "--id", "in", "--key", "k", "--command", "writ.source.v1.Problem")

	send := func(key []byte, id, typ, amount, want string) {
		t.Helper()
		body, now := fmt.Sprintf(`{"type": %q, "to": "a", "data": {"amount_minor": %s, "currency": "EUR"}}`, typ, amount), fmt.Sprint(time.Now().Unix())
		got := r.web("n1", "POST", "/in/in", body, http.Header{
			"Webhook-Id": {id}, "Webhook-Timestamp": {now}, "Webhook-Signature": {webhook.Sign(key, id, now, []byte(body))},
		})
		if !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("webhook %s %s: %s; want %s", id, body, got, want)
		}
	}
	send(key, "1", "paid", "5", `^200 {"executed":"yes","replayed":false}`)
	r.kill("n1")
	r.up("n1")
	for range 2 { // a retry is not listed again
		send(key, "1", "paid", "5", `^200 {"executed":"yes","replayed":true}`)
		send([]byte("another key"), "2", "paid", "5", "^401")
		send(key, "3", "paid", "-5", `^200.*"rejected":true`)
		send(key, "4", "paid", "5.00", "^400.*digits alone")
		send(key, "5", "viewed", "5", "^200.*IGNORED")
	}
	r.writ(0, "", "sources", "pause", "in")
	send(key, "6", "paid", "5", "^503.*paused")
	r.writ(0, "1 rejected, 1 unreadable", "sources", "status", "in")
	r.sourceLeader(`writ_source_webhooks_total{outcome="unsigned",source="in"} 2`)
	if b := r.balances(within(t, time.Minute), []string{"a"})["a"]; b.Amount != 5 {
		t.Errorf("the account has %d, want 5", b.Amount)
	}
}

// withSource starts nodes that have the secret "s", and writes a file that defines the source "in".
func withSource(t *testing.T, nodes []string, secret, definition string) (r *rig, file string) {
	t.Helper()
	dir := t.TempDir()
	file = filepath.Join(dir, "sources.json")
	must(t, os.WriteFile(filepath.Join(dir, "s"), []byte(secret), 0o600))
	must(t, os.WriteFile(file, []byte(`{"in": {`+definition+`}}`), 0o600))
	// Small batches, so that a kill comes while some of them are still to be read.
	limits := filepath.Join(dir, "limits.json")
	must(t, os.WriteFile(limits, fmt.Appendf(nil, `{"entities": {"Rows": %d}}`, pick(3, 100)), 0o600))
	return start(t, ProcessConfig{Nodes: nodes, Args: []string{"--secrets", dir, "--shards", "2", "--limits", limits}}), file
}

// writ runs a subcommand, which must end with a status and say something.
func (r *rig) writ(code int, says string, args ...string) string {
	r.t.Helper()
	res, err := r.cli.Run(within(r.t, time.Minute), append(args, "--addr", r.addr())...)
	out := string(res.Stdout) + string(res.Stderr)
	if err != nil || res.Code != code || !strings.Contains(out, says) {
		r.t.Fatalf("writ %v: %v, status %d: %s; want status %d and %q", args, err, res.Code, out, code, says)
	}
	return out
}

// web gives status and body of the answer to a request.
func (r *rig) web(node, method, path, body string, header http.Header) string {
	r.t.Helper()
	req, err := http.NewRequestWithContext(within(r.t, time.Minute), method, "http://"+r.cluster.Addrs(node).HTTP+path, strings.NewReader(body))
	must(r.t, err)
	req.Header = header
	res, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Do(req)
	must(r.t, err)
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	must(r.t, err)
	return fmt.Sprintf("%d %s", res.StatusCode, text)
}

// sourceLeader waits for the node that shows a metric.
func (r *rig) sourceLeader(metric string) (leader string) {
	r.t.Helper()
	must(r.t, eventually(within(r.t, 2*time.Minute), "metrics", func(context.Context) error {
		for _, leader = range r.running() {
			if strings.Contains(r.web(leader, "GET", "/metrics", "", nil), metric) {
				return nil
			}
		}
		return fmt.Errorf("no node shows %s", metric)
	}))
	return leader
}

func (r *rig) awaitSource(what string, done func(*sourcev1.StatusResponse) bool) *sourcev1.StatusResponse {
	r.t.Helper()
	s := &sourcev1.StatusResponse{}
	must(r.t, eventually(within(r.t, 2*time.Minute), what, func(ctx context.Context) error {
		res, err := r.cli.Run(ctx, "sources", "status", "in", "--json", "--addr", r.cluster.Addrs(r.running()[0]).GRPC)
		if err == nil && (protojson.Unmarshal(res.Stdout, s) != nil || !done(s)) {
			err = fmt.Errorf("%v %s", s.GetIntake(), res.Stderr)
		}
		return err
	}))
	return s
}
