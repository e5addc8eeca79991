package connectors_test

import (
	"fmt"
	"sync"
	"testing"

	"writ/connectors"
	"writ/test/servers"
)

func TestPostgres(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts servers that are not written in Go")
	}
	db := servers.Postgres(t)
	// run gives a case a table t, and a connector with a statement, in a schema of its own.
	run := func(name, columns, statement string, test func(t *testing.T, c connectors.Connector, query func(string) string)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			query := func(sql string) string { return fmt.Sprint(db.Query(t, "set search_path = "+name+";"+sql)) }
			query("create schema " + name + "; create sequence tries; create table t (" + columns + ")")
			test(t, open(t, "postgres", fmt.Sprintf(`{"url": "secret:db", "statement": %q}`, statement), secrets("db", db.URL+"&search_path="+name)), query)
		})
	}
	t.Run("setup", func(t *testing.T) {
		t.Parallel()
		postgresSetup(t, db)
	})
	const insert = "insert into t values (@sequence)"

	run("parameters", "v text", `-- all of them
		insert into t select concat_ws(' ', @id, @tenant, @key, @source_kind, @source_id, @type, @epoch, @sequence,
			@time at time zone 'utc', @body->>'reference', '@key $1') where @body @> '{}';`,
		func(t *testing.T, c connectors.Connector, query func(string) string) {
			t.Helper()
			e := lane("'ü", 1)[0]
			send(t, c, "taken", e)
			equal(t, "row", query("table t"), "["+e.ID+" default 'ü account 'ü writ.account.v1.Posted 1 1 2026-01-02 03:04:05 'ü @key $1]")
		})

	for _, when := range []string{"immediate", "deferred"} {
		run("refusal_"+when, "n int unique deferrable initially "+when, insert, func(t *testing.T, c connectors.Connector, query func(string) string) {
			t.Helper()
			query("insert into t values (3)")
			says(t, send(t, c, "taken taken refused", lane("a", 4)...).Reason, "23505")
			equal(t, "rows and marks", query("select n from t order by n; select count(*) from processed_events"), "[1 2 3 2]")
		})
	}

	run("killed_between_mark_and_effect", "n int",
		"insert into t select @sequence where case nextval('tries') when 2 then pg_terminate_backend(pg_backend_pid()) else true end",
		func(t *testing.T, c connectors.Connector, query func(string) string) {
			t.Helper()
			send(t, c, "trouble", lane("a", 2)...)
			equal(t, "rows and marks", query("table t; table processed_events"), "[]")
			send(t, c, "taken taken", lane("a", 2)...)
			equal(t, "rows", query("select n from t order by n"), "[1 2]")
		})

	run("rival_leaders", "n int", insert, func(t *testing.T, c connectors.Connector, query func(string) string) {
		t.Helper()
		var leaders sync.WaitGroup
		for i := range 4 {
			leaders.Go(func() { equal(t, "reason", c.Send(within(t), lane("a", 20-i))[0].Reason, "") })
		}
		leaders.Wait()
		equal(t, "rows", query("select count(*), count(distinct n) from t"), "[20|20]")
	})

	run("fenced", "n int", insert, func(t *testing.T, c connectors.Connector, query func(string) string) {
		t.Helper()
		refusesReplacedClusters(t, c)
		equal(t, "rows", query("select count(*) from t"), "[4]")
	})

	run("by_key", "k text primary key", "insert into t values (@idempotency_key) on conflict do nothing", func(t *testing.T, c connectors.Connector, query func(string) string) {
		t.Helper()
		events := lane("a", 2)
		events[0].IdempotencyKey, events[1].IdempotencyKey = "charge/1", "charge/1"
		send(t, c, "taken taken", events...)
		equal(t, "rows", query("table t"), "[charge/1]")
	})

	run("pruned", "n int", insert, func(t *testing.T, c connectors.Connector, query func(string) string) {
		t.Helper()
		send(t, c, "taken taken", lane("a", 2)...)
		query("delete from processed_events p using (select lane, max(position) from processed_events group by lane) latest where p.lane = latest.lane and p.position < latest.max")
		send(t, c, "replayed replayed taken", lane("a", 3)...)
		equal(t, "rows and marks", query("select count(*) from t; select count(*) from processed_events"), "[3 2]")
	})

	run("fixed", "n int", "insert into later values (@sequence)", func(t *testing.T, c connectors.Connector, query func(string) string) {
		t.Helper()
		query("create table processed_events (somebody_elses int)")
		says(t, c.Check(within(t)), "processed_table")
		send(t, c, "trouble", lane("a", 1)...)
		query("drop table processed_events")
		says(t, c.Check(within(t)), `"later" does not exist`)
		send(t, c, "trouble", lane("a", 1)...)
		query("alter table t rename to later")
		send(t, c, "taken", lane("a", 1)...)
	})
}

// refusesReplacedClusters has four events taken, from clusters that were restored from one another.
func refusesReplacedClusters(t *testing.T, c connectors.Connector) {
	t.Helper()
	for i, step := range []struct {
		lineage string
		epoch   uint64
		want    string
	}{{"shop", 0, "taken"}, {"shop", 100, "taken"}, {"shop", 0, "trouble"}, {"shop", 99, "trouble"}, {"other", 0, "taken"}, {"shop", 100, "taken"}} {
		e := lane(fmt.Sprint("fenced", i), 1)[0]
		e.Lineage, e.SenderEpoch = step.lineage, step.epoch
		if result := send(t, c, step.want, e); step.want == "trouble" {
			says(t, result.Reason, "this cluster was replaced")
		}
	}
}
