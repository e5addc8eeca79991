//go:build unix

package mirror

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"writ/actors/client"
	"writ/base/testutil"
	"writ/cmd/node/nodetest"
	"writ/internal/tools/process/processtest"
	testingv1 "writ/test/proto/writ/testing/v1"
)

const orderCount = 12

// users does to a mirror's table what analysts and operators do. Between two actions, no two orders have the same currency.
type users struct {
	*world
	random *rand.Rand
	web    string
}

func (w *world) put(id string, o *testingv1.Order) {
	w.Helper()
	_, err := w.cluster.Client().Submit(w.Context(), "order", id, client.NewKey(), o, client.SubmitOptions{})
	w.must(err)
}

// hold runs statements in a transaction that stays open until release is called.
func (w *world) hold(sql string) (process string, release func()) {
	w.Helper()
	conn, err := pgx.Connect(w.Context(), w.db.URL)
	w.must(err)
	_, err = conn.Exec(w.Context(), "BEGIN; "+sql)
	w.must(err)
	return fmt.Sprint("process ", conn.PgConn().PID()), func() { w.must(conn.Close(w.Context())) }
}

// shuffle gives each order a random, distinct currency, and may delete one. Until it ends, two orders can share a currency.
func (u *users) shuffle() {
	currencies := u.random.Perm(orderCount)
	for i, n := range u.random.Perm(orderCount) {
		o := &testingv1.Order{AmountMinor: u.random.Int64N(100), Currency: fmt.Sprint("c", currencies[n])}
		if i == 0 && n != 0 {
			o.AmountMinor = -1
		}
		u.put(fmt.Sprint("o", n), o)
	}
}

// awaitEqual waits until the table equals the export, and the mirror says so.
func (u *users) awaitEqual() {
	u.Helper()
	u.awaitExport("order", "default")
	u.await("0", "SELECT problems + (SELECT count(*) FROM mirror._problems) FROM mirror._status")
	u.writ("health", "--http", u.web, "--wait", "2m")
}

// awaitComplaint waits until both _status and the health check have an error.
func (u *users) awaitComplaint(text string) {
	u.Helper()
	u.await("true", "SELECT strpos(error, $1) > 0 FROM mirror._status", text)
	testutil.WaitUntil(u.T, "the health check to say "+text, func() bool {
		status, out, _ := u.try("health", "--http", u.web)
		return status == 1 && strings.Contains(out, text)
	})
}

// expectPrivatePending checks that an analyst cannot read the pending table, not even after a grant.
func (u *users) expectPrivatePending() {
	u.Helper()
	u.expect("f", "SELECT has_table_privilege('analyst', 'mirror._pending_order', 'SELECT')")
	u.db.Query(u.T, "GRANT SELECT ON ALL TABLES IN SCHEMA mirror TO analyst")
	u.db.Query(u.T, "SET ROLE analyst; DO 'BEGIN ASSERT NOT EXISTS (SELECT FROM mirror._pending_order); END'; RESET ROLE")
	u.db.Query(u.T, "REVOKE ALL ON mirror._pending_order FROM analyst")
}

func (u *users) oneOf(choices ...string) string {
	choice := choices[u.random.IntN(len(choices))]
	u.Log(choice)
	return choice
}

func (u *users) constrain() {
	u.db.Query(u.T, "ALTER TABLE mirror.order DROP CONSTRAINT IF EXISTS one, ADD CONSTRAINT one "+
		u.oneOf("UNIQUE (currency)", "UNIQUE (tenant, currency) DEFERRABLE INITIALLY DEFERRED", "EXCLUDE (currency WITH =)")+
		", ALTER currency "+u.oneOf("SET NOT NULL", "DROP NOT NULL"))
}

func (u *users) keepOwnColumn() {
	u.db.Query(u.T, "ALTER TABLE mirror.order ADD IF NOT EXISTS own_note text DEFAULT 'new'; UPDATE mirror.order SET own_note = 'mine' WHERE id = 'o0'")
	u.shuffle()
	u.awaitEqual()
	u.expect("mine", "SELECT own_note FROM mirror.order WHERE id = 'o0'")
}

func (u *users) refuseARow() {
	u.db.Query(u.T, "ALTER TABLE mirror.order ADD CONSTRAINT small CHECK (amount_minor < 100)")
	u.shuffle()
	u.put("o0", &testingv1.Order{AmountMinor: 100, Currency: "large"})
	u.awaitFresh()
	u.await("o0", "SELECT string_agg(id, ',') FROM mirror._problems")
	u.expect("0", "SELECT count(amount_minor) + count(currency) FROM mirror.order WHERE id = 'o0'")
	u.expect("1", "SELECT count(*) FROM mirror._pending_order WHERE id = 'o0'")
	u.expectPrivatePending()
	u.db.Query(u.T, "ALTER TABLE mirror.order DROP CONSTRAINT small")
	u.awaitEqual()
	u.shuffle()
}

