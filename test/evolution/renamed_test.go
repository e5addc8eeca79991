package evolution

import "testing"

func TestTypeScriptDeclaresFormerNames(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIP: slow, and needs Node.js")
	}
	t.Parallel()
	c, library := startCluster(t), t.TempDir()
	compileLibrary(t, "../..", library)
	app := func(version string) []string {
		return []string{tool(t, "node"), "testdata/renamed.mjs", library, version}
	}
	c.expect(0)(c.deploy("", app("first")))
	stop := c.start(app("first"))
	c.expect(400, "tier")(c.call("wallet/a/Account", `{"bonus":5}`))
	c.expect(200)(c.call("wallet/a/Account", `{"bonus":5,"tier":"PREMIUM"}`))
	stop()
	c.expect(1, "bonus", "PREMIUM")(c.deploy("--min-workers 0", app("undeclared")))
	c.expect(0, "0 breaking changes")(c.deploy("--min-workers 0", app("declared")))
}
