//go:build unix

package mirror

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bufbuild/protocompile"
	"github.com/jackc/pgx/v5/pgconn"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/apps/stored"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/test/servers"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// opened opens the table of a kind whose state has the given fields.
func opened(t *testing.T, db *database, name, fields string) *table {
	t.Helper()
	source := `syntax = "proto3"; import "google/protobuf/duration.proto"; enum E { A = 0; B = 1; } message S {` + fields + `}`
	compiler := protocompile.Compiler{Resolver: protocompile.WithStandardImports(&protocompile.SourceResolver{
		Accessor: protocompile.SourceAccessorFromMap(map[string]string{"s.proto": source}),
	})}
	files, err := compiler.Compile(t.Context(), "s.proto")
	must(t, err)
	k := &kind{name: name, origin: origin{"c"}, state: dynamicpb.NewMessageType(files[0].Messages().Get(0)), fingerprint: fields, maxGap: time.Hour}
	table := &table{db: db, kind: k, log: slog.New(slog.DiscardHandler), retries: retries{eager: true}}
	must(t, table.open(t.Context(), "", func(context.Context) (string, error) { return "same", nil }))
	return table
}

// put commits a complete batch. It takes pairs of an id and a state, which is empty for a deletion.
func put(t *testing.T, to *table, pairs ...string) error {
	t.Helper()
	b := batch{cursor: "same", complete: time.Now()}
	for pair := range slices.Chunk(pairs, 2) {
		m := to.kind.state.New().Interface()
		must(t, protojson.Unmarshal([]byte(cmp.Or(pair[1], "{}")), m))
		packed, err := anypb.New(m)
		must(t, err)
		b.entities = append(b.entities, &writv1.Entity{Tenant: "t", Id: pair[0], Version: 1, State: packed, Deleted: pair[1] == ""})
	}
	return to.commit(t.Context(), b, converter{to.kind.state, stored.Types{Types: protoregistry.GlobalTypes}, to.at.layout.Columns})
}

func TestCommitWaitsForTheStandby(t *testing.T) {
	if testing.Short() {
		t.Skip("it starts PostgreSQL")
	}
	server := servers.Postgres(t)
	db, err := openDatabase(t.Context(), server.URL+"&client_min_messages=error&pool_max_conns=1", "public")
	must(t, err)
	defer db.pool.Close()
	table := opened(t, db, "k", "int32 n = 1;")
	standby := server.Standby(t, true)
	standby.Disconnect(t)
	result := make(chan error, 1)
	go func() { result <- put(t, table, "a", `{"n": 1}`) }()
	server.Await(t, "select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep' and application_name = 'writ mirror'")
	if err := <-result; !errors.Is(err, errUnreplicated) {
		t.Fatalf("the commit has returned %v", err)
	}
	standby.Set(t, "primary_conninfo", server.URL)
	must(t, put(t, opened(t, db, "k", "int32 n = 1;")))
	standby.Await(t, "select from k where n = 1")
}

