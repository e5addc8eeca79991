package cli

import (
	"encoding/json"
	"reflect"
	"testing"
)

// TestOneObject covers what scripts rest on: a status for each kind of failure, and with
// --json one object whatever happens.
func TestOneObject(t *testing.T) {
	t.Parallel()
	addr, dead := startNode(t, nil).Addresses().GRPC, nobody(t)
	const deposit = "writ.account.v1.Deposit"
	submit := func(key, body string, more ...string) []string {
		return append([]string{"submit", "--addr", addr, "--kind", "account", "--id", "a", "--key", key, "--command", deposit, "--json", body, "--json"}, more...)
	}
	ask := func(action, kind, key string) []string {
		return []string{action, "--addr", addr, "--kind", kind, "--id", "a", "--key", key, "--command", deposit, "--json"}
	}
	const good, bad = `{"amount_minor":5,"currency":"EUR"}`, `{"amount_minor":-5,"currency":"EUR"}`
	for _, tt := range []struct {
		name   string
		args   []string
		status int
		want   verdict
	}{
		{"executed", submit("1", good), 0, verdict{Executed: "yes"}},
		{"replayed", submit("1", good), 0, verdict{Executed: "yes", Replayed: true}},
		{"rejected", submit("2", bad), statusRejected, verdict{Executed: "no", Reason: "AMOUNT_NOT_POSITIVE"}},
		{"rejection replayed", submit("2", bad), statusRejected, verdict{Executed: "no", Replayed: true, Reason: "AMOUNT_NOT_POSITIVE"}},
		{"mended under its key", submit("2", good), statusRefused, verdict{Executed: "no", Reason: "KEY_REUSED"}},
		{"refused unsent", submit("3", `{"amount_minor":"1.000"}`), statusRefused, verdict{Executed: "no", Reason: "INVALID"}},
		{"nobody there", []string{"read", "--addr", dead, "--timeout", "3s", "--kind", "account", "--id", "a", "--json"}, statusNotExecuted, verdict{Executed: "no", Reason: "Unavailable"}},
		{"curly quotes", submit("3", "{“amount_minor”:5}"), statusUsage, verdict{Executed: "no", Reason: "USAGE"}},
		{"an empty variable", submit("3", ""), statusUsage, verdict{Executed: "no", Reason: "USAGE"}},
		{"an empty variable, unquoted", ask("submit", "account", "3"), statusUsage, verdict{Executed: "no", Reason: "USAGE"}},
		{"unknown flag", submit("3", good, "--nope"), statusUsage, verdict{Executed: "no", Reason: "USAGE"}},
		{"time without zone", submit("3", good, "--issued-at", "2026-01-05"), statusUsage, verdict{Executed: "no", Reason: "USAGE"}},
		{"never sent", ask("outcome", "account", "3"), 0, verdict{Executed: "unknown"}},
		{"outcome of a rejection", ask("outcome", "account", "2"), 0, verdict{Executed: "no", Replayed: true, Reason: "AMOUNT_NOT_POSITIVE"}},
		{"unknown kind", ask("outcome", "acount", "2"), statusRefused, verdict{Executed: "no", Reason: "INVALID"}},
		{"cancelled", ask("cancel", "account", "3"), 0, verdict{Executed: "no"}},
		{"sent after it", submit("3", good), statusRefused, verdict{Executed: "no", Reason: "CANCELLED"}},
	} {
		r := call(t, tt.args...)
		var got verdict
		err := json.Unmarshal([]byte(r.out), &got) // fails if there are two
		got.Message = ""
		if err != nil || !reflect.DeepEqual(got, tt.want) || r.status != tt.status {
			t.Errorf("%s: status %d, %+v, %v; want status %d, %+v: %v", tt.name, r.status, got, err, tt.status, tt.want, r)
		}
	}
}
