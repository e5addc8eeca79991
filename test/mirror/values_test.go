//go:build unix

package mirror

import (
	"encoding/base64"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/cmd/node/node"
	"writ/test/helpers/hashed"
	testingv1 "writ/test/proto/writ/testing/v1"
)

const orders entity.Name[*testingv1.Order] = "order"

func orderKinds() []entity.Definer {
	k := orders.Kind()
	entity.Handle(k, func(c *entity.Context, s, cmd *testingv1.Order) (*testingv1.Order, error) {
		if cmd.GetAmountMinor() < 0 {
			c.Delete()
			return s, nil
		}
		s.AmountMinor, s.Currency, s.Notes = cmd.GetAmountMinor(), cmd.GetCurrency(), cmd.GetNotes()
		return s, nil
	})
	return []entity.Definer{k}
}

func TestTokensValuesAndMistakes(t *testing.T) {
	tokens := filepath.Join(t.TempDir(), "tokens.json")
	if err := os.WriteFile(tokens, hashed.Tokens(`{"admin": {"tenant": "a", "admin": true, "tenants": ["*"]},
		"one": {"tenant": "a", "may": ["read"]}, "two": {"tenant": "a", "may": ["read"], "tenants": ["c"]}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	w := newWorld(t, 1, orderKinds, func(c *node.Config) {
		c.Tokens, c.GossipKey = tokens, base64.StdEncoding.EncodeToString(make([]byte, 32))
	})
	w.token = "admin"
	cl, err := client.New(client.Config{Addresses: []string{w.at.GRPC}, Token: w.token})
	w.must(err)
	defer func() { _ = cl.Close() }()
	put := func(tenant, id string, o *testingv1.Order) {
		_, err := cl.Submit(client.WithTenant(t.Context(), tenant), "order", id, client.NewKey(), o, client.SubmitOptions{})
		w.must(err)
	}
	once := func(flags ...string) { w.writ(append([]string{"mirror", "--once", "--url", w.db.URL}, flags...)...) }
	for _, tenant := range []string{"a", "b", "c"} {
		put(tenant, "plain", &testingv1.Order{AmountMinor: 1})
	}

	// The table has the tenants that the token may read, also after they change.
	for _, step := range [][2]string{{"one", "a"}, {"two", "a\nc"}, {"admin", "a\nb\nc"}, {"one", "a"}} {
		once("--token", step[0])
		w.expect(step[1], "SELECT tenant FROM mirror.order ORDER BY 1")
	}

	once()
	w.db.Query(t, "ALTER TABLE mirror.order ADD CHECK (amount_minor < 100), ADD remark text; UPDATE mirror.order SET remark = 'mine'")
	put("a", `'"\,{NULL} ü`, &testingv1.Order{AmountMinor: 2, Currency: `NULL"\$1`, Notes: []string{`\u0000`}})
	put("a", "nul", &testingv1.Order{AmountMinor: 3, Currency: "\x00", Notes: []string{"\\\x00"}})
	put("a", "plain", &testingv1.Order{AmountMinor: 100})
	withProblems := func(flags ...string) {
		if status, _, errs := w.try(append([]string{"mirror", "--once"}, flags...)...); status != 1 || !strings.Contains(errs, "_problems") {
			t.Errorf("status %d: %s", status, errs)
		}
	}
	for range 2 { // by following, and by copying
		withProblems("--url", w.db.URL)
		w.expect(`'"\,{NULL} ü|2|NULL"\$1|\u0000|`+"\nnul|3|||\nplain||||mine",
			"SELECT id, amount_minor, currency, notes->>0, remark FROM mirror.order WHERE tenant = 'a' ORDER BY 1")
		w.expect("nul|currency is NULL: it|2\nplain|all fields are NULL:|2", "SELECT id, left(problem, 20), problems FROM mirror._problems JOIN mirror._status USING (kind) ORDER BY 1")
		w.db.Query(t, "UPDATE mirror._cursors SET cursor = ''")
	}
	withProblems("--url", w.db.URL)
	put("a", "plain", &testingv1.Order{AmountMinor: 4})
	withProblems("--url", w.db.URL)
	w.expect("nul|1", "SELECT id, problems FROM mirror._problems JOIN mirror._status USING (kind)")

	for _, damage := range []string{"ALTER TABLE mirror.order DROP amount_minor", "DROP TABLE mirror.order"} {
		w.db.Query(t, damage)
		withProblems("--url", w.db.URL)
		w.expect("11", "SELECT sum(amount_minor) FROM mirror.order")
	}

	// The guide's role is enough, whatever the schema is called.
	w.db.Query(t, `CREATE ROLE copier LOGIN PASSWORD 'p'; CREATE SCHEMA "a ""b" AUTHORIZATION copier; CREATE SCHEMA taken; CREATE TABLE taken.order (mine text)`)
	copier := "postgres://copier:p@" + w.db.Addr + "/postgres?sslmode=disable"
	withProblems("--url", copier, "--schema", `a "b`)
	w.expect("5", `SELECT count(*) FROM "a ""b".order`)

	for want, flags := range map[string][]string{
		"is not a mirror's table":        {"--url", w.db.URL, "--schema", "taken"},
		"permission denied":              {"--url", copier, "--schema", "other"},
		"password authentication failed": {"--url", strings.Replace(copier, ":p@", ":secret@", 1)},
		"URL is not valid":               {"--url", "postgres://copier:secret@" + w.db.Addr + "x/postgres"},
		`no kind "ordre"`:                {"--url", w.db.URL, "--kind", "ordre"},
		"token is not recognized":        {"--url", w.db.URL, "--token", "wrong"},
		"name the database":              nil,
	} {
		if status, _, errs := w.try(append([]string{"mirror"}, flags...)...); status == 0 || !strings.Contains(errs, want) || strings.Contains(errs, "secret") {
			t.Errorf("want %q, got exit %d: %s", want, status, errs)
		}
	}
}