func TestTable(t *testing.T) {
	if testing.Short() {
		t.Skip("it starts PostgreSQL")
	}
	server := servers.Postgres(t)
	db, err := openDatabase(t.Context(), server.URL, "public")
	must(t, err)
	defer db.pool.Close()
	expect := func(t *testing.T, table, want string) {
		t.Helper()
		if got := strings.Join(server.Query(t, "SELECT to_json(t) FROM "+table+" t"), "\n"); got != `{"tenant":"t","id":"a","version":1,`+want+"}" {
			t.Errorf("got %s, want %s", got, want)
		}
	}

	t.Run("a commit needs the cursor that it began from", func(t *testing.T) {
		first := opened(t, db, "raced", "int32 n = 1;")
		must(t, put(t, first, "a", `{"n": 1}`))
		second := opened(t, db, "raced", "int32 n = 1;")
		must(t, put(t, first, "a", `{"n": 3}`))
		if err := put(t, second, "a", `{"n": 2}`); !errors.Is(err, errConflict) {
			t.Errorf("the second commit: %v", err)
		}
		expect(t, "raced", `"n":3`)
		server.Query(t, "UPDATE _cursors SET cursor_time = now() - interval '2 hours'")
		if err := put(t, first, "a", `{"n": 4}`); !errors.Is(err, errGap) {
			t.Errorf("after a gap: %v", err)
		}
	})

	t.Run("types and names", func(t *testing.T) {
		long := strings.Repeat("x", 70)
		all := opened(t, db, "types", fmt.Sprintf(`string id = 1; bool state_id = 2; uint64 xmin = 3; bytes Raw = 4; double f = 5; E e = 6;
			google.protobuf.Duration d = 7; optional int32 o = 8; int32 %sa = 9; int32 %[1]sb = 10;`, long))
		must(t, put(t, all, "a", `{"id": "x", "xmin": "18446744073709551615", "Raw": "AP8=", "f": "-Infinity", "e": "B", "d": "-90.5s"}`))
		must(t, put(t, all, "\x00", `{}`))
		expect(t, "types", fmt.Sprintf(`"state_state_id":"x","state_id":false,"state_xmin":18446744073709551615,"Raw":"\\x00ff","f":"-Infinity","e":"B",`+
			`"d":"-00:01:30.5","o":null,%q:0,%q:0`, shorten(long+"a"), shorten(long+"b")))
		if all.at.problems != 1 {
			t.Errorf("%d problems, want one for the id", all.at.problems)
		}
	})

	rows := func(t *testing.T, query, want string) {
		t.Helper()
		if got := strings.Join(server.Query(t, query), " "); got != want {
			t.Errorf("%s gives %s, want %s", query, got, want)
		}
	}

	t.Run("a cleared cursor is not another mirror's work", func(t *testing.T) {
		to := opened(t, db, "cleared", "int32 n = 1;")
		server.Query(t, "UPDATE _cursors SET cursor = '' WHERE kind = 'cleared'")
		if err := put(t, to); !errors.Is(err, errDamaged) {
			t.Errorf("got %v", err)
		}
	})

	t.Run("a table is emptied during a commit", func(t *testing.T) {
		to := opened(t, db, "emptied", "int32 n = 1;")
		must(t, put(t, to, "a", "{}"))
		// The next commit drops this table after it has inspected its own.
		server.Query(t, `CREATE TABLE _copy_emptied ();
			CREATE FUNCTION empty() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN DELETE FROM emptied; END';
			CREATE EVENT TRIGGER empty ON sql_drop EXECUTE FUNCTION empty()`)
		defer server.Query(t, "DROP EVENT TRIGGER empty")
		must(t, put(t, to))
		if err := put(t, to); !errors.Is(err, errDamaged) {
			t.Errorf("got %v", err)
		}
	})

	t.Run("an error stays until a retry makes progress", func(t *testing.T) {
		const query = "SELECT error FROM _status WHERE kind = 'retried'"
		to := opened(t, db, "retried", "int32 n = 1;")
		db.noteError(t.Context(), "retried", errSilent)
		must(t, to.commit(t.Context(), batch{cursor: "same"}, converter{}))
		rows(t, query, errSilent.Error())
		must(t, put(t, to))
		rows(t, query, "")
	})

	t.Run("rows exchange unique values beside one that does not fit", func(t *testing.T) {
		to := opened(t, db, "swapped", "int32 n = 1;")
		must(t, put(t, to, "a", `{"n": 1}`, "b", `{"n": 2}`, "c", `{"n": 3}`))
		server.Query(t, `ALTER TABLE swapped ADD UNIQUE (n), ALTER n SET NOT NULL, ADD CHECK (n < 9), ADD "it's" text,
			ADD serial int GENERATED ALWAYS AS IDENTITY, ADD twice bigint GENERATED ALWAYS AS (2 * n) STORED; UPDATE swapped SET "it's" = id || serial`)
		to = opened(t, db, "swapped", "int32 n = 1;") // the table was rewritten
		must(t, put(t, to, "a", `{"n": 2}`, "c", `{"n": 9}`, "b", `{"n": 1}`))
		rows(t, `SELECT id, twice, "it's" = id || serial FROM swapped ORDER BY 1`, "a|4|t b|2|t")
		rows(t, "SELECT id, left(problem, 22) FROM _problems WHERE kind = 'swapped'", "c|the entity is left out")
		to = opened(t, db, "swapped", "int32 n = 1; bool added = 2;")
		must(t, put(t, to, "a", `{"n": 1}`, "b", `{"n": 2}`, "c", `{"n": 3}`))
		rows(t, `SELECT id, n, "it's" = id || serial FROM swapped ORDER BY 1`, "a|1|t b|2|t c|3|t")
		rows(t, "SELECT count(*), to_regclass('_pending_swapped') FROM _problems WHERE kind = 'swapped'", "0|")
	})

	t.Run("foreign keys delay rows and deletions, and lose nothing", func(t *testing.T) {
		parent, child := opened(t, db, "parent", "int32 n = 1;"), opened(t, db, "child", "string parent = 1;")
		must(t, errors.Join(put(t, parent), put(t, child)))
		server.Query(t, "ALTER TABLE child ADD FOREIGN KEY (tenant, parent) REFERENCES parent")
		must(t, errors.Join(put(t, child, "c", `{"parent": "p"}`), put(t, parent, "p", `{"n": 1}`), put(t, child), put(t, parent, "p", "")))
		rows(t, "SELECT parent, n, kind FROM child, parent, _problems WHERE _problems.id = 'p'", "p||parent")
		must(t, errors.Join(put(t, child, "c", ""), put(t, parent)))
		rows(t, "SELECT count(*) FROM parent", "0")

		must(t, put(t, parent, "p", `{"n": 1}`))
		server.Query(t, `ALTER TABLE parent ALTER n SET NOT NULL, ADD CHECK (n < 9);
			CREATE TABLE notes (tenant text, id text, FOREIGN KEY (tenant, id) REFERENCES parent ON DELETE CASCADE); INSERT INTO notes VALUES ('t', 'p')`)
		must(t, put(t, parent, "p", `{"n": 9}`))
		rows(t, "SELECT left(problem, 19) FROM notes JOIN _problems USING (id)", "the row is outdated")
	})

	t.Run("a linked table's growth retries only what a foreign key has refused, ever more rarely", func(t *testing.T) {
		to := opened(t, db, "linked", "int32 n = 1;")
		server.Query(t, "CREATE TABLE known (n bigint PRIMARY KEY); ALTER TABLE linked ADD FOREIGN KEY (n) REFERENCES known, ADD CHECK (n < 9)")
		must(t, put(t, to, "check", `{"n": 9}`, "key", `{"n": 8}`))
		to.retries.eager = false
		to.retries.lastOfAll = time.Now().Add(time.Hour)
		for n, retried := range []string{"key", "key", ""} {
			before := server.Query(t, fmt.Sprintf("INSERT INTO known VALUES (%d) RETURNING xmin", n))[0]
			server.Query(t, "ANALYZE known")
			for range 2 { // the first commit notices the growth
				to.retries.last, to.retries.took = time.Now().Add(-minRetryEvery), 0
				must(t, put(t, to))
			}
			rows(t, "SELECT id FROM _pending_linked WHERE xmin::text::bigint > "+before, retried)
		}
	})

	t.Run("ownership", func(t *testing.T) { testOwnership(t, server) })

	t.Run("a constraint does not empty a table", func(t *testing.T) {
		must(t, put(t, opened(t, db, "kept", "string fax = 1;"), "a", `{"fax": "1"}`, "b", `{"fax": "2"}`))
		server.Query(t, "ALTER TABLE kept ALTER fax SET NOT NULL, ADD CONSTRAINT given CHECK (fax IS NOT NULL)")
		to := opened(t, db, "kept", "bool b = 2;")
		must(t, put(t, to, "a", "{}"))
		rows(t, "SELECT id, fax, copying, error LIKE '%empty%given%' FROM kept, _status WHERE kind = 'kept'", "a|1|t|t")
		server.Query(t, "ALTER TABLE kept DROP CONSTRAINT given")
		must(t, put(t, to))
		rows(t, "SELECT id, fax, copying, error FROM kept, _status WHERE kind = 'kept'", "a||f|")
	})

	t.Run("a deploy beside a long query", func(t *testing.T) {
		const fields = "string renamed = 1; int32 added = 3;"
		must(t, put(t, opened(t, db, "read", "string a = 1; string b = 2;"), "a", `{"a": "old", "b": "old"}`))
		reader, err := db.pool.Begin(t.Context())
		must(t, err)
		defer func() { _ = reader.Rollback(t.Context()) }()
		_, err = reader.Exec(t.Context(), "TABLE read")
		must(t, err)
		to := opened(t, db, "read", fields)
		must(t, put(t, to, "a", `{"renamed": "new", "added": 1}`))
		expect(t, "read", `"a":"new","b":null`)
		rows(t, fmt.Sprintf("SELECT error LIKE '%%process %d %%' FROM _status WHERE kind = 'read'", reader.Conn().PgConn().PID()), "t")
		for _, want := range []bool{true, false} {
			if blocked, err := to.stillBlocked(t.Context()); blocked != want || err != nil {
				t.Errorf("blocked: %v, %v", blocked, err)
			}
			_ = reader.Rollback(t.Context())
		}
		must(t, put(t, opened(t, db, "read", fields), "a", `{"renamed": "new", "added": 1}`))
		expect(t, "read", `"renamed":"new","b":null,"added":1`)
	})

	t.Run("a table of 0.7.0 is copied only if it is incomplete", func(t *testing.T) {
		for _, damage := range []string{"", "TRUNCATE old", "INSERT INTO _problems VALUES ('old', 't', 'a', '(SQLSTATE 23505)')"} {
			must(t, put(t, opened(t, db, "old", "bool b = 1;"), "a", "{}"))
			server.Query(t, "UPDATE _cursors SET layout = layout - ARRAY['revision', 'lineage', 'file', 'filled'] WHERE kind = 'old'; "+damage)
			if copying := opened(t, db, "old", "bool b = 1;").at.copying; copying != (damage != "") {
				t.Errorf("after %q, copying is %v", damage, copying)
			}
		}
	})

	t.Run("deploys", func(t *testing.T) {
		for i, step := range []struct{ fields, state, want string }{
			{"string a = 1; string b = 2;", `{"a": "1", "b": "2"}`, `"a":"1","b":"2"`},
			{"string b = 1; string a = 2;", `{"b": "1", "a": "2"}`, `"b":"1","a":"2"`},
			{"int32 b = 1; int32 a = 2;", `{"b": 1, "a": 2}`, `"b_old":"1","a":2,"b":1`}, // the view needs a text
			{"string b = 1;", `{"b": "x"}`, `"b":"x","a":null,"b_old":null`},
			{"string a = 1; int32 c = 2;", `{"a": "5", "c": 6}`, `"a":"5","c":6,"b_old":5`},
		} {
			must(t, put(t, opened(t, db, "deployed", step.fields), "a", step.state))
			expect(t, "deployed", step.want)
			if i == 0 {
				server.Query(t, "CREATE VIEW mine AS SELECT a FROM deployed")
			}
		}
		if got := server.Query(t, "SELECT a FROM mine"); got[0] != "5" {
			t.Errorf("the view has %s", got)
		}
	})
}

