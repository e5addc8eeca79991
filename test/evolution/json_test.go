package evolution

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"writ/base/testutil"
)

const (
	jsonValue = `{"z":123456789012345678901234567890,"signed":[null,"é"]}`
	jsonField = `"data":` + jsonValue
	jsonBody  = "{" + jsonField + "}"
)

func pythonDocs(t *testing.T, dataType string) []string {
	t.Helper()
	return []string{"env", "PYTHONPATH=../../sdk/python", tool(t, "python3"), "-B", "testdata/docs.py", dataType}
}

func TestJSONThroughEveryInterface(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIP: slow, and needs Python and PostgreSQL")
	}
	t.Parallel()
	c := startCompany(t)
	expect := c.cluster.expect
	shows := func(through, text string) {
		t.Helper()
		if !strings.Contains(strings.Join(strings.Fields(text), ""), jsonField) {
			t.Errorf("%s shows %.600s", through, text)
		}
	}
	stop := c.start(pythonDocs(t, "any"))
	c.ok(c.deploy("", pythonDocs(t, "any")))
	c.ok(c.writ("sources set --yes", "-f", c.file("sources.json", `{"hooks": {"webhook": {"secret": "secret:hooks"}}}`)))
	shows("an HTTP reply", c.ok(c.call("doc/a/Doc", jsonBody)))
	for _, line := range []string{"read --entity doc/a", "entities list --kind doc --states --json", "export --kind doc"} {
		shows(line, c.ok(c.writ(line)))
	}
	shows("the console", strings.NewReplacer(`\n`, "", `\"`, `"`).Replace(c.get("/console/api/entity?entity=doc/a")))
	testutil.WaitUntil(t, "the sink's call", func() bool {
		_, called := c.bank.Load(jsonBody)
		return called
	})
	for id, line := range map[string]string{
		"lines":  "submit --issued-at " + time.Now().Format(time.RFC3339Nano) + " --file " + c.file("lines", `{"kind":"doc","id":"lines","key":"k","command":{"@type":"app.Doc",`+jsonField+`}}`),
		"csv":    "submit --issued-at " + time.Now().Format(time.RFC3339Nano) + " --csv --kind doc --command Doc --file " + c.file("rows", "id,key,data\ncsv,k,\""+strings.ReplaceAll(jsonValue, `"`, `""`)+`"`),
		"job":    "entities send --name docs --kind doc --prefix job --command Doc --data " + jsonBody,
		"repair": "entities repair --entity doc/repair --if-version 1 --state " + jsonBody,
		"hook": fmt.Sprintf(`sources send hooks --secrets %s --http %s --id k --data {"type":"doc","id":"hook","data":%s}`,
			c.dir, strings.TrimPrefix(c.url, "http://"), jsonBody),
	} {
		expect(200, `"data":"12"`)(c.call("doc/"+id+"/Doc", `{"data":"12"}`))
		c.ok(c.writ(line))
		shows(line, c.get("/v1/doc/"+id))
	}

	t.Log("a number that PostgreSQL cannot hold does not stop the mirror")
	c.ok(c.writ(`entities repair --entity doc/csv --if-version 2 --state {"data":[1e999999]}`))
	testutil.WaitFor(t, func(ctx context.Context) (id string, _ error) {
		conn, err := pgx.Connect(ctx, c.database)
		if err != nil {
			return "", err
		}
		defer func() { _ = conn.Close(ctx) }()
		const query = `SELECT id FROM mirror.doc WHERE data IS NULL AND (SELECT count(*) FROM mirror.doc WHERE data = $1::text::jsonb) = 5`
		err = conn.QueryRow(ctx, query, jsonValue).Scan(&id)
		return id, err
	})

	t.Log("a retry may have another order")
	const submit = "submit --entity doc/b --command Doc --key k --json"
	expect(0)(c.writ(submit, "--data", `{"data":{"a":1,"b":"é"}}`))
	expect(0, `"replayed":\s*true`)(c.writ(submit, "--data", `{"data":{ "b": "\u00e9", "a": 1 }}`))
	if _, output := c.writ(submit, "--data", `{"data":{"a":2,"b":"é"}}`); !strings.Contains(output, "KEY_REUSED") {
		t.Error(output)
	}
	expect(1, "BREAKS.*from JSON to string")(c.deploy("", pythonDocs(t, "text")))

	t.Log("a stricter type names the field, and loses nothing")
	stop()
	c.start(pythonDocs(t, "narrow"))
	expect(400, `data\.n: must be`)(c.call("doc/c/Doc", `{"data":{"n":"x"}}`))
	expect(500, "HANDLER_PANIC")(c.call("doc/a/Doc", "{}"))
	if _, output := c.writ("explain --entity doc/a"); !strings.Contains(output, "data.signed") {
		t.Error(output)
	}
	shows("a read", c.get("/v1/doc/a"))
}

func TestLanguagesReadEachOthersJSON(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIP: slow, and needs Python and Node.js")
	}
	t.Parallel()
	c, dir, library := startCluster(t), t.TempDir(), t.TempDir()
	compileLibrary(t, "../..", library)
	workers := map[string][]string{
		"python":     pythonDocs(t, "any"),
		"typescript": {tool(t, "node"), "testdata/docs.mjs", library},
		"go": compileGo(t, dir, `syntax = "proto3"; package app; import "writ/schema/v1/options.proto";
			message Doc { optional string data = 1 [(writ.schema.v1.field).type = JSON]; } message Sign { string by = 1; }`, testdata(t, "docs.go.txt")),
	}
	want := jsonField
	for i, language := range []string{"python", "typescript", "go", "python", "go", "typescript", "python"} { // each follows both others
		c.expect(0)(c.deploy("--force --min-workers 0", workers[language]))
		stop := c.start(workers[language])
		if i == 0 {
			c.expect(200)(c.call("doc/a/Doc", jsonBody))
		}
		want = fmt.Sprintf(`%s,"%s%d"]}`, strings.TrimSuffix(want, "]}"), language, i)
		c.expect(200, regexp.QuoteMeta(want))(c.call("doc/a/Sign", fmt.Sprintf(`{"by":"%s%d"}`, language, i)))
		if language == "go" {
			c.expect(500, "HANDLER_PANIC")(c.call("doc/a/Sign", `{"by":"\""}`))
		}
		stop()
	}
}
