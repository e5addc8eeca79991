package cli

import (
	"encoding/json"
	"strings"
	"testing"

	"writ/internal/tools/adminclient"
	"writ/test/helpers/virtual"
)

func TestClusterCompact(t *testing.T) { virtual.Test(t, testClusterCompact) }

func testClusterCompact(t *testing.T) {
	at := startThree(t)
	must := func(args ...string) string {
		r := at(t, args...)
		if r.status != 0 {
			t.Fatal(r)
		}
		return r.out
	}
	deposit := []string{"submit", "--kind", "account", "--id", "a", "--key", "k", "--command", "writ.account.v1.Deposit", "--json", `{"amount_minor": 5, "currency": "EUR"}`}
	must(deposit...)
	var done struct {
		Replicas []adminclient.CompactedReplica
	}
	if err := json.Unmarshal([]byte(must("cluster", "compact", "--json")), &done); err != nil || len(done.Replicas) != 4*3 {
		t.Fatalf("%v, %v", done, err)
	}
	for _, r := range done.Replicas {
		if r.BytesAfter == 0 {
			t.Errorf("%+v", r)
		}
	}
	if r := at(t, deposit...); !strings.Contains(r.err, "replayed") {
		t.Errorf("the key is forgotten: %v", r)
	}
	must("audit")
	if r := at(t, "cluster", "compact", "--node", "n9"); r.status == 0 || !strings.Contains(r.err, "no replica matches") {
		t.Errorf("%+v", r)
	}
}
