package postgres

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"writ/test/servers"
)

func TestOutboxCommitsOutOfOrder(t *testing.T) {
	t.Parallel()
	db := servers.Postgres(t)
	connect := func() *pgx.Conn {
		conn, err := pgx.Connect(t.Context(), db.URL)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close(t.Context()) })
		return conn
	}
	run := func(conn *pgx.Conn, sql string) {
		t.Helper()
		if _, err := conn.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	const (
		create = `create table "Out; box" (id bigserial primary key, txid xid8 not null default pg_current_xact_id(), aggregateid int, type text, payload jsonb)`
		insert = `insert into "Out; box" (payload) values `
	)
	a, b, c := connect(), connect(), &cursor{conn: connect(), table: `"Out; box"`}
	expect := func(want string, wantHeld bool) {
		t.Helper()
		records, held, err := c.next(t.Context())
		got := ""
		for _, r := range records {
			got += string(r.Body)
		}
		if err != nil || got != want || (held != nil) != wantHeld {
			t.Fatalf("read %q, held: %v, error: %v; want %q, held: %t", got, held, err, want, wantHeld)
		}
	}
	run(a, create)

	// The lower id commits last.
	run(a, "begin;"+insert+"('1')")
	run(b, insert+"('2')")
	expect("", true)
	run(a, "commit")
	expect("12", false)

	// The older transaction has the higher id.
	run(a, "begin; select pg_current_xact_id()")
	run(b, "begin;"+insert+"('3')")
	run(a, insert+"('4'); commit")
	expect("4", false)
	run(b, "commit")
	expect("3", false)

	// A rollback, and a transaction with more rows than are read at once.
	run(a, "begin;"+insert+"('0'); rollback")
	run(a, insert+strings.Repeat("('5'),", 500)+"(null), ('6')")
	expect(strings.Repeat("5", 500), false)
	expect("6", false)
	expect("", false)

	for _, step := range [][2]string{
		{`drop table "Out; box";` + create, "not the one"},
		{`alter table "Out; box" drop constraint "Out; box_pkey"`, "primary key"},
		{`alter table "Out; box" alter txid drop not null`, "not null"},
	} {
		run(a, step[0])
		if _, _, err := c.next(t.Context()); !strings.Contains(fmt.Sprint(err), step[1]) {
			t.Errorf("after %s: %v; want %q", step[0], err, step[1])
		}
	}
}
