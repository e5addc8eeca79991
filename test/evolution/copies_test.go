package evolution

import (
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"writ/actors/account"
	"writ/base/testutil"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/test/servers"
)

var copyFields = []string{"payee", "cents", "fee", "tax", "memo"}

// team is an app of testdata/copies.py.
type team struct {
	app, kind string
	fields    []string
}

func (a team) worker() []string {
	return append([]string{"env", "PYTHONDONTWRITEBYTECODE=1", "PYTHONPATH=../../sdk/python", "python3", "testdata/copies.py", a.app, a.kind}, a.fields...)
}

// input returns the fields of a command for an entity, and output those of the state after it.
func (a team) input(id string) string  { return a.values(id, "%s-%s") }
func (a team) output(id string) string { return a.values(id, "%s-%s-%[1]s") }

func (a team) values(id, pattern string) string {
	values := map[string]string{}
	for _, field := range a.fields {
		values[field] = fmt.Sprintf(pattern, field, id)
	}
	return toJSON(values)
}

// company is a cluster that teams share, with a bank and a mirror.
type company struct {
	cluster
	dir, database string
	// bank holds the bodies that the bank has received, as keys.
	bank *sync.Map
}

// TestAppsKeepTheirOwnCopies deploys and removes apps whose messages have the same names and different fields.
// Through every interface, each app must give the values that it would give alone. COPIES_SEED repeats a run.
func TestAppsKeepTheirOwnCopies(t *testing.T) {
	if _, err := exec.LookPath("python3"); err != nil || testing.Short() {
		t.Skip("it starts python3 and PostgreSQL")
	}
	seed, err := strconv.ParseUint(os.Getenv("COPIES_SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64()
	}
	t.Log("COPIES_SEED", seed)
	random, c, steps := rand.New(rand.NewPCG(seed, 0)), startCompany(t), 6
	if os.Getenv("WRIT_LONG") != "" {
		steps = 30
	}
	var teams []team
	for i, app := range []string{"ads.v1", "common.v1", "payroll.v1"} {
		fields := slices.Clone(copyFields)
		random.Shuffle(len(fields), func(i, j int) { fields[i], fields[j] = fields[j], fields[i] })
		teams = append(teams, team{app, fmt.Sprint("kind", i), fields[:3+random.IntN(3)]})
		c.start(teams[i].worker())
	}
	deployed, order := map[int]bool{}, random.Perm(len(teams))
	for step := 0; step < steps && !t.Failed(); step++ {
		order = append(order, random.IntN(len(teams)))
		i := order[step]
		deployed[i] = !deployed[i]
		t.Logf("step %d: %v is deployed: %v", step, teams[i], deployed[i])
		if deployed[i] {
			c.ok(c.deploy("", teams[i].worker()))
		} else {
			c.ok(c.writ("apps remove --yes " + teams[i].app))
		}
		if step == 0 {
			c.ok(c.writ("sources set", "-f", c.file("sources.json", `{"hooks": {"webhook": {"secret": "secret:hooks"}}}`)))
		}
		for i, a := range teams {
			if deployed[i] {
				c.use(a, fmt.Sprintf("%dx%d", i, step))
			}
		}
	}
}

func startCompany(t *testing.T) company {
	t.Helper()
	c := company{dir: t.TempDir(), database: servers.RestartablePostgres(t).URL, bank: &sync.Map{}}
	at := nodetest.Start(t, 1, account.Kinds, func(cfg *node.Config) { cfg.Web.API, cfg.Secrets = "on", c.dir }).Addresses("n1")
	c.cluster = cluster{t, at.GRPC, "http://" + at.HTTP}
	c.file("hooks", strings.Repeat("a", 32))
	bank := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if body, err := io.ReadAll(r.Body); err == nil {
			c.bank.Store(string(body), true)
		}
	}))
	t.Cleanup(bank.Close)
	c.ok(c.writ("sinks set --yes", "-f", c.file("sinks.json", `{"bank": {"http": {"key_window": "24h", "url": "`+bank.URL+`"}}}`)))
	var mirror sync.WaitGroup
	mirror.Go(func() { c.writ("mirror", "--url", c.database) })
	t.Cleanup(mirror.Wait)
	return c
}

func (c company) file(name, text string) string {
	path := filepath.Join(c.dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		c.Fatal(err)
	}
	return path
}

// ok returns the output of a subcommand or of a request, which must have succeeded.
func (c company) ok(status int, output string) string {
	c.Helper()
	if status != 0 && status != http.StatusOK {
		c.Errorf("status %d: %s", status, output)
	}
	return output
}

// get fetches a path of the HTTP API or of the console.
func (c company) get(path string) string {
	return testutil.WaitFor(c.T, func(ctx context.Context) (string, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.url+path, nil)
		if err != nil {
			return "", err
		}
		req.Header.Set("Writ-Console", "1")
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			return "", err
		}
		defer res.Body.Close()
		text, err := io.ReadAll(res.Body)
		return string(text), err
	})
}

