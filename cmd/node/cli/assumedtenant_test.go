package cli

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"writ/test/helpers/virtual"
)

func TestEmptyResultsNameTheAssumedTenant(t *testing.T) { virtual.Test(t, testAssumedTenant) }

func testAssumedTenant(t *testing.T) {
	const note = `assumed tenant "ops"`
	c := newRoleCluster(t).start()
	c.deposit("k", "alice")
	for _, line := range []string{
		"read --entity account/alice", "outcome --entity account/alice --key k --command Deposit",
		"cancel --dry-run --entity account/alice --key k --command Deposit",
		"entities show --entity account/alice", "entities list --kind account", "entities count --kind account --json",
		"entities watch --kind account --existing --once", "entities commands --kind account", "explain --entity account/alice",
		"explain --entity account/alice --key k", "export --kind account --allow-empty", "entities repair --entity account/alice --state {}",
		"entities send --kind account --command Deposit --dry-run --allow-empty",
	} {
		if res := c.as("jobs", line); strings.Count(res.err, note) != 1 {
			t.Errorf("%s finds nothing, and does not name its tenant once: %v", line, res)
		}
		if res := c.as("admin", line); strings.Contains(res.String(), "assumed") {
			t.Errorf("%s finds something, but doubts its tenant: %v", line, res)
		}
	}
	for _, line := range []string{
		"outbox list", "outbox list --json", "lanes list", "lanes replay", "lanes pause --yes", "timers list", "timers retry", "timers fire --name x",
		"sagas list", "sagas count", "sagas show", "sagas cancel",
	} {
		if res := c.as("lanes", line, "--entity", "account/alice"); strings.Count(res.err, note) != 1 || strings.Contains(res.out, "assumed") {
			t.Errorf("%s finds nothing, and does not name its tenant once: %v", line, res)
		}
		if res := c.as("lanes", line, "--entity", "account/alice", "--tenant", "acme"); strings.Contains(res.String(), "assumed") {
			t.Errorf("%s doubts a tenant that was named: %v", line, res)
		}
	}
	if res := c.as("view", "outbox list"); strings.Contains(res.String(), "assumed") {
		t.Errorf("a list of all tenants assumes one: %v", res)
	}
}

func TestEmptyTenantIsAnError(t *testing.T) {
	const send = `entities send --name bonus --kind account --command Deposit --data {"amount_minor":1,"currency":"EUR"}`
	lines := []string{send, "entities rewrite --kind account", "export"}
	virtual.Run(t, "with tokens", func(t *testing.T) {
		c := newRoleCluster(t).start()
		c.deposit("k", "alice")
		for _, line := range lines {
			c.as("jobs", line).says(t, 1, `tenant "ops" has no entities`)
		}
		if res := c.as("view", "jobs list"); strings.Contains(res.out, "ops") {
			t.Errorf("a refused job has started: %v", res)
		}
		for _, line := range lines {
			c.as("jobs", line, "--allow-empty").says(t, 0)
			c.as("admin", line).says(t, 0)
		}
		c.as("jobs", strings.Replace(send, "bonus", "all", 1), "--all-tenants").says(t, 0, "1 executed")
	})
	virtual.Run(t, "without tokens", func(t *testing.T) {
		at := towards("--addr", startCluster(t, 3, ownKinds).Addresses("n1").GRPC)
		for _, line := range lines {
			args := strings.Fields(line)
			at(t, args...).says(t, 0, `assumed tenant "default"`)
			at(t, append(args, "--token", "ignored")...).says(t, 0, `assumed tenant "default"`)
		}
	})
}

func TestResumeWarnsOfHeldSagasThatItMayNotList(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c, backups := newRoleCluster(t).start(), t.TempDir()
		c.serve(shopWith())
		c.startSleepingSaga("o1")
		// In a cluster without sinks, no saga is held.
		sink := strings.Replace(acceptingBank(t), `{"http": {`, `{"tenants": ["acme"], "http": {"unknown": "park", `, 1)
		expectOutput(t, c.as("admin", "sinks set --yes -f", writeFile(t, c.dir, "sinks.json", sink)), 0, "")
		expectOutput(t, c.as("backup", "backup create --unencrypted --to", backups), 0, "")
		c.kill()
		c.dir = t.TempDir()
		expectOutput(t, call(t, "backup", "restore", "--from", backups, "--id", "n1", "--dir", filepath.Join(c.dir, "n1")), 0, "")
		c.start()
		c.as("operate", "cluster resume").says(t, 0, "release-sagas-after-a-restore")
		<-time.After(time.Minute)
		c.as("operate", "cluster resume").says(t, 0, "1 saga is held")
	})
}

func TestToolsSayWhatTheirTokenMadeThemSkip(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := newRoleCluster(t).start()
		c.deposit("k", "alice")
		file := writeFile(t, t.TempDir(), "commands.jsonl",
			`{"kind": "account", "id": "alice", "key": "1", "command": {"@type": "writ.account.v1.Transfer", "to": "bob", "amount_minor": 1, "currency": "EUR"}}
{"kind": "account", "id": "bob", "key": "2", "command": {"@type": "writ.account.v1.Transfer", "to": "carol", "amount_minor": 1, "currency": "EUR"}}`)
		c.as("app", "submit "+issuedNow()+" --file", file).says(t, 0, "without a check that those had arrived")
	})
}

func TestAuditWaitsForEventsWithoutListingLanes(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := newRoleCluster(t).start()
		c.deposit("k", "alice")
		expectOutput(t, c.as("lanes", "lanes pause --destination account --yes"), 0, "")
		c.as("app", `submit --entity account/alice --key 1 --command Transfer --data {"to":"bob","amount_minor":1,"currency":"EUR"}`).says(t, 0)
		expectOutput(t, c.as("operate", "audit --wait 1s"), 0, "pending 1")

		audited := make(chan result, 1)
		go func() { audited <- c.as("operate", "audit --wait 1m") }()
		<-time.After(5 * time.Second)
		expectOutput(t, c.as("lanes", "lanes resume --destination account --yes"), 0, "")
		expectOutput(t, <-audited, 0, "pending 0")
	})
}
