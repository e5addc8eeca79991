package cli

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"writ/actors/entity"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/exitcode"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

func shelfKinds() []entity.Definer {
	const books, loans entity.Table[*testingv1.Told] = "books", "books2"
	k := entity.NewKind[*testingv1.Sum]("shelf")
	entity.Handle(k, func(c *entity.Context, s *testingv1.Sum, _ *testingv1.Touch) (*testingv1.Sum, error) {
		for key, title := range map[string]string{"a": "Emma", "b": "Ulysses", "b\xff": "Walden"} {
			books.Put(c, key, &testingv1.Told{Text: title})
		}
		loans.Put(c, "a", &testingv1.Told{Text: "Ann"})
		return s, nil
	})
	entity.Read(k, func(_ *testingv1.Sum, q *testingv1.Told) (*testingv1.Told, error) {
		return &testingv1.Told{Text: strings.ToUpper(q.GetText())}, nil
	})
	return []entity.Definer{k}
}

func TestShowTables(t *testing.T) { virtual.Test(t, testShowTables) }

func testShowTables(t *testing.T) {
	n := nodetest.Start(t, 1, shelfKinds, func(c *node.Config) { c.Web.API = "on" }).Node("n1")
	writ := func(line string) result {
		return call(t, append(strings.Fields(line), "--addr", n.Addresses().GRPC, "--kind", "shelf", "--id", "s")...)
	}
	writ("submit --key 1 --command Touch --data {}").says(t, 0)
	writ("entities show").says(t, 0, "books, books2")
	first := writ("entities show --table books --limit 2")
	first.says(t, 0, "Emma", "Ulysses", "--from="+adminclient.ShellWord(`"b\xff"`))
	last := writ(`entities show --table books --from "b\xff"`)
	last.says(t, 0, "Walden")
	if strings.Contains(first.out, "Walden") || strings.Contains(last.out, "Ulysses") || strings.Contains(last.out, "Ann") || strings.Contains(last.err, "more") {
		t.Errorf("the pages are %v and %v", first, last)
	}
	writ("entities show --table book").says(t, 0, "no entries", "books, books2")
	writ("entities show --from a").says(t, exitcode.Usage, "--table")
	for path, want := range map[string]string{
		"/v1/shelf:show?id=s&table=books&table_from=b&limit=1":                                   `"entries":[{"key":"b","value":{"text":"Ulysses"}}]`,
		"/console/api/entity?entity=shelf/s&table=books2":                                        "Ann",
		"/console/api/query?entity=shelf/s&query=Told&data=" + url.QueryEscape(`{"text": "hi"}`): "HI",
		"/console/api/query?entity=shelf/s&query=Touch":                                          "not registered",
	} {
		if _, text := fetch(t, http.MethodGet, "http://"+n.Addresses().HTTP+path); !strings.Contains(text, want) {
			t.Errorf("%s: %s", path, text)
		}
	}
}

func TestOnlyOperatorsSeeTables(t *testing.T) { virtual.Test(t, testOnlyOperatorsSeeTables) }

func testOnlyOperatorsSeeTables(t *testing.T) {
	const client, operator = "client-0123456789abcdef", "operator-0123456789abcdef"
	n := nodetest.Start(t, 1, shelfKinds, withTokens(t, `{"`+client+`": "acme", "`+operator+`": {"tenant": "acme", "admin": true}}`)).Node("n1")
	as := func(token, line string) result {
		return call(t, append(strings.Fields(line), "--addr", n.Addresses().GRPC, "--kind", "shelf", "--id", "s", "--token", token)...)
	}
	as(client, "submit --key 1 --command Touch --data {}").says(t, 0)
	as(operator, "entities show --table books").says(t, 0, "Emma")
	as(client, "entities show --table books").says(t, exitcode.Refused, "permission view")
	if r := as(client, "entities show --json"); r.status != 0 || strings.Contains(r.out, "books") {
		t.Errorf("a client sees the names of tables: %v", r)
	}
}
