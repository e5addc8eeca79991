package cli

import (
	"strings"
	"testing"

	"writ/test/helpers/virtual"
)

// A schedule that names no tenant runs in "default", where clients of other tenants would never see it.
func TestDeployWarnsOfSchedulesWithoutClients(t *testing.T) {
	const schedule = `"schedules":[{"name":"daily","id":"bank","command":"bank.v1.Deposit","cron":"0 3 * * *"}],`
	manifest := strings.Replace(bankManifest("piggy", "int64 cents = 1;"), `"commands"`, schedule+`"commands"`, 1)
	for tenant, want := range map[string]string{"acme": `kind piggy: its schedules run in the tenant "default"`, "default": noFindings} {
		t.Run(tenant, func(t *testing.T) {
			virtual.Test(t, func(t *testing.T) {
				n := startNode(t, withTokens(t, `{"the-token-of-a-client": "`+tenant+`",
					"the-token-of-the-bank": {"tenant": "`+tenant+`", "may": ["deploy"]}}`))
				writ := towards("--addr", n.Addresses().GRPC, "--token", "the-token-of-the-bank")
				expectOutput(t, writ(t, "deploy", "--file", manifestFile(t, manifest)), 0, want)
			})
		})
	}
}
