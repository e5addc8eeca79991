package evolution

import (
	"regexp"
	"testing"
	"time"
)

// expect returns a function that checks an exit status or HTTP status, and matches the output against patterns.
func (c cluster) expect(want int, patterns ...string) func(status int, output string) {
	return func(status int, output string) {
		c.Helper()
		for _, pattern := range append(patterns, "") {
			if status != want || !regexp.MustCompile(pattern).MatchString(output) {
				c.Fatalf("want status %d and %s, got %d: %.2000s", want, pattern, status, output)
			}
		}
	}
}

// TestLifeOfAnApp deploys an app, and then changes its types.
func TestLifeOfAnApp(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIP: slow, and needs Python")
	}
	t.Parallel()
	c, dir := startCluster(t), t.TempDir()
	shop := func(edits ...string) []string {
		return append([]string{"env", "PYTHONDONTWRITEBYTECODE=1", "PYTHONPATH=../../sdk/python", tool(t, "python3"), "testdata/shop.py"}, edits...)
	}
	c.expect(0)(c.deploy("", shop()))
	stop := c.start(shop())
	c.expect(200, `"total":"0"`)(c.call("order/a/Order", `{"status":"cancelled"}`))
	c.expect(200, `"total":"0"`)(c.call("order/b/Order", `{"tip":"9,90"}`))

	t.Log("the cluster uses the types")
	c.expect(200, `"format":\s*"decimal"`, `"enum":\s*\[\s*"cancelled",\s*"open"`)(c.call("openapi.json", ""))
	c.expect(400, "field.due", "field.status")(c.call("order/c/Order", `{"due":"2026-02-30","status":"lost"}`))
	file := write(t, dir, "orders.csv", "id;key;total;due;status\nc;k;9,50;;Open\nd;k;1.250;01.02.2026;\n")
	submit := "submit --csv --kind order --command Order --file " + file + " --issued-at " + time.Now().Format(time.RFC3339Nano)
	c.expect(4, "line 3.*--decimal-separator")(c.writ(submit))
	c.expect(200, `"count":2`)(c.call("order:count", ""))
	c.expect(0)(c.writ(submit + " --decimal-separator , --date-order dmy"))
	c.expect(200, `"id":"c".*"id":"d".*"total":"1250","due":"2026-02-01"`)(c.call("order?index=total&from=9.5&states=true", ""))
	stop()

	t.Log("changes that would misread data are refused")
	c.expect(1, `BREAKS.*"cancelled" to "canceled"`, "BREAKS.*in 4 stored messages, such as the state of order/b")(c.deploy("", shop("respelled", "decimal")))
	last := shop("respelled", "former", "decimal", "required")
	c.expect(0, "1 breaking change,")(c.deploy("--force --min-workers 0", last))
	c.start(last)
	c.expect(0, `"id":"a".*"status":"canceled","total":"0"`)(c.writ("export --kind order"))
	c.expect(200, `"replayed":true`)(c.call("order/a/Order", `{"status":"cancelled"}`))
	c.expect(1, "total: is required")(c.writ("entities send --name orders --kind order --command Order"))
	c.expect(400, "total: is required")(c.call("order/e/Order", `{"status":"cancelled"}`))
	c.expect(200, `"status":"canceled"`)(c.call("order/e/Order", `{"status":"cancelled","total":"0"}`))

	t.Log("an unreadable entity can be found, repaired and deleted")
	const check, repair = "entities check --kind order", "entities repair --kind order --id b "
	c.expect(1, "b +state +tip: must be a decimal", `table copies "last"`, `journal log "1"`, `timer "again"`)(c.writ(check))
	c.expect(0, "repaired")(c.writ(repair + `--table copies --entry last --state {"tip":"9.90"} --if-version 1`))
	c.expect(1, "3 bad values")(c.writ(check))
	c.expect(0, "this deletes the entity", "nothing was changed")(c.writ(repair + "--delete"))
	c.expect(0, "repaired")(c.writ(repair + "--delete --if-version 2"))
	c.expect(0, "0 bad values")(c.writ(check))
}
