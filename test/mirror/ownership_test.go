//go:build unix

package mirror

import (
	"fmt"
	"strings"
	"testing"

	"writ/actors/account"
	"writ/actors/entity"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	testingv1 "writ/test/proto/writ/testing/v1"
)

const moveAccounts = "INSERT INTO mirror._cursors TABLE other._cursors; ALTER TABLE other.account SET SCHEMA mirror"

func twoKinds() []entity.Definer { return append(orderKinds(), account.Kinds()...) }

func (w *world) expectOnce(status int, text string, flags ...string) {
	w.Helper()
	got, _, errs := w.try(append([]string{"mirror", "--once", "--url", w.db.URL}, flags...)...)
	if got != status || !strings.Contains(errs, text) {
		w.Fatalf("want exit %d with %q, got exit %d: %s", status, text, got, errs)
	}
}

func TestRehearsalLeavesTheTablesOfARunningMirror(t *testing.T) {
	w := newWorld(t, 1, twoKinds)
	backups, restored := t.TempDir(), t.TempDir()
	w.writ("backup", "create", "--unencrypted", "--to", backups, "--share", "100")
	w.put("late", &testingv1.Order{})
	w.startMirror("--kind", "order")
	w.await("late", "SELECT id FROM mirror.order")

	w.writ("backup", "restore", "--from", backups, "--id", "n1", "--dir", restored)
	rehearsal := *w
	rehearsal.at = nodetest.Start(t, 1, twoKinds, func(c *node.Config) { c.Dir = restored }).Addresses("n1")
	rehearsal.expectOnce(1, "another mirror writes", "--timeout", "1s")

	t.Log("the mirror reaches its cluster, but cannot commit")
	_, release := w.hold("LOCK mirror.order")
	w.await("true", "SELECT (error IS NOT NULL)::text FROM mirror._status WHERE kind = 'order'")
	rehearsal.expectOnce(1, "another mirror writes", "--timeout", "1s", "--kind", "order")
	release()

	t.Log("a cluster that has a table already keeps writing it")
	rehearsal.expectOnce(0, "", "--kind", "account", "--schema", "other")
	w.db.Query(t, "UPDATE other._cursors SET complete_at = NULL; "+moveAccounts)
	rehearsal.expectOnce(1, "has not replaced that", "--timeout", "1s")
	w.expect("t", "SELECT complete_at IS NOT NULL FROM mirror._status WHERE kind = 'account'")
	w.expect("late", "SELECT id FROM mirror.order")
}

func TestRehearsalLeavesTheTablesOfAStoppedMirror(t *testing.T) {
	w := newWorld(t, 1, twoKinds)
	backups, restored := t.TempDir(), t.TempDir()
	w.writ("backup", "create", "--unencrypted", "--to", backups, "--share", "100")
	w.put("late", &testingv1.Order{})
	w.expectOnce(0, "", "--kind", "order")

	w.writ("backup", "restore", "--from", backups, "--id", "n1", "--dir", restored)
	rehearsal := *w
	rehearsal.at = nodetest.Start(t, 1, twoKinds, func(c *node.Config) { c.Dir = restored }).Addresses("n1")
	rehearsal.expectOnce(1, "has not replaced that", "--timeout", "1s", "--kind", "order")
	w.expect("late", "SELECT id FROM mirror.order")
}

func TestSchemaBelongsToOneCluster(t *testing.T) {
	w := newWorld(t, 1, twoKinds)
	w.expectOnce(0, "", "--kind", "order")
	other := *w
	other.at = nodetest.Start(t, 1, twoKinds).Addresses("n1")
	other.expectOnce(1, "unrelated cluster", "--kind", "account")
	w.expect("order", "SELECT kind FROM mirror._cursors")

	t.Log("the clusters share the schema already")
	other.expectOnce(0, "", "--kind", "account", "--schema", "other")
	w.db.Query(t, moveAccounts)
	w.expectOnce(0, "shares the schema")
	other.expectOnce(0, "shares the schema", "--kind", "account")
}

func TestRefusedRowsRestUntilTheirRulesChange(t *testing.T) {
	const rows = 200 // enough to put the next retry of all rows beyond the end of the test
	w := newWorld(t, 1, orderKinds)
	w.expectOnce(0, "")
	w.db.Query(t, "ALTER TABLE mirror.order ADD CONSTRAINT small CHECK (amount_minor < 100)")
	for i := range rows {
		w.put(fmt.Sprint(i), &testingv1.Order{AmountMinor: 100})
	}
	w.startMirror()
	w.await(fmt.Sprint(rows), "SELECT count(*) FROM mirror._problems")
	w.awaitFresh()
	w.awaitFresh()

	const versions = "SELECT md5(string_agg(concat(p.xmin, ' ', q.xmax), ',' ORDER BY id)) FROM mirror._pending_order p JOIN mirror._problems q USING (id)"
	before := w.db.Query(t, versions)[0]
	w.put("fits", &testingv1.Order{})
	for range 5 {
		w.awaitFresh()
	}
	w.expect(before, versions)
	w.db.Query(t, "ALTER TABLE mirror.order DROP CONSTRAINT small")
	w.await("0", "SELECT count(*) FROM mirror._problems")
}