func (u *users) forcePolicy() {
	u.db.Query(u.T, "ALTER TABLE mirror.order ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; CREATE POLICY most ON mirror.order USING (id <> 'o0')")
	u.put("o0", &testingv1.Order{AmountMinor: -1})
	u.awaitComplaint("row security hides rows")
	u.db.Query(u.T, "CREATE POLICY own ON mirror.order USING (current_user = 'copier')")
	u.awaitEqual()
	u.shuffle()
	u.awaitEqual()
	u.db.Query(u.T, "ALTER TABLE mirror.order NO FORCE ROW LEVEL SECURITY; DROP POLICY most ON mirror.order; DROP POLICY own ON mirror.order")
}

// dumpDuringCopy blocks a merge as CREATE INDEX does, and then keeps reading all tables as pg_dump does.
func (u *users) dumpDuringCopy() {
	u.awaitFresh() // the lock must block the merge, and not a late change
	process, release := u.hold("LOCK mirror.order IN SHARE MODE")
	u.db.Query(u.T, "UPDATE mirror._cursors SET cursor = ''")
	u.awaitComplaint(process)
	u.expectPrivatePending() // it has no rows if the whole copy shares the merge's transaction
	_, endDump := u.hold("LOCK mirror.order, mirror._pending_order, mirror._cursors, mirror._problems IN ACCESS SHARE MODE")
	release()
	u.shuffle()
	u.awaitEqual()
	endDump()
	u.await("", "SELECT to_regclass('mirror._pending_order')")
}

func (u *users) lockARow() {
	process, release := u.hold("SELECT FROM mirror.order WHERE id = 'o0' FOR UPDATE")
	u.shuffle()
	u.awaitComplaint(process)
	release()
}

func (u *users) empty() {
	u.awaitFresh() // a concurrent change can hide a DELETE
	u.db.Query(u.T, u.oneOf("TRUNCATE mirror.order", "DROP TABLE mirror.order", "DELETE FROM mirror.order",
		"TRUNCATE mirror.order; INSERT INTO mirror.order (tenant, id, version, currency) VALUES ('default', 'stray', 1, '')"))
}

func TestTablesEqualTheExportWhateverUsersDo(t *testing.T) {
	seed, err := strconv.ParseUint(os.Getenv("WRIT_SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64()
	}
	w := newWorld(t, 1, orderKinds)
	t.Logf("WRIT_SEED=%d", seed)
	free, err := processtest.Ports(t).TakeAddrs(1)
	w.must(err)
	u := &users{world: w, random: rand.New(rand.NewPCG(seed, 0)), web: free[0]}
	w.db.Query(t, `CREATE ROLE copier LOGIN PASSWORD 'p'; CREATE SCHEMA mirror AUTHORIZATION copier; CREATE ROLE analyst;
		GRANT USAGE ON SCHEMA mirror TO analyst; ALTER DEFAULT PRIVILEGES FOR ROLE copier IN SCHEMA mirror GRANT SELECT ON TABLES TO analyst`)
	u.shuffle()
	w.startMirror("--http", u.web, "--url", "postgres://copier:p@"+w.db.Addr+"/postgres?sslmode=disable")
	u.awaitEqual()

	actions := []struct {
		name string
		do   func()
	}{
		{"own column", u.keepOwnColumn},
		{"refused row", u.refuseARow},
		{"policy", u.forcePolicy},
		{"dump", u.dumpDuringCopy},
		{"row lock", u.lockARow},
		{"emptied table", u.empty},
	}
	rounds := 1
	if os.Getenv("WRIT_LONG") != "" {
		rounds = 10
	}
	for _, n := range u.random.Perm(rounds * len(actions)) {
		action := actions[n%len(actions)]
		t.Log(action.name)
		u.constrain()
		action.do()
		u.awaitEqual()
	}
}

func TestOneRunRefusesOtherClustersAndEndsBehindLocks(t *testing.T) {
	w := newWorld(t, 1, orderKinds)
	once := []string{"mirror", "--once", "--url", w.db.URL}
	refused := func(flags []string, want string) string {
		t.Helper()
		status, _, errs := w.try(flags...)
		if status != 1 || !strings.Contains(errs, want) {
			t.Fatalf("want %q, got exit %d: %s", want, status, errs)
		}
		return errs
	}
	w.put("first", &testingv1.Order{})
	w.writ(once...)

	w.put("second", &testingv1.Order{})
	process, release := w.hold("CREATE INDEX ON mirror.order (currency)")
	refused(slices.Concat(once, []string{"--timeout", "1s"}), process)
	release()

	w.cluster = nodetest.Start(t, 1, orderKinds)
	w.at = w.cluster.Addresses("n1")
	w.put("other", &testingv1.Order{})
	var advice string
	for _, change := range []string{"layout", "layout - ARRAY['lineage', 'revision', 'file']"} { // the second is a table of 0.7.0
		const everything = "SELECT c::text, o::text FROM mirror._cursors c, mirror.order o"
		w.db.Query(t, "UPDATE mirror._cursors SET layout = "+change)
		before := strings.Join(w.db.Query(t, everything), "\n")
		advice = refused(once, "unrelated cluster")
		w.expect(before, everything)
	}
	w.db.Query(t, advice[strings.Index(advice, "UPDATE"):])
	w.writ(once...)
	w.expect("other", "SELECT id FROM mirror.order")
}
