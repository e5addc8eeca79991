package adminclient

import (
	"context"
	"errors"
	"net"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors/client"
	"writ/base/rpc"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
)

func TestNoChangeLeavesAPreview(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer() // it answers UNIMPLEMENTED to what is sent
	defer server.Stop()
	go func() { _ = server.Serve(listener) }()
	ctx, cluster := rpc.BeginPreview(t.Context()), NewCluster(Config{Addresses: []string{listener.Addr().String()}})
	defer cluster.Close()
	conn, err := cluster.dial(cluster.endpoints(ctx)[0])
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	for _, call := range []struct {
		method  string
		req     any
		refused bool
	}{
		{nodev1.AdminService_Status_FullMethodName, &nodev1.StatusRequest{}, false},
		{nodev1.AdminService_ChangeLane_FullMethodName, &nodev1.ChangeLaneRequest{DryRun: true}, false},
		{nodev1.AdminService_ChangeLane_FullMethodName, &nodev1.ChangeLaneRequest{}, true},
		{nodev1.AdminService_ChangeDefinitions_FullMethodName, &nodev1.ChangeDefinitionsRequest{Pause: []string{"a"}}, true},
		{nodev1.AdminService_CompactReplica_FullMethodName, &nodev1.CompactReplicaRequest{}, true},
		{nodev1.AdminService_ForgetCrashes_FullMethodName, &nodev1.ForgetCrashesRequest{}, true},
		{nodev1.JobService_StartJob_FullMethodName, &nodev1.StartJobRequest{}, true},
		{"/writ.node.v1.AdminService/NotYetInvented", &emptypb.Empty{}, true},
	} {
		if err := conn.Invoke(ctx, call.method, call.req, &emptypb.Empty{}); errors.Is(err, rpc.ErrChangeInPreview) != call.refused {
			t.Errorf("%s %v: %v", call.method, call.req, err)
		}
	}
	commands, err := cluster.Client()
	if err != nil {
		t.Fatal(err)
	}
	for name, command := range map[string]struct {
		version *uint64
		refused bool
	}{
		"any version":            {nil, true},
		"version 1":              {new(uint64(1)), true},
		"an unreachable version": {new(rpc.UnreachableVersion), false},
	} {
		_, err := commands.Submit(ctx, "account", "a", "k", &emptypb.Empty{}, client.SubmitOptions{IfVersion: command.version})
		if errors.Is(err, rpc.ErrChangeInPreview) != command.refused {
			t.Errorf("a command for %s: %v", name, err)
		}
	}
	if _, err := commands.Cancel(ctx, "account", "a", "k", "google.protobuf.Empty"); !errors.Is(err, rpc.ErrChangeInPreview) {
		t.Errorf("a cancellation: %v", err)
	}
}

// A dry run sends the form of its request that changes nothing, and leaves the request as it is for the real run.
func TestPlanRequest(t *testing.T) {
	t.Parallel()
	for _, forms := range [][2]proto.Message{
		{&nodev1.DeployRequest{App: "a"}, &nodev1.DeployRequest{App: "a", DryRun: true}},
		{&nodev1.StartJobRequest{Spec: &nodev1.JobSpec{Name: "a"}}, &nodev1.StartJobRequest{Spec: &nodev1.JobSpec{Name: "a", DryRun: true}}},
		{&nodev1.AcceptKindsRequest{Node: "n1", Changes: []string{"a"}}, &nodev1.AcceptKindsRequest{Node: "n1"}},
		{&nodev1.RepairEntityRequest{Delete: true, IfVersion: new(uint64)}, &nodev1.RepairEntityRequest{Delete: true}},
		{&sourcev1.SeekRequest{Name: "a", Confirmed: true}, &sourcev1.SeekRequest{Name: "a"}},
	} {
		echo := func(_ context.Context, req proto.Message, _ ...grpc.CallOption) (proto.Message, error) {
			return req, nil
		}
		plan := PlanRequest(echo, proto.Clone(forms[0]))
		dry, _ := plan.Run(t.Context(), true)
		change, _ := plan.Run(t.Context(), false)
		if !proto.Equal(change, forms[0]) || !proto.Equal(dry, forms[1]) || isDryRun(change) || !isDryRun(dry) {
			t.Errorf("%T: the dry run sends {%v}, and the real run {%v}", change, dry, change)
		}
	}
}
