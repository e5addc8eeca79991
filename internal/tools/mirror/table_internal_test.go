//go:build unix

package mirror

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/internal/kinds/stored"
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
	table := &table{db: db, kind: &kind{name: name, state: dynamicpb.NewMessageType(files[0].Messages().Get(0)), fingerprint: fields, maxGap: time.Hour}}
	_, err = table.open(t.Context(), "")
	must(t, err)
	return table
}

// put commits a complete batch with one entity.
func put(t *testing.T, to *table, id, state string) error {
	t.Helper()
	m := to.kind.state.New().Interface()
	must(t, protojson.Unmarshal([]byte(state), m))
	packed, err := anypb.New(m)
	must(t, err)
	b := batch{entities: []*writv1.Entity{{Tenant: "t", Id: id, Version: 1, State: packed}}, cursor: "same", complete: time.Now()}
	return to.commit(t.Context(), b, converter{to.kind.state, stored.Types{Types: protoregistry.GlobalTypes}, to.at.layout.Columns})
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
