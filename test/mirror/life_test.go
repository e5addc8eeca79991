//go:build unix

package mirror

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/syncutil"
	"writ/base/testutil"
	"writ/cmd/node/node"
	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
	"writ/test/helpers/secured"
)

const stable = 20 // orders that the load never touches

func order(n int) string {
	return fmt.Sprintf(`{"total": "%d.50", "due": "2026-01-%02d", "token": "123e4567-e89b-12d3-a456-%012d", "placed": "2026-02-03T04:05:06.%06dZ",
		"items": %[1]d, "lines": [{"sku": "é\"%[1]d", "count": 2}], "select": "'); DROP TABLE x; --\\", "status": "cancelled"}`, n, 1+n%28, n, n)
}

// load changes and deletes orders until stop is called. Its function "more" waits for further commands.
func (w *world) load(tenants ...string) (more, stop func()) {
	seed := rand.Uint64()
	w.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	ctx, cancel := context.WithCancel(w.Context())
	var sent atomic.Int64
	var running sync.WaitGroup
	running.Go(func() {
		for syncutil.Sleep(ctx, 10*time.Millisecond) {
			command, body := "Order", order(random.IntN(100000))
			if random.IntN(5) == 0 {
				command, body = "Remove", "{}"
			}
			err := w.send(tenants[random.IntN(len(tenants))], fmt.Sprintf("order/o%d/%s", random.IntN(50), command), client.NewKey(), body)
			if err != nil && ctx.Err() == nil {
				w.Error(err)
			}
			sent.Add(1)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	w.Cleanup(stop)
	return func() {
		goal := sent.Load() + 15
		testutil.WaitUntil(w.T, "more commands", func() bool { return sent.Load() >= goal })
	}, stop
}

// awaitFresh waits until the tables have all changes up to now.
func (w *world) awaitFresh() {
	w.Helper()
	w.await("true", "SELECT bool_and(coalesce(complete_at > $1, false) AND NOT copying AND error IS NULL) FROM mirror._status", time.Now())
}

func TestTablesEqualTheExportThroughAClustersLife(t *testing.T) {
	configure := func(c *node.Config) { c.Web.API, c.Window, c.RetryHorizon = "on", 4*time.Second, 2*time.Second }
	w := newWorld(t, 3, account.Kinds, configure)
	tenants := []string{secured.Tenant, "default", "late", "gone"}
	stopWorker := w.deploy("1")
	for n := range stable {
		w.must(w.send(secured.Tenant, fmt.Sprint("order/stable", n, "/Order"), "first", `{"seller": "ann", `+order(n)[1:]))
	}
	for _, path := range []string{"order/deleted", "draft/purged", "draft/reused", "draft/kept"} {
		w.must(w.send(secured.Tenant, path+"/Order", "first", order(1)))
	}
	w.must(w.send("gone", "order/a/Order", "first", order(1)))

	// A user's view with the name of one kind does not keep the others from being mirrored.
	w.db.Query(t, "CREATE SCHEMA mirror; CREATE VIEW mirror.draft AS SELECT 1")
	status, _, errs := w.try("mirror", "--once", "--url", w.db.URL)
	if status != 1 || !strings.Contains(errs, "is not a mirror's table") || !strings.Contains(errs, "tables=parcels") {
		t.Errorf("exit %d: %s", status, errs)
	}
	w.expect("22", "SELECT count(*) FROM mirror.order")
	w.db.Query(t, "DROP VIEW mirror.draft")
	w.writ("mirror", "--once", "--url", w.db.URL)
	w.expect("ann|200.00", "SELECT seller, sum(total) FROM mirror.order WHERE seller <> '' GROUP BY 1")
	w.expect("due date, id text, items bigint, lines jsonb, placed timestamp with time zone, select text, seller text, status text, tenant text, token uuid, total numeric, version bigint",
		"SELECT string_agg(column_name || ' ' || data_type, ', ' ORDER BY column_name) FROM information_schema.columns WHERE table_name = 'order'")
	w.db.Query(t, `CREATE VIEW revenue AS SELECT seller, sum(total) FROM mirror.order GROUP BY 1; CREATE INDEX by_seller ON mirror.order (seller);
		CREATE ROLE analyst; GRANT SELECT ON mirror.order TO analyst`)

	t.Log("entities and a tenant are deleted while the mirror is down")
	for _, path := range []string{"order/deleted", "draft/purged", "draft/reused"} {
		w.must(w.send(secured.Tenant, path+"/Remove", "second", "{}"))
	}
	w.writ("tenants", "remove", "gone", "--yes")
	testutil.WaitUntil(t, "the purge", func() bool {
		counted, err := client.Count(t.Context(), w.cluster.Client(), entity.Name[proto.Message]("draft"), client.ListOptions{Deleted: true})
		return err == nil && counted.Entities == 1
	})
	w.must(w.send(secured.Tenant, "draft/reused/Order", "third", order(2)))

	t.Log("two mirrors run under load, and are killed")
	more, stopLoad := w.load(secured.Tenant, "default")
	free, err := processtest.Ports(t).TakeAddrs(1)
	w.must(err)
	web := free[0]
	killFirst := w.startMirror()
	w.awaitFresh()
	w.expect("kept|1\nreused|1", "SELECT id, version FROM mirror.draft ORDER BY 1")
	killSecond := w.startMirror()
	more()
	killFirst()
	w.awaitFresh()
	more()
	killSecond()
	w.startMirror("--http", web, "--addr", w.cluster.Addresses("n3").GRPC+","+w.at.GRPC)
	w.writ("health", "--http", web, "--wait", "2m")

	t.Log("the database crashes")
	w.db.Crash()
	testutil.WaitUntil(t, "the health check to fail", func() bool {
		status, out, _ := w.try("health", "--http", web)
		return status == 1 && strings.Contains(out, "kind order: ")
	})
	more()
	w.db.Restart(t)
	w.awaitFresh()

	t.Log("the mirror's node is killed, and a shard splits")
	w.cluster.Kill("n3")
	more()
	w.awaitFresh()
	w.cluster.Restart("n3")
	w.writ("cluster", "split", "0")
	w.must(w.send("late", "order/a/Order", "first", order(3)))
	more()

	t.Log("a field is added, and a field and a member are renamed")
	stopSecond := w.deploy("2")
	stopWorker()
	more()
	stopLoad()
	w.await(strconv.Itoa(stable), "SELECT count(*) FROM mirror.order WHERE merchant = 'ann' AND channel = 'web' AND status = 'canceled'")
	w.awaitFresh()
	w.must(w.send(secured.Tenant, "order/stable0/Refuse", "second", "{}"))
	w.awaitExport("order", tenants...)
	w.awaitExport("draft", tenants...)

	t.Log("the cluster is restored")
	backups, restored := t.TempDir(), t.TempDir()
	w.writ("backup", "create", "--unencrypted", "--to", backups, "--share", "100")
	w.must(w.send(secured.Tenant, "order/lost/Order", "first", order(4)))
	w.must(w.send(secured.Tenant, "order/stable1/Order", "second", order(5)))
	w.must(w.send("late", "order/a/Remove", "second", "{}"))
	w.awaitFresh()
	stopSecond()
	for _, name := range []string{"n1", "n2", "n3"} {
		w.cluster.Kill(name)
	}
	// The trigger runs when a transaction commits, so it sees every state of the table that a reader can see.
	w.db.Query(t, `CREATE TABLE seen (rows bigint);
		CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO seen SELECT count(*) FROM mirror.order; RETURN NULL; END';
		CREATE CONSTRAINT TRIGGER note AFTER UPDATE ON mirror._cursors INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION note()`)
	w.writ("backup", "restore", "--from", backups, "--id", "n1", "--dir", restored)
	w.credentials.Start(t, 1, account.Kinds, configure, func(c *node.Config) { c.Dir, c.GRPC = restored, w.at.GRPC })
	w.writ("cluster", "resume")
	w.awaitExport("order", tenants...)
	w.expect("t", "SELECT min(rows) = max(rows) FROM seen") // one order has gone, and one has returned
	w.expect("200.00|t|t", `SELECT sum, to_regclass('mirror.by_seller') IS NOT NULL, has_table_privilege('analyst', 'mirror.order', 'SELECT')
		FROM revenue WHERE seller = 'ann'`)

	w.writ("health", "--http", web, "--wait", "2m")
	metrics, err := process.Get(w.Context(), http.DefaultClient, "http://"+web+"/metrics")
	w.must(err)
	if !strings.Contains(metrics, `writ_mirror_lag_seconds{kind="order"}`) {
		t.Errorf("the metrics lack the lag:\n%s", metrics)
	}
}
