package connectors_test

import (
	"context"
	"fmt"
	"testing"

	"writ/base/testutil"
	"writ/connectors"
	"writ/test/servers"
)

// The users have the least permissions, a table of their own with further constraints, and no warnings.
func TestPostgresWaitsForItsStandby(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts servers that are not written in Go")
	}
	db := servers.Postgres(t)
	db.Query(t, `create table t (id uuid);
		create table own (lane text check (lane <> ''), position text, id uuid unique, primary key (lane, position));
		create role usual login password 'p'; alter role usual set client_min_messages = error;
		create role denied login password 'p';
		grant insert on t to public; grant select, insert on own to public`)
	for _, function := range db.Query(t, "select oid::regprocedure from pg_proc where proname = 'pg_logical_emit_message'") {
		db.Query(t, fmt.Sprintf("revoke execute on function %s from public; grant execute on function %[1]s to usual", function))
	}
	standby := db.Standby(t, true)
	for _, user := range []string{"usual", "denied"} {
		c := open(t, "postgres", `{"url": "secret:db", "statement": "insert into t values (@id)", "processed_table": "own"}`,
			secrets("db", "postgres://"+user+":p@"+db.Addr+"/postgres?sslmode=disable"))
		events := lane(user, 2)
		send(t, c, "taken", events[0])
		standby.Disconnect(t)
		for _, attempt := range []string{"new event", "duplicate"} {
			result := sendAndCancelWait(within(t), t, db, c, events)
			equal(t, user+": outcome of the "+attempt, result.Outcome, connectors.Unknown)
			says(t, result.Reason, "synchronous standby")
		}
		standby.Set(t, "primary_conninfo", db.URL)
		send(t, c, "replayed replayed", events...)
	}
	standby.Query(t, "select pg_promote()")
	equal(t, "rows and marks", standby.Query(t, "select count(*) from t; select count(*) from own"), []string{"4", "4"})
}

func sendAndCancelWait(ctx context.Context, t *testing.T, db *servers.Database, c connectors.Connector, events []connectors.Event) connectors.Result {
	t.Helper()
	result := make(chan connectors.Result, 1)
	go func() { result <- c.Send(ctx, events)[0] }()
	testutil.WaitUntil(t, "the commit waits or ends", func() bool {
		return len(result) > 0 || len(db.Query(t, "select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep' and application_name = 'writ'")) > 0
	})
	return <-result
}
