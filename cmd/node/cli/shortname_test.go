package cli

import (
	"net/http"
	"strings"
	"testing"

	"writ/actors/entity"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/internal/tools/exitcode"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

func TestShortNamesAndQueries(t *testing.T) { virtual.Test(t, testShortNamesAndQueries) }

func testShortNamesAndQueries(t *testing.T) {
	n := nodetest.Start(t, 1, func() []entity.Definer {
		k := entity.NewKind[*testingv1.Sum]("till")
		entity.Handle(k, func(_ *entity.Context, s *testingv1.Sum, o *testingv1.Order) (*testingv1.Sum, error) {
			s.AmountMinor += o.GetAmountMinor()
			return s, nil
		})
		entity.Read(k, func(s *testingv1.Sum, q *testingv1.Told) (*testingv1.Told, error) {
			return &testingv1.Told{Text: strings.Repeat(q.GetText(), int(s.GetAmountMinor()))}, nil
		})
		return []entity.Definer{k}
	}, func(c *node.Config) { c.Web.API = "on" }).Node("n1")
	writ := func(line string) result {
		return towards("--addr", n.Addresses().GRPC, "--kind", "till", "--id", "a")(t, strings.Fields(line)...)
	}
	writ(`submit --key 1 --command Order --data {"amount_minor":3} --json`).says(t, 0, `"executed": "yes"`)
	writ(`submit --key 1 --command writ.testing.v1.Order --json {"amount_minor":3}`).says(t, 0, "replayed")
	writ(`submit --key 2 --command Order --data {} --json {}`).says(t, exitcode.Usage, "--data")
	writ(`outcome --key 1 --command Order --json`).says(t, 0, `"executed": "yes"`)
	writ(`cancel --key 9 --command Order --json`).says(t, 0, `"executed": "no"`)
	writ(`submit --key 9 --command Order --data {}`).says(t, exitcode.Refused, "CANCELLED")
	writ(`outcome --key 1 --command Ordre`).says(t, exitcode.Refused, "registered: writ.testing.v1.Order")
	writ(`read --query Told --data {"text":"ab"}`).says(t, 0, "ababab")
	writ(`submit --key 3 --command Told --data {}`).says(t, exitcode.Refused, "is a query", "writ read --query")
	writ(`submit --key 3 --command writ.testing.v1.Told --data {}`).says(t, exitcode.Refused, "is a query")
	writ(`read --query Tolt`).says(t, exitcode.Refused, "registered: writ.testing.v1.Told")
	writ(`read --query Told --data {"txt":"ab"}`).says(t, exitcode.Refused, "txt")

	if _, body := fetch(t, http.MethodPost, "http://"+n.Addresses().HTTP+"/v1/till/a/Told"); !strings.Contains(body, "/Told/query") {
		t.Errorf("a query sent as a command: %s", body)
	}
}
