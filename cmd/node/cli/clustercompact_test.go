package cli

import (
	"context"
	"encoding/json"
	"io"
	"strings"
	"testing"

	"google.golang.org/grpc"

	nodev1 "writ/proto/writ/node/v1"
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
	var done struct{ Replicas []compactedReplica }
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

// oldAdmin answers a purge as a node of 0.9.0 does.
type oldAdmin struct{ nodev1.AdminServiceClient }

func (oldAdmin) PurgeLog(context.Context, *nodev1.PurgeLogRequest, ...grpc.CallOption) (*nodev1.PurgeLogResponse, error) {
	return &nodev1.PurgeLogResponse{}, nil
}

func TestPurgeOfOldNodesWarnsOfRemainingFailures(t *testing.T) {
	var warnings strings.Builder
	command := clusterCompactCommand{PurgeLog: true}
	err := command.purgeLogs(t.Context(), streams{out: io.Discard, err: &warnings}, oldAdmin{}, []compactedReplica{{Node: "n1"}})
	if err != nil || !strings.Contains(warnings.String(), "upgraded nodes still have their failures") {
		t.Errorf("the purge says %q, %v", &warnings, err)
	}
}
