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

	"writ/base/credential"
	sourcev1 "writ/proto/writ/source/v1"
	"writ/test/servers"
)

// The subcommands and metrics follow a source whose table disappears, and is then emptied.
func TestProcessSourcePostgres(t *testing.T) {
	beside(t)
	db := servers.Postgres(t)
	manual, err := os.ReadFile("../../docs/guides/sources.md")
	must(t, err)
	db.Query(t, string(regexp.MustCompile("(?s)```sql\n(.*?)```").FindSubmatch(manual)[1]))
	db.Query(t, `insert into outbox (aggregateid, type, payload) values ('a', 'in', '{"currency": "EUR", "amount_minor": 1.5}')`)
	r, file := withSource(t, db.URL, `"postgres": {"url": "secret:s", "table": "outbox"}, "routes": {"in": {"kind": "account", "command": "Deposit"}}`)
	r.writ(0, "created", "sources", "set", "-f", file)
	r.awaitSource("the first record", func(s *sourcev1.StatusResponse) bool { return s.GetIntake().GetUnreadable() == 1 })
	r.writ(0, "digits alone", "sources", "status", "in", "--from", "1")

	db.Query(t, "alter table outbox rename to away")
	r.awaitSource("a failure", func(s *sourcev1.StatusResponse) bool {
		return strings.Contains(s.GetIntake().GetFailure(), "does not exist")
	})
	r.awaitMetric("n1", `writ_source_failing{source="in"} 1`)
	r.writ(0, "not ready", "sources", "list")
	db.Query(t, "alter table away rename to outbox")
	r.awaitMetric("n1", `writ_source_failing{source="in"} 0`)
	r.writ(1, "writ sources pause in", "sources", "seek", "in", "--to", "earliest", "--yes")

	db.Query(t, "truncate outbox")
	r.awaitMetric("n1", `writ_source_stopped{source="in"} 1`)
	r.writ(1, "not ready", "sources", "check")
	r.writ(1, "add --yes", "sources", "seek", "in", "--to", "earliest")
	r.writ(0, "stopped: ", "sources", "status", "in")
	r.writ(0, "the start", "sources", "seek", "in", "--to", "earliest", "--yes")
	r.writ(0, "ready", "sources", "check")
}

func TestProcessSourceWebhook(t *testing.T) {
	beside(t)
	key := []byte("0123456789abcdef")
	r, file := withSource(t, base64.StdEncoding.EncodeToString(key), `"webhook": {"secret": "secret:s", "retry_horizon": "3d"},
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
			"Webhook-Id": {id}, "Webhook-Timestamp": {now}, "Webhook-Signature": {credential.WebhookSignature(key, id, now, []byte(body))},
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
	r.awaitMetric("n1", `writ_source_webhooks_total{outcome="unsigned",source="in"} 2`)
	if b := r.balances(within(t, time.Minute), []string{"a"})["a"]; b.Amount != 5 {
		t.Errorf("the account has %d, want 5", b.Amount)
	}
}

// withSource starts a node that has the secret "s", and writes a file that defines the source "in".
func withSource(t *testing.T, secret, definition string) (r *rig, file string) {
	t.Helper()
	dir := t.TempDir()
	file = filepath.Join(dir, "sources.json")
	must(t, os.WriteFile(filepath.Join(dir, "s"), []byte(secret), 0o600))
	must(t, os.WriteFile(file, []byte(`{"in": {`+definition+`}}`), 0o600))
	return start(t, ProcessConfig{Nodes: []string{"n1"}, Args: []string{"--secrets", dir, "--shards", "2"}}), file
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
	req, err := http.NewRequestWithContext(within(r.t, time.Minute), method, r.credentials.URL(r.cluster.Addrs(node).HTTP+path), strings.NewReader(body))
	must(r.t, err)
	req.Header = header
	res, err := (&http.Client{Transport: r.credentials.Transport()}).Do(req)
	must(r.t, err)
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	must(r.t, err)
	return fmt.Sprintf("%d %s", res.StatusCode, text)
}

// awaitMetric waits until a node's metrics match a regular expression.
func (r *rig) awaitMetric(node, pattern string) {
	r.t.Helper()
	must(r.t, eventually(within(r.t, 2*time.Minute), "metrics of "+node, func(context.Context) error {
		if !regexp.MustCompile(pattern).MatchString(r.web(node, "GET", "/metrics", "", nil)) {
			return fmt.Errorf("none matches %s", pattern)
		}
		return nil
	}))
}

func (r *rig) awaitSource(what string, done func(*sourcev1.StatusResponse) bool) {
	r.t.Helper()
	must(r.t, eventually(within(r.t, 2*time.Minute), what, func(ctx context.Context) error {
		s := &sourcev1.StatusResponse{}
		res, err := r.cli.Run(ctx, "sources", "status", "in", "--json", "--addr", r.addr())
		if err == nil && (protojson.Unmarshal(res.Stdout, s) != nil || !done(s)) {
			err = fmt.Errorf("%v %s", s.GetIntake(), res.Stderr)
		}
		return err
	}))
}