// expect checks that a text has the values of an entity's state a number of times, and no other app's field.
func (c company) expect(a team, id, through string, times int, text string) {
	c.Helper()
	bare := strings.NewReplacer(" ", "", `\`, "").Replace(text)
	for _, field := range copyFields {
		if !slices.Contains(a.fields, field) && strings.Contains(bare, `"`+field+`":`) ||
			slices.Contains(a.fields, field) && strings.Count(bare, fmt.Sprintf(`"%s":"%[1]s-%s-%[1]s"`, field, id)) < times {
			c.Errorf("%s of %s: want %s, got %.600s", through, a.app, a.output(id), text)
			return
		}
	}
}

// use writes and reads an app's data through every interface. The ids of the entities begin with the prefix.
func (c company) use(a team, prefix string) {
	id := prefix + "http"
	c.expect(a, id, "an HTTP command", 1, c.ok(c.call(a.kind+"/"+id+"/Pay", a.input(id))))
	c.read(a, id)
	c.write(a, prefix)
	c.describe(a)
	if c.Failed() { // the rest would wait in vain
		return
	}
	c.expect(a, id, "the sink", 1, testutil.WaitFor(c.T, func(context.Context) (string, error) {
		for body := range c.bank.Range {
			if text := fmt.Sprint(body); strings.Contains(text, id) {
				return text, nil
			}
		}
		return "", fmt.Errorf("the bank has no call of %s", id)
	}))
	c.expect(a, id, "the mirror", 1, testutil.WaitFor(c.T, func(ctx context.Context) (row string, _ error) {
		conn, err := pgx.Connect(ctx, c.database)
		if err != nil {
			return "", err
		}
		defer func() { _ = conn.Close(ctx) }()
		err = conn.QueryRow(ctx, "SELECT to_json(t)::text FROM mirror."+a.kind+" t WHERE strpos(t::text, $1) > 0", id).Scan(&row)
		return row, err
	}))
}

func (c company) read(a team, id string) {
	fill := strings.NewReplacer("KIND", a.kind, "ID", id, "DATA", a.input(id), "KEY", fmt.Sprintf("%x", a.input(id))).Replace
	c.expect(a, id, "an HTTP query", 1, c.ok(c.call(fill("KIND/ID/Quote/query"), a.input(id))))
	for path, times := range map[string]int{
		"/v1/KIND/ID": 1, "/v1/KIND?states=true&prefix=ID": 1, "/v1/KIND:show?id=ID&table=payouts": 2, "/v1/KIND:journal?id=ID": 1,
		"/console/api/entities?kind=KIND&prefix=ID": 1, "/console/api/entity?entity=KIND/ID&table=payouts": 2, "/console/api/journal?entity=KIND/ID": 1,
		"/console/api/query?entity=KIND/ID&query=Quote&data=DATA": 1, "/console/api/lane?from=KIND/ID&to=undefined/ID": 1,
	} {
		c.expect(a, id, path, times, c.get(fill(path)))
	}
	for line, times := range map[string]int{
		"read --entity KIND/ID": 1, "read --entity KIND/ID --query Quote --data DATA": 1, "entities list --kind KIND --prefix ID --states --json": 1,
		"entities show --entity KIND/ID --table payouts --json": 2, "journal read --entity KIND/ID": 1, "lanes show KIND/ID undefined/ID --payloads": 1,
		"outcome --entity KIND/ID --command Pay --key KEY": 1, "export --kind KIND": 3,
		"submit --entity KIND/ID --command Pay --key KEY --data DATA": 1, // a retry, which needs the same fingerprint
	} {
		c.expect(a, id, line, times, c.ok(c.writ(fill(line))))
	}
}

func (c company) write(a team, prefix string) {
	for way, line := range map[string]string{
		"submit":  "submit --entity KIND/ID --command Pay --key k --data DATA",
		"lines":   "submit --issued-at NOW --file LINES",
		"csv":     "submit --issued-at NOW --file ROWS --csv --kind KIND --command Pay",
		"webhook": `sources send hooks --secrets SECRETS --http ADDRESS --id ID --data {"type":"KIND","id":"ID","data":DATA}`,
		"job":     "entities send --name KIND-ID --kind KIND --prefix ID --command Pay --data DATA",
		"repair":  "entities repair --entity KIND/ID --if-version 1 --state STATE",
	} {
		id := prefix + way
		if way == "job" || way == "repair" {
			c.ok(c.call(a.kind+"/"+id+"/Pay", "{}"))
		}
		lines := fmt.Sprintf(`{"command":{"@type":"common.v1.Pay",%s,"kind":%q,"id":%q,"key":"k"}`, a.input(id)[1:], a.kind, id)
		rows := fmt.Sprintf("id,key,%s\n%s,k,%s-%[2]s\n", strings.Join(a.fields, ","), id, strings.Join(a.fields, "-"+id+","))
		c.ok(c.writ(strings.NewReplacer(
			"KIND", a.kind, "ID", id, "DATA", a.input(id), "STATE", a.output(id), "SECRETS", c.dir, "ADDRESS", strings.TrimPrefix(c.url, "http://"),
			"NOW", time.Now().Format(time.RFC3339Nano), "LINES", c.file(id+".jsonl", lines), "ROWS", c.file(id+".csv", rows),
		).Replace(line)))
		c.expect(a, id, line, 1, c.get("/v1/"+a.kind+"/"+id))
	}
}

// describe checks the fields of the app's command in the OpenAPI description.
func (c company) describe(a team) {
	type operation struct {
		RequestBody struct {
			Content map[string]struct{ Schema map[string]string }
		}
	}
	doc := fromJSON[struct {
		Paths      map[string]map[string]operation
		Components struct {
			Schemas map[string]struct{ Properties map[string]struct{} }
		}
	}](c.get("/v1/openapi.json"))
	name := filepath.Base(doc.Paths["/v1/"+a.kind+"/{id}/Pay"]["post"].RequestBody.Content["application/json"].Schema["$ref"])
	if got := slices.Sorted(maps.Keys(doc.Components.Schemas[name].Properties)); !slices.Equal(got, slices.Sorted(slices.Values(a.fields))) {
		c.Errorf("OpenAPI of %s: want the fields %v, got %v", a.app, a.fields, got)
	}
}
