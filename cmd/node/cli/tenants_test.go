package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"writ/cmd/node/node"
	"writ/test/helpers/virtual"
)

// The token's tenant is not the default one, and no command line names it.
func TestSubcommandsUseTheTokensTenant(t *testing.T) {
	virtual.Test(t, testSubcommandsUseTheTokensTenant)
}

func testSubcommandsUseTheTokensTenant(t *testing.T) {
	var token struct{ Token, Hash string }
	if err := json.Unmarshal([]byte(call(t, "security", "token", "--json").out), &token); err != nil {
		t.Fatal(err)
	}
	tokens := withTokens(t, fmt.Sprintf(`{%q: {"tenant": "acme", "admin": true, "expires": "2999-01-01T00:00:00Z", "limits": {"streams": 9}},
		"weak": {"tenant": "acme", "expires": %q}}`, token.Hash, time.Now().Add(time.Hour).Format(time.RFC3339)))
	var ahead atomic.Int64
	n := startNode(t, func(cfg *node.Config) {
		tokens(cfg)
		cfg.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	})
	ahead.Store(int64(time.Hour)) // tokens expire by the node's trusted time
	call(t, "security", "whoami", "--addr", n.Addresses().GRPC, "--token", "weak").says(t, 1, "expired")
	ahead.Store(0)
	call := towards("--addr", n.Addresses().GRPC, "--token", token.Token)
	call(t, "security", "whoami").says(t, 0, "acme", "expires  2999")

	const id = "x\x1b[2K\raccount/bob\nforged\u009b\u202ex"
	call(t, "submit", "--kind", "shop", "--id", id, "--key", "k", "--command", "writ.testing.v1.Act", "--json", `{"what": "emit", "to_id": "b", "text": "\u009b2J"}`).says(t, 0)
	eventually(t, func() bool {
		return strings.Contains(call(t, "lanes", "list", "--parked", "--tenant", "acme").out, "PARKED")
	})
	for want, args := range map[string][]string{
		"writ lanes skip --tenant acme": {"explain", "--entity", "shop/" + id, "--key", "k"},
		"PARKED":                        {"lanes", "list", "--parked", "--entity", "shop/" + id},
		"tenant acme":                   {"outbox", "list", "--entity", "shop/" + id},
		`"acme"`:                        {"outbox", "list", "--json"},
		`\u009b2J`:                      {"lanes", "show", "shop/" + id, "nowhere/b", "--payloads"},
		"would replay 1 lane":           {"lanes", "replay", "--entity", "shop/" + id},
		"nowhere/b":                     {"entities", "show", "--kind", "shop", "--id", id},
		"streams=9":                     {"tenants"},
	} {
		res := call(t, args...)
		res.says(t, 0, want)
		if all := res.out + res.err; strings.ContainsAny(all, "\x1b\r\u009b\u202e") || strings.Contains(all, "\nforged") {
			t.Errorf("%q prints a user's text raw: %q", args, all)
		}
	}

	// Without a tenant, the source would credit the accounts of the default one.
	source := filepath.Join(t.TempDir(), "source.json")
	noError(t, os.WriteFile(source, []byte(`{"in": {"webhook": {"secret": "secret:s", "retry_horizon": "1h"}, "routes": {"*": "ignore"}}}`), 0o600))
	if res := call(t, "sources", "set", "-f", source); res.status == 0 || !strings.Contains(res.err, "names no tenant") {
		t.Errorf("a source without a tenant: %v", res)
	}

	// A withdrawal must wait for the transfer that funds it.
	call(t, "lanes", "pause", "--destination", "account", "--yes").says(t, 0)
	file := filepath.Join(t.TempDir(), "commands.jsonl")
	const line = `{"kind": "account", "id": %q, "key": "k", "command": {"@type": "writ.account.v1.%s", %s"amount_minor": 5, "currency": "EUR"}}` + "\n"
	text := fmt.Sprintf(line, "a", "Deposit", "") + fmt.Sprintf(line, "a", "Transfer", `"to": "b", `) + fmt.Sprintf(line, "b", "Withdraw", "")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if res := call(t, "submit", issuedNow(), "--file", file, "--timeout", "2s"); strings.Contains(res.String(), "OVERDRAFT") || res.status == 0 || res.status == 2 {
		t.Errorf("the withdrawal was not held: %v", res)
	}
}

