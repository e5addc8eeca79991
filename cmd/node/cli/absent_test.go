package cli

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"writ/actors/account"
	"writ/internal/tools/exitcode"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/virtual"
)

func TestReadGivesUpWhereNobodyIs(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Second) // less than a cluster has
	defer cancel()
	err := run(ctx, []string{"read", "--addr", "127.0.0.1:" + freePorts(t), "--kind", "account", "--id", "a"}, account.Kinds(), streams{out: io.Discard, err: io.Discard})
	if ctx.Err() != nil || exitcode.Of(err) != exitcode.NotExecuted || !strings.Contains(err.Error(), "no node answers") {
		t.Errorf("%v, exit %d, %v", ctx.Err(), exitcode.Of(err), err)
	}
}

// As bench does, which asks before and after its load.
func TestVerbOutlivesItsFirstNode(t *testing.T) { virtual.Test(t, testVerbOutlivesItsFirstNode) }

func testVerbOutlivesItsFirstNode(t *testing.T) {
	first, second := startNode(t, nil), startNode(t, nil)
	admin := clusterAt(t, first.Addresses().GRPC, second.Addresses().GRPC).Admin()
	if _, err := admin.Status(t.Context(), &nodev1.StatusRequest{}); err != nil {
		t.Fatal(err)
	}
	noError(t, first.Stop(t.Context()))
	if _, err := admin.DiskProbe(t.Context(), &nodev1.DiskProbeRequest{}); err != nil {
		t.Error(err)
	}
}

func TestShardsSayWhyNothingHappens(t *testing.T) {
	t.Parallel()
	for want, s := range map[string]*nodev1.StatusResponse{
		"n4 has been removed": {Node: "n4", Meta: &nodev1.MetaState{Nodes: map[string]*nodev1.NodeEntry{"n4": {State: nodev1.NodeEntry_REMOVED}}}},
		"after --dead-grace":  {Shards: []*nodev1.ShardStatus{{State: "quarantined"}}},
	} {
		var out strings.Builder
		printShards(&out, s)
		if !strings.Contains(out.String(), want) {
			t.Errorf("nothing says %q:\n%s", want, &out)
		}
	}
}

// A container's health check does not see the flags of the node.
func TestHealthFindsTheAddressOfServe(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := filepath.Join(dir, "http-address")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	args := strings.Fields("serve --id n7 --cluster c --initial-nodes n7 --init --shards 1 --grpc 127.0.0.1:0 --http 127.0.0.1:0 --gossip 127.0.0.1:0 --raft 127.0.0.1:0")
	ended := make(chan error, 1)
	go func() {
		ended <- run(ctx, append(args, "--dir", dir, "--address-file", file), account.Kinds(), streams{out: io.Discard, err: io.Discard})
	}()
	for written := []byte(nil); len(written) == 0; written, _ = os.ReadFile(file) {
		select {
		case err := <-ended:
			t.Fatalf("no address was written: %v", err)
		case <-time.After(20 * time.Millisecond):
		}
	}
	call(t, "health", "--address-file", file, "--wait", "40s").says(t, 0, `"node":"n7"`)
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