// contender is a mirror's process, which finds a table abandoned without pausing.
type contender struct {
	*database
	from origin
}

// take opens the table of a kind.
func (c contender) take(ctx context.Context, name string) error {
	k := &kind{name: name, origin: c.from, state: new(anypb.Any).ProtoReflect().Type(), fingerprint: "any", maxGap: time.Hour}
	to := &table{db: c.database, kind: k, log: slog.New(slog.DiscardHandler)}
	return to.open(ctx, "", func(context.Context) (string, error) {
		cursor, err := proto.Marshal(&nodev1.ChangeCursor{ClusterId: c.from.id()})
		return base64.RawURLEncoding.EncodeToString(append(cursor, 0, 0, 0, 0)), err // nobody reads the checksum
	})
}

func testOwnership(t *testing.T, server *servers.Database) {
	ctx, both := t.Context(), []string{"x", "y"}
	start := func(t *testing.T, options string, from ...string) contender {
		t.Helper()
		t.Setenv("PGOPTIONS", options)
		db, err := openDatabase(ctx, server.URL, "owned")
		must(t, err)
		t.Cleanup(db.pool.Close)
		db.watchEvery = 0
		return contender{db, from}
	}
	setUp := func(t *testing.T) (live, restored contender) {
		t.Helper()
		server.Query(t, "DROP SCHEMA IF EXISTS owned CASCADE")
		live = start(t, "", "a")
		must(t, errors.Join(live.take(ctx, "x"), live.take(ctx, "y")))
		return live, start(t, "", "a", "b")
	}
	refused := func(t *testing.T, c contender, name string) {
		t.Helper()
		if err := c.take(ctx, name); !errors.Is(err, errOwned) {
			t.Fatalf("%s takes %s: %v", c.from, name, err)
		}
	}

	t.Run("a cluster with some tables is admitted at once, and watches the rest", func(t *testing.T) {
		_, restored := setUp(t)
		must(t, errors.Join(restored.awaitAbandoned(ctx, restored.from, both), restored.take(ctx, "x")))
		restored = start(t, "", "a", "b")
		_, err := restored.admit(ctx, restored.from, both)
		must(t, errors.Join(err, restored.take(ctx, "x")))
		refused(t, restored, "y")
		must(t, errors.Join(restored.awaitAbandoned(ctx, restored.from, both), restored.take(ctx, "y")))
	})

	t.Run("a cleared cursor does not let a waiting mirror in", func(t *testing.T) {
		live, restored := setUp(t)
		refused(t, restored, "x")
		server.Query(t, "UPDATE owned._cursors SET cursor = '', cursor_time = now() - interval '1 minute'")
		refused(t, restored, "x")
		must(t, errors.Join(restored.awaitAbandoned(ctx, restored.from, both), live.heartbeat(ctx, live.from, both)))
		refused(t, restored, "x")
		must(t, errors.Join(restored.awaitAbandoned(ctx, restored.from, both), restored.take(ctx, "x")))
	})

	t.Run("a cleared cursor does not move a table of a shared schema", func(t *testing.T) {
		setUp(t)
		unrelated := start(t, "", "c")
		must(t, unrelated.take(ctx, "z"))
		for range 2 {
			if others, err := unrelated.admit(ctx, unrelated.from, both); err != nil || !slices.Equal(others, both) {
				t.Errorf("got %v, %v", others, err)
			}
			server.Query(t, "UPDATE owned._cursors SET cursor = ''")
		}
	})

	t.Run("nothing is abandoned in a read-only database", func(t *testing.T) {
		setUp(t)
		restored := start(t, "-c default_transaction_read_only=on", "a", "b")
		if err := restored.awaitAbandoned(ctx, restored.from, both); !hasCode(err, "25006") {
			t.Errorf("got %v", err)
		}
	})

	t.Run("a dropped schema has no owner", func(t *testing.T) {
		_, restored := setUp(t)
		refused(t, restored, "x")
		server.Query(t, "DROP SCHEMA owned CASCADE")
		must(t, restored.take(ctx, "x"))
	})

	t.Run("a verdict expires", func(t *testing.T) {
		_, restored := setUp(t)
		restored.abandoned.Store("x", verdict{activity: 1, at: time.Now().Add(-verdictLifetime)})
		refused(t, restored, "x")
		restored.abandoned.Store("x", verdict{activity: 1, at: time.Now()})
		must(t, restored.take(ctx, "x"))
	})
}

func TestValuesThatDoNotFitAreRefused(t *testing.T) {
	for value, to := range map[string]sqlType{
		`"NaN"`: typeNumeric, `"1e131072"`: typeNumeric, `"1e-16384"`: typeNumeric, `"today"`: typeDate, `"12"`: typeUUID,
		`"a\u0000"`: typeText, `{"\\\u0000": 1}`: typeJSON,
	} {
		if got, err := valueOf([]byte(value), to); err == nil || got.Valid {
			t.Errorf("%s as %s: %v, %v", value, to, got, err)
		}
	}
}

func TestOnlyAPoolersRefusalsNeedAnOperator(t *testing.T) {
	for message, want := range map[string]bool{"SASL authentication failed": true, "no such database: x": true, "query_wait_timeout": false} {
		if got := needsOperator(&pgconn.PgError{Code: protocolViolation, Message: message}); got != want {
			t.Errorf("%s: %v", message, got)
		}
	}
}
