package node_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"writ/actors/account"
	"writ/cmd/node/node"
	"writ/test/helpers/virtual"
)

func TestWebBatch(t *testing.T) { virtual.Test(t, testWebBatch) }

func testWebBatch(t *testing.T) {
	c := newCluster(t, 1, func(cfg *node.Config) {
		cfg.Web.API = "on"
		cfg.Kinds = append(account.Kinds(), tillKind(func() { panic("on purpose") }))
		cfg.Limits = node.DefaultLimits()
		cfg.Limits.Gateway.Command = 1000
	})
	addr := c.nodes["n1"].Addresses().HTTP
	const deposit = `"command": {"@type": "Deposit", "amount_minor": 500, "currency": "EUR"}`
	const binary = `"encoding": "protobuf", "command": {"@type": "Deposit", "value": "CPQDEgNFVVI="}`
	to := func(id, key, rest string) string {
		return fmt.Sprintf(`{"kind": "account", "id": %q, "key": %q, %s}`, id, key, rest)
	}
	expectWeb(t, addr, []webCall{{webDeposit, webKey + "alone", fiveEuros, 200, ""}})
	lines := [][2]string{
		{"\ufeff" + to("a/b", "null", deposit) + "\r", `"kind":"account","id":"a/b","key":"null","executed":"yes","replayed":false,"reply":{"amount_minor":"500"`},
		{" ", ""},
		{to("alice", "alone", deposit), `"replayed":true`},
		{to("alice", "alone", binary), `"replayed":true,"reply":{"@type":"type.googleapis.com/writ.account.v1.Balance","value":"CPQDEgNFVVI="}`},
		{to("alice", "alone", `"command": {"currency": "EUR", "@type": "type.googleapis.com/writ.account.v1.Deposit", "amountMinor": "500"}`), `"replayed":true`},
		{to("alice", "alone", `"command": {"@type": "Deposit"}`), `"status":422,"executed":"no","replayed":false,"reason":"KEY_REUSED"`},
		{to("bob", "1", strings.Replace(deposit, "Deposit", "Withdraw", 1)), `"status":402,"executed":"no","replayed":false,"rejected":true,"reason":"OVERDRAFT"`},
		{to("carl", "1", deposit+`, "if_version": 7`), "VERSION_MISMATCH"},
		{to("dora", "1", deposit+`, "if_version": "0", "no_wait": true`), `"executed":"yes"`},
		{to("erik", "1", deposit+`, "issued_at": "2000-01-01T01:00:30+01:00"`), `"accepted_at":"2000-01-01T00:00:30Z"`},
		{`{"kind": "till", "id": "1", "command": {"@type": "Touch"}}`, `"orders":"1"`},
		{`{"kind": "till", "id": "2", "key": "1", "command": {"@type": "Act"}}`, "HANDLER_PANIC"},
		{to("x", "1", `"command": {"@type": "Deposit", "reference": "`+strings.Repeat("x", 1000)+`"}`), `"limit":"gateway.Command"`},
		{to("x", "1", `"command": {"@type": "Deposit", "amount_minor": "1.000"}`), "digits alone"},
		{to("x", "1", `"command": {"@type": "Deposit", "currency": "EUR", "currency": "USD"}`), "INVALID"},
		{to("x", "1", `"command": {"@type": "Pay"}`), "v1.Withdraw"},
		{to("x", "1", `"command": {"amount_minor": 1}`), `\"@type\" is missing`},
		{to("x", "1", `"command": "Deposit"`), "not a JSON object"},
		{to("x", "1", deposit+`, "encoding": "protobuf"`), "in base64"},
		{to("x", "1", `"encoding": "protobuf", "command": {"@type": "Deposit"}`), `\"value\" is missing`},
		{to("x", "1", deposit+`, "tenant": "other"`), "not a known field"},
		{to("x", "1", deposit+`, "key": "2"`), "given twice"},
		{to("x", "1", deposit+`, "if_version": null`), "whole number"},
		{to("x", "1", deposit+`, "issued_at": ""`), "it is empty"},
		{to("x", "", deposit), `\"key\" is missing`},
		{to("", "1", deposit), "id must be"},
		{to("x", "1", deposit) + to("x", "2", deposit), "--data-binary"},
		{`{"kind": "acount", "id": "x", "key": "1", ` + deposit + "}", "account, statement, till"},
		{`{"kind": "account", "id": 7}`, "must be text"},
		{"{\"kind\": \"account\", \"id\": \"caf\xe9\"}", "INVALID"},
		{`{"kind": "account", "id": "x", "key": "1"}`, `\"command\" is missing`},
		{`{"kind": "account", "id": "x", "key": "1", ` + deposit, "one line of JSON"},
	}
	var body []string
	for _, line := range lines {
		body = append(body, line[0])
	}
	text, err := webCall{"POST /v1/:batch", "", strings.Join(body, "\n"), 200, "application/x-ndjson"}.try(t.Context(), addr)
	noError(t, err)
	answers := map[int]string{}
	for answer := range strings.Lines(text) {
		var named struct{ Line int }
		noError(t, json.Unmarshal([]byte(answer), &named))
		answers[named.Line] += answer
	}
	for i, line := range lines {
		if answer := answers[i+1]; !strings.Contains(answer, line[1]) || strings.Count(answer, "\n") != min(1, len(line[1])) {
			t.Errorf("%.200s: got %s, want one line with %s", line[0], answer, line[1])
		}
	}
	expectWeb(t, addr, []webCall{
		{"GET /v1/account/x", "", "", 200, `"version":0`},
		{"POST /v1/account/a%2Fb/Deposit", webKey + `"null"`, fiveEuros, 200, `"replayed":true`},
		{"POST /v1/:batch", "", "", 200, ""},
		{"POST /v1/:batch", webKey + "1", to("x", "1", deposit), 400, "in each line"},
		{"POST /v1/:batch", "Origin: https://elsewhere.example", to("x", "1", deposit), 403, "--http-origins"},
		{"GET /v1/:batch", "", "", 405, "Allow:[POST]"},
	})
	metrics := c.metrics(t.Context(), "n1")
	for _, want := range []string{`{code="200",method="batch",protocol="http"} 2`, `{code="200",method="submit",protocol="http"} 9`, `{code="402",method="submit",protocol="http"} 1`} {
		if !strings.Contains(metrics, "writ_requests_total"+want+"\n") {
			t.Errorf("no writ_requests_total%s", want)
		}
	}
}