func TestEscapingAcrossWrites(t *testing.T) {
	t.Parallel()
	const text, want = "é\t€\x1b]0;\a\r\u009b\x9b\x7f\u202e😀\n", `é` + "\t" + `€\u001b]0;\u0007\u000d\u009b\ufffd\u007f\u202e😀` + "\n"
	for size := 1; size <= len(text); size++ {
		var got bytes.Buffer
		w := &escaping{to: &got}
		for rest := text; rest != ""; rest = rest[min(size, len(rest)):] {
			_, _ = w.Write([]byte(rest[:min(size, len(rest))]))
		}
		if got.String() != want {
			t.Errorf("in writes of %d bytes: %q", size, got.String())
		}
	}
}

func TestRemoveTenant(t *testing.T) { virtual.Test(t, testRemoveTenant) }

func testRemoveTenant(t *testing.T) {
	n := startNode(t, withTokens(t, `{"an-operators-token-that-is-long": {"tenant": "acme", "tenants": ["*"], "admin": true}}`))
	call := towards("--addr", n.Addresses().GRPC, "--token", "an-operators-token-that-is-long")
	deposit := func(tenant, id string) {
		t.Helper()
		call(t, "submit", "--tenant", tenant, "--kind", "account", "--id", id, "--key", "k", "--command", "Deposit", "--data", `{"amount_minor": 5, "currency": "EUR"}`).says(t, 0)
	}
	deposit("beta", "ann")
	deposit("acme", "ann")
	call(t, "lanes", "pause", "--destination", "statement", "--yes").says(t, 0)
	deposit("acme", "bob")
	call(t, "tenants", "remove", "acme", "--yes").says(t, 1, "are waiting")
	call(t, "lanes", "resume", "--destination", "statement", "--yes").says(t, 0)
	eventually(t, func() bool { return call(t, "tenants", "remove", "acme").status == 0 })

	call(t, "tenants", "remove", "acme").says(t, 0, "would delete 3 entities of tenant acme: 2 of kind account, 1 of kind statement")
	call(t, "tenants", "remove", "acme", "--yes").says(t, 0, "deleted 3 entities")
	call(t, "tenants", "remove", "acme", "--yes").says(t, 0, "no entities to delete")
	call(t, "entities", "list", "--tenant", "beta", "--kind", "account").says(t, 0, "ann")
}

func TestNothingChangesBeforeItIsAllowed(t *testing.T) {
	virtual.Test(t, testNothingChangesBeforeItIsAllowed)
}

