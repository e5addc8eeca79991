package cli

import (
	"strings"
	"testing"

	"writ/internal/tools/exitcode"
	"writ/test/helpers/virtual"
)

func TestSecuritySubcommands(t *testing.T) { virtual.Test(t, testSecuritySubcommands) }

func testSecuritySubcommands(t *testing.T) {
	n := startNode(t, withTokens(t, `{"p": {"tenant": "shop", "tenants": ["acme"]}, "o": {"name": "on\u001bcall", "tenant": "shop", "may": ["lanes"]}}`))
	writ := func(line string) result {
		return call(t, append(strings.Fields(line), "--addr", n.Addresses().GRPC)...)
	}
	const account = " --token p --kind account --id a"
	writ(`submit --tenant acme --key k --command writ.account.v1.Deposit --json {"amount_minor":4711,"currency":"EUR"}`+account).says(t, 0)
	writ("read --tenant acme"+account).says(t, 0, "4711")
	if own := writ("read" + account); own.status != 0 || strings.Contains(own.out, "4711") {
		t.Errorf("in the token's own tenant: %v", own)
	}
	writ("read --tenant other"+account).says(t, exitcode.Refused, "may not act for")
	writ("read --tenant="+account).says(t, exitcode.Usage, "--tenant")

	writ("security whoami --token o").says(t, 0, "read, view, lanes")
	writ("lanes pause --destination statement --because checking --yes --token o").says(t, 0)
	writ("cluster upgrade --token o").says(t, 1, `"cluster"`)
	writ("security log --token o").says(t, 0, `reason="checking"`, "DENIED", `on\x1bcall`)
	writ("security log --token o --limit 1").says(t, 0, "more: --limit 0 shows all")
	writ("security status --token o").says(t, 0, "all nodes agree")
	writ("security status --token p").says(t, 1, "for operators")
}
