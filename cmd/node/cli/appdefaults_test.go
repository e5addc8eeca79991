package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"writ/actors/account"
	"writ/cmd/node/nodetest"
	"writ/test/helpers/virtual"
)

// refundsManifest returns an app whose kind sends the message Refund to a sink. Its source's route sets only the charge.
func refundsManifest(fields string, full bool) string {
	source := `syntax = "proto3"; package refunds; import "writ/schema/v1/options.proto"; message Refund { string charge = 1; ` + fields + ` }`
	route := `{"id": "/id", "fields": {"charge": "/charge"}}`
	line, _ := json.Marshal(map[string]any{ // texts always encode
		"app": "refunds", "protos": map[string]string{"r.proto": source}, "full_requests": full,
		"kinds": []any{map[string]any{
			"name": "refund", "state": "refunds.Refund",
			"commands": []any{map[string]any{"message": "refunds.Refund", "routes": []any{map[string]string{"source": "bank", "type": "*", "route": route}}}},
			"sinks":    []any{map[string]string{"name": "vendor", "request": "refunds.Refund"}},
		}},
	})
	return string(line) + "\n"
}

func TestDeployListsWhatVendorsAndRoutesWouldMiss(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		r := &callRig{t: t, Cluster: nodetest.Start(t, 1, account.Kinds, withAPI)}
		const fields = `int64 amount = 2; optional bool capture = 3; string fee = 4 [(writ.schema.v1.field).type = DECIMAL];`
		deploy := func(fields string, full bool) string {
			return "deploy --min-workers 0 --file " + r.file(refundsManifest(fields, full))
		}
		r.writ(deploy(fields, false), "exit 0")
		r.writ(deploy(fields, true), "exit 1", "include amount, charge even if zero", "no exponent in fee", "--force")
		r.writ(deploy(fields, true)+" --force", "exit 0")
		r.writ(deploy(fields+"bool urgent = 5;", true), "exit 0")
		given := strings.Replace(fields, "amount = 2", "amount = 2 [(writ.schema.v1.field).given = true]", 1)
		r.writ(deploy(given+"bool urgent = 5;", true), "exit 1", "will refuse every record", "amount: is required")
	})
}

func TestDeployRefusesLossesOfData(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		r := &callRig{t: t, Cluster: nodetest.Start(t, 1, account.Kinds, withAPI)}
		const fields, window = `int64 bonus = 2; enum Tier { BASIC = 0; } optional Tier tier = 3;`, `"window": "604800s",`
		deploy := func(fields, options string) string {
			return "deploy --min-workers 0 --file " + r.file(strings.Replace(refundsManifest(fields, true), `"name":"refund",`, `"name":"refund",`+options, 1))
		}
		renamed := func(old, name string) string { return strings.Replace(fields, old, name, 1) }
		r.writ(deploy(renamed("bonus", "draft"), `"expire_idle": "604800s",`), "exit 0")
		r.writ(deploy(fields, ""), "exit 0") // nothing is stored yet
		r.writ(deploy(fields, window), "exit 0")
		r.writ(`entities repair --entity refund/a --if-version 0 --state {"bonus":500}`, "exit 0")
		r.DefineSources(credentialsOf(t).Sources(t, `{"bank": {"webhook": {"secret": "secret:bank", "retry_horizon": "1h"}}}`))

		r.writ(deploy(renamed("bonus", "debt"), window), "exit 1", `declare "bonus" as its former name`)
		r.writ(deploy(renamed("BASIC", "BANNED"), window), "exit 1", `declare "BASIC" as its former name`)
		r.writ(deploy(fields, window+`"expire_idle": "604800s",`), "exit 1", "idle for that long are deleted")
		r.writ(deploy(fields, `"window": "7200s",`), "exit 1", "window shrinks")
		keyed := strings.Replace(refundsManifest(fields, true), `{\"id\"`, `{\"idempotency_key\": \"/charge\", \"id\"`, 1)
		r.writ("deploy --min-workers 0 --file "+r.file(strings.Replace(keyed, `"name":"refund",`, `"name":"refund",`+window, 1)), "exit 1", "executed again")

		r.writ(deploy(fields, ""), "exit 0", "window shrinks") // back to the previous version
		r.writ(deploy(renamed("bonus = 2", `credit = 2 [(writ.schema.v1.field).former_names = "bonus"]`), ""), "exit 0")
		r.writ(deploy(fields, ""), "exit 0")
		r.writ(deploy(renamed("BASIC = 0", `FREE = 0 [(writ.schema.v1.value).former_names = "BASIC"]`), ""), "exit 0")
		r.writ(deploy(fields, ""), "exit 0")
		r.writ(deploy(renamed("bonus", "debt"), "")+" --force", "exit 0")
		r.writ(deploy(fields, ""), "exit 0")
	})
}

func TestRequestsHaveTheirZeros(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		r := newCallRig(t, 1, nil)
		var body atomic.Value
		vendor := virtual.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
			text, _ := io.ReadAll(req.Body) // the test compares it
			body.Store(string(text))
		}))
		t.Cleanup(vendor.Close)
		r.url = vendor.URL
		r.define("", `"key_window": "1h"`)
		r.writ(`submit --kind buyer --id a --key k --command Deposit --data {"currency":"EUR"}`, "exit 0")
		awaitText(t, func() string { return fmt.Sprint(body.Load()) }, `{"amount_minor":"0","currency":"EUR","reference":""}`)
	})
}

func TestMalformedCommandIsNoReplay(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		r := &callRig{t: t, Cluster: nodetest.Start(t, 1, account.Kinds, withAPI)}
		file := func(fields string) string {
			return r.file(`{"kind": "account", "id": "a", "key": "wage", "issued_at": "2000-01-01T00:00:00Z", ` +
				`"command": {"@type": "writ.account.v1.Deposit", "currency": "EUR", ` + fields + "}}\n")
		}
		r.writ("submit --file "+file(`"amount_minor": 500`), "exit 0", "executed 1")
		r.writ("submit --file "+file(`"amount_minor": 700, "note": "February"`), "exit 4", `unknown field "note"`)
		r.writ("submit --check --file "+file(`"amount_minor": "7.00"`), "exit 4", "whole number")
		r.writ(`submit --kind account --id a --key wage --command Deposit --data {"note":"February"}`, "exit 4", `unknown field "note"`)
		r.writ("submit --file "+file(`"amount_minor": 500`), "exit 0", "replayed 1")
	})
}