func testNothingChangesBeforeItIsAllowed(t *testing.T) {
	n := startNode(t, withTokens(t, `{"root": {"tenant": "beta", "tenants": ["*"], "admin": true}, "admin": {"tenant": "acme", "admin": true},
		"drainer": {"tenant": "beta", "may": ["cluster", "write"]}, "viewer": {"tenant": "beta", "may": ["view"]}}`))
	as := func(token, line string) result {
		return towards("--addr", n.Addresses().GRPC, "--token", token)(t, strings.Fields(line)...)
	}
	as("root", "lanes pause --destination statement --yes").says(t, 0)
	as("root", `submit --kind account --id a --key 1 --command Deposit --data {"amount_minor":7,"currency":"EUR"}`).says(t, 0)
	for token, refusal := range map[string]string{"admin": "may not delete", "drainer": `"lanes"`} {
		as(token, "tenants remove beta --drop-events --dry-run").says(t, 0, "would delete", "would be refused", refusal)
		as(token, "tenants remove beta --drop-events --yes").says(t, 1, refusal)
		as("root", "outbox list").says(t, 0, "account/a")
		if jobs := as("root", "jobs list"); strings.Contains(jobs.out, "_remove") {
			t.Errorf("the removal by %s has started: %v", token, jobs)
		}
	}

	file := filepath.Join(t.TempDir(), "commands.jsonl")
	noError(t, os.WriteFile(file, []byte(`{"kind": "account", "id": "a", "key": "2", "command": {"@type": "writ.account.v1.Deposit"}}`), 0o600))
	as("root", "entities rewrite --kind account --name all").says(t, 0)
	for line, token := range map[string]string{
		"lanes replay --all":                                  "viewer",
		"timers retry --all --dry-run":                        "viewer",
		"lanes pause --all --dry-run":                         "viewer",
		"sagas cancel --all":                                  "viewer",
		"cluster upgrade --dry-run":                           "viewer",
		"submit " + issuedNow() + " --dry-run --file " + file: "viewer",
		"entities repair --tenant beta --kind account --id a --delete --dry-run":         "admin",
		"cancel --tenant beta --kind account --id a --key 1 --command Deposit --dry-run": "admin",
		"jobs forget --tenant beta all --dry-run":                                        "admin",
	} {
		as(token, line).says(t, 0, "would be refused")
		if res := as("root", line); res.status != 0 || strings.Contains(res.err, "refused") {
			t.Errorf("%s with all permissions: %v", line, res)
		}
	}
	as("root", "tenants remove beta --drop-events --yes").says(t, 0, "dropped 1 event", "deleted 1 entity")
}

func TestOperatorWithoutAccessToData(t *testing.T) { virtual.Test(t, testOperatorWithoutAccessToData) }

func testOperatorWithoutAccessToData(t *testing.T) {
	n := startNode(t, withTokens(t, `{"client": "gamma", "operator": {"tenant": "gamma", "may": ["operate"]}, "drainer": {"tenant": "beta", "may": ["cluster"]}}`))
	as := func(token, line string) result {
		return towards("--addr", n.Addresses().GRPC, "--token", token)(t, strings.Fields(line)...)
	}
	as("client", `submit --kind account --id a --key 1 --command Deposit --data {"amount_minor":7,"currency":"EUR"}`).says(t, 0)
	for _, line := range []string{"cluster status", "cluster shards", "cluster compact", "cluster upgrade", "audit", "audit --deep", "contract show", "security status", "tenants"} {
		as("operator", line).says(t, 0)
	}
	for token, lines := range map[string][]string{
		"operator": {"read --kind account --id a", "entities list --kind account", "lanes list", "timers list", "tenants remove gamma --yes"},
		"drainer":  {"tenants remove gamma --yes"},
	} {
		for _, line := range lines {
			if res := as(token, line); res.status == 0 || !strings.Contains(res.err, "token") {
				t.Errorf("%s as %s: %+v", line, token, res)
			}
		}
	}
	as("client", "read --kind account --id a").says(t, 0, "7")
}

func TestMisspelledTenantIsNoted(t *testing.T) { virtual.Test(t, testMisspelledTenantIsNoted) }

func testMisspelledTenantIsNoted(t *testing.T) {
	call := towards("--addr", startNode(t, nil).Addresses().GRPC, "--kind", "account")
	call(t, "submit", "--tenant", "acme", "--id", "a", "--key", "k", "--command", "Deposit", "--data", `{"amount_minor": 5, "currency": "EUR"}`).says(t, 0)
	for _, line := range []string{
		"read --id b --json", "entities repair --id b --state {}", "entities show --id b", "entities list --prefix b", "entities count --prefix b",
		"outcome --id b --key k --command Deposit", "cancel --id b --key k --command Deposit",
	} {
		for tenant, warns := range map[string]bool{"acme": false, "acne": true} {
			res := call(t, append(strings.Fields(line), "--tenant", tenant)...)
			if res.status != 0 || strings.Contains(res.err, "has no entities") != warns {
				t.Errorf("%s for %s: %v", line, tenant, res)
			}
		}
	}
}
