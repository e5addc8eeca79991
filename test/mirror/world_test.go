//go:build unix

package mirror

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"writ/actors/account"
	"writ/actors/entity"
	"writ/base/testutil"
	"writ/cmd/node/cli"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
	"writ/test/helpers/secured"
	"writ/test/servers"
)

// childVariable makes the test's binary run a subcommand.
const childVariable = "MIRROR_TEST_CHILD"

func TestMain(m *testing.M) {
	if os.Getenv(childVariable) != "" {
		cli.Main(account.Kinds()...)
	}
	m.Run()
}

// world is a cluster and a database. The subcommands and workers use the node n1.
type world struct {
	*testing.T
	db      *servers.RestartableDatabase
	cluster *nodetest.Cluster
	at      node.Addresses
	// token is given to all subcommands, unless it is empty.
	token string
	// credentials is nil for a single node.
	credentials *secured.Credentials
}

func newWorld(t *testing.T, size int, kinds func() []entity.Definer, changes ...func(*node.Config)) *world {
	t.Helper()
	if testing.Short() {
		t.Skip("it starts PostgreSQL")
	}
	t.Parallel()
	w := &world{T: t, db: servers.RestartablePostgres(t)}
	if size > 1 {
		w.credentials = secured.New(t, secured.Options{Kinds: []string{"order", "draft"}, Tenants: []string{"default", "late", "gone"}})
	}
	w.cluster = w.credentials.Start(t, size, kinds, changes...).Cluster
	w.at = w.cluster.Addresses("n1")
	return w
}

func (w *world) must(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

// try runs a subcommand in this process.
func (w *world) try(args ...string) (status int, out, errs string) {
	flags := []string{"--addr", w.at.GRPC}
	if w.token != "" && !slices.Contains(args, "--token") {
		flags = append(flags, "--token", w.token)
	}
	if args[0] == "health" || slices.Contains(args, "restore") {
		flags = nil
	}
	end := len(args)
	if at := slices.Index(args, "--"); at >= 0 {
		end = at
	}
	var stdout, stderr bytes.Buffer
	status = cli.Run(w.Context(), w.credentials.Args(slices.Concat(args[:end], flags, args[end:])...), &stdout, &stderr, account.Kinds()...)
	return status, stdout.String(), stderr.String()
}

func (w *world) writ(args ...string) string {
	w.Helper()
	status, out, errs := w.try(args...)
	if status != 0 {
		w.Fatalf("writ %s: exit %d\n%s%s", strings.Join(args, " "), status, out, errs)
	}
	return out
}

// startMirror starts a mirror that reads the database's URL from a file.
func (w *world) startMirror(flags ...string) (kill func()) {
	w.Helper()
	file := filepath.Join(w.TempDir(), "url")
	w.must(os.WriteFile(file, []byte(w.db.URL+"\n"), 0o600))
	env := []string{childVariable + "=1", "WRIT_MIRROR_URL_FILE=" + file, "WRIT_ADDR=" + w.at.GRPC, "WRIT_TOKEN=" + w.token}
	env = append(env, w.credentials.Env(secured.Mirror)...)
	return processtest.Start(w.T, process.Command{Args: append([]string{os.Args[0], "mirror"}, flags...), Env: env}).Kill
}

// app returns the command that runs a version of the Python app.
func (w *world) app(version string) []string {
	if _, err := exec.LookPath("python3"); err != nil {
		w.Skip("python3 is not installed")
	}
	env := []string{"env", "PYTHONDONTWRITEBYTECODE=1", "PYTHONPATH=../../sdk/python", "WRIT_URL=" + w.credentials.URL(w.at.HTTP)}
	return slices.Concat(env, w.credentials.Env(secured.Work), []string{"python3", "testdata/app.py", version})
}

// deploy starts a worker of a version, and makes that the deployed one.
func (w *world) deploy(version string) (kill func()) {
	w.Helper()
	kill = processtest.Start(w.T, process.Command{Args: w.app(version)}).Kill
	w.writ(append([]string{"deploy", "--wait", "2m", "--"}, w.app(version)...)...)
	return kill
}

// send sends a command over HTTP until it has an outcome. The path is KIND/ID/COMMAND.
func (w *world) send(tenant, path, key, body string) error {
	return testutil.Poll(w.Context(), path, func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, w.credentials.URL(w.at.HTTP+"/v1/"+path), strings.NewReader(body))
		if err != nil {
			return err
		}
		req.Header.Set("Idempotency-Key", key)
		req.Header.Set("Writ-Tenant", tenant)
		res, err := w.credentials.HTTP(secured.Application).Do(req)
		if err != nil {
			return err
		}
		defer res.Body.Close()
		text, err := io.ReadAll(res.Body)
		switch code := res.StatusCode; {
		case code == http.StatusOK || bytes.Contains(text, []byte("is refused")):
			return err
		case code > http.StatusInternalServerError || code == http.StatusConflict || code == http.StatusTooManyRequests:
			return fmt.Errorf("%s", text)
		}
		return &testutil.FinalError{Err: fmt.Errorf("%s", text)}
	})
}

// query returns the only value of a query, as text.
func (w *world) query(ctx context.Context, sql string, args ...any) (value string, err error) {
	conn, err := pgx.Connect(ctx, w.db.URL)
	if err != nil {
		return "", err
	}
	defer func() { _ = conn.Close(ctx) }()
	err = conn.QueryRow(ctx, "SELECT coalesce(("+sql+")::text, '')", args...).Scan(&value)
	return value, err
}

// await waits until a query gives a value.
func (w *world) await(want, sql string, args ...any) {
	w.Helper()
	testutil.WaitFor(w.T, func(ctx context.Context) (string, error) {
		got, err := w.query(ctx, sql, args...)
		if err == nil && got != want {
			err = fmt.Errorf("%s\ngives %.2000s, want %s", sql, got, want)
		}
		return got, err
	})
}

// expect checks a query now. It joins columns with "|" and rows with "\n".
func (w *world) expect(want, sql string) {
	w.Helper()
	if got := strings.Join(w.db.Query(w.T, sql), "\n"); got != want {
		w.Errorf("%s\ngives\n%s\nwant\n%s", sql, got, want)
	}
}

// awaitExport waits until a table has exactly the rows that PostgreSQL itself makes of "writ export". It
// ignores the user's column own_note.
func (w *world) awaitExport(kind string, tenants ...string) {
	w.Helper()
	lines := []json.RawMessage{}
	for _, tenant := range tenants {
		for line := range strings.Lines(w.writ("export", "--allow-empty", "--states", "--kind", kind, "--tenant", tenant)) {
			lines = append(lines, json.RawMessage(line))
		}
	}
	w.await("", fmt.Sprintf(`WITH
		exported AS (SELECT to_jsonb(jsonb_populate_record(NULL::%[1]s, (l - 'value') || (l->'value'))) - 'own_note' AS r FROM jsonb_array_elements($1) l),
		mirrored AS (SELECT to_jsonb(t) - 'own_note' AS r FROM %[1]s t)
		SELECT string_agg(d::text, e'\n') FROM ((SELECT 'missing', r::text FROM exported EXCEPT SELECT 'missing', r::text FROM mirrored)
			UNION ALL (SELECT 'extra', r::text FROM mirrored EXCEPT SELECT 'extra', r::text FROM exported)) d`, "mirror."+kind), lines)
}
