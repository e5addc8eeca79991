package node_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/cmd/node/internal/testnode"
	"writ/cmd/node/node"
	"writ/internal/api/auth"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sourcev1 "writ/proto/writ/source/v1"
	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
)

// TestWithoutALeaderSubcommandsSayOfWhat: an operator who looks for the trouble is told
// which shard has none, and where to look, not of a refused connection.
func TestWithoutALeaderSubcommandsSayOfWhat(t *testing.T) {
	virtual.Test(t, testWithoutALeaderSubcommandsSayOfWhat)
}

func testWithoutALeaderSubcommandsSayOfWhat(t *testing.T) {
	c := newSecuredCluster(t, 3, nil)
	admin := c.admin() // of n1
	for _, name := range []string{"n2", "n3"} {
		noError(t, c.nodes[name].Stop(t.Context()))
	}
	alice := &recordv1.Ref{Tenant: secured.Tenant, Kind: "account", Id: "alice"}
	for name, call := range map[string]struct {
		do   func(context.Context) error
		want string
	}{
		"of a shard": {func(ctx context.Context) error {
			_, err := admin.Inspect(ctx, &nodev1.InspectRequest{Entity: alice})
			return err
		}, "shard "},
		"of a stream": {func(ctx context.Context) error { return firstLane(ctx, admin) }, "shard 0"},
		"of the cluster": {func(ctx context.Context) error {
			_, err := admin.SetContract(ctx, &nodev1.SetContractRequest{})
			return err
		}, "the cluster"},
	} {
		eventually(t, func(ctx context.Context) (struct{}, error) {
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			err := call.do(ctx)
			text := status.Convert(err).Message()
			if strings.HasPrefix(text, call.want) && strings.Contains(text, "has no leader just now: see \"writ cluster status\"") {
				return struct{}{}, nil
			}
			return struct{}{}, fmt.Errorf("%s: it says %q", name, text)
		})
	}
}

func firstLane(ctx context.Context, admin nodev1.AdminServiceClient) error {
	stream, err := admin.ListLanes(ctx, &nodev1.ListLanesRequest{})
	if err == nil {
		_, err = stream.Recv()
	}
	return err
}

// TestLargestEventIsShownThroughAnyNode: what a node may answer, another one passes on.
func TestLargestEventIsShownThroughAnyNode(t *testing.T) {
	virtual.Test(t, testLargestEventIsShownThroughAnyNode)
}

func testLargestEventIsShownThroughAnyNode(t *testing.T) {
	kind := entity.NewKind[*wrapperspb.StringValue]("large")
	entity.Handle(kind, func(c *entity.Context, s *wrapperspb.StringValue, cmd *wrapperspb.Int64Value) (*wrapperspb.StringValue, error) {
		c.Emit(entity.To("nobody", "x"), &wrapperspb.StringValue{Value: strings.Repeat("x", int(cmd.GetValue()))})
		return s, nil
	})
	c := newSecuredCluster(t, 3, func(cfg *node.Config) { cfg.Kinds = append(account.Kinds(), kind) })
	const size = 4<<20 - 10
	if _, err := c.client().Submit(t.Context(), "large", "a", "k", &wrapperspb.Int64Value{Value: size}, client.SubmitOptions{}); err != nil {
		t.Fatal(err)
	}
	lane := &nodev1.LaneName{
		Source:      &recordv1.Ref{Tenant: secured.Tenant, Kind: "large", Id: "a"},
		Destination: &recordv1.Ref{Tenant: secured.Tenant, Kind: "nobody", Id: "x"},
	}
	c.settle()
	for _, name := range c.names {
		res, err := c.adminOf(name).ShowLane(t.Context(), &nodev1.ShowLaneRequest{Lane: lane, Payloads: true}, grpc.MaxCallRecvMsgSize(16<<20))
		if rows := res.GetRows(); err != nil || len(rows) != 1 || len(rows[0].GetEvent().GetData()) < size {
			t.Errorf("through %s: %d rows, %v", name, len(rows), err)
		}
	}
}

// A node that waits for its cluster has no replicas yet. It must refuse what needs them, and survive everything else.
func TestEveryMethodBeforeFormation(t *testing.T) { virtual.Test(t, testEveryMethodBeforeFormation) }

func testEveryMethodBeforeFormation(t *testing.T) {
	c := &testCluster{t: t, dir: t.TempDir(), names: []string{"n1", "n2", "n3"}, nodes: map[string]*node.Node{}}
	t.Cleanup(c.stop)
	c.nodes["n1"] = testnode.Start(t, c.config("n1"))
	for name, err := range callOperatorsMethods(t, c.nodes["n1"]) {
		place, text := auth.MethodOf(name).Place, status.Convert(err).Message()
		if strings.Contains(text, "internal error") || place != auth.AnyNode && place != auth.NamedNode && !strings.Contains(text, "not formed yet") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// The router and the searches use the node's parts without a check, so no call may reach them before it has any.
func TestClientsCallsBeforeFormation(t *testing.T) { virtual.Test(t, testClientsCallsBeforeFormation) }

func testClientsCallsBeforeFormation(t *testing.T) {
	c := &testCluster{t: t, dir: t.TempDir(), names: []string{"n1", "n2", "n3"}, nodes: map[string]*node.Node{}}
	t.Cleanup(c.stop)
	c.nodes["n1"] = testnode.Start(t, c.config("n1"))
	conn, err := virtual.DialGRPC(c.nodes["n1"].Addresses().GRPC)
	noError(t, err)
	defer func() { _ = conn.Close() }()
	deposit, err := anypb.New(eur(1))
	noError(t, err)
	ref, all := &writv1.EntityRef{Kind: "account", Id: "a"}, &writv1.Selection{Kind: "account"}
	for _, consistency := range []writv1.Consistency{0, writv1.Consistency_STALE} {
		for method, req := range map[string]any{
			writv1.EntityService_Submit_FullMethodName:  &writv1.SubmitRequest{Entity: ref, IdempotencyKey: "k", Command: deposit},
			writv1.EntityService_Outcome_FullMethodName: &writv1.OutcomeRequest{Entity: ref, IdempotencyKey: "k", CommandType: string(deposit.MessageName())},
			writv1.EntityService_Read_FullMethodName:    &writv1.ReadRequest{Entity: ref, Consistency: consistency},
			writv1.CatalogService_Show_FullMethodName:   &writv1.ShowRequest{Entity: ref, Consistency: consistency},
			writv1.CatalogService_List_FullMethodName:   &writv1.ListRequest{Selection: all, Consistency: consistency, States: true},
			writv1.CatalogService_Count_FullMethodName:  &writv1.CountRequest{Selection: all, Consistency: consistency},
		} {
			if err := conn.Invoke(t.Context(), method, req, &emptypb.Empty{}); status.Code(err) != codes.Unavailable {
				t.Errorf("%s, %v: %v", method, consistency, err)
			}
		}
	}
}

// Each request must have the fields that its method's place needs. Two of the nodes forward it.
func TestEveryMethodThroughEveryNode(t *testing.T) { virtual.Test(t, testEveryMethodThroughEveryNode) }

func testEveryMethodThroughEveryNode(t *testing.T) {
	c := newCluster(t, 3, func(cfg *node.Config) { cfg.Shards = 1 })
	c.settle()
	var first map[string]error
	for _, through := range c.names {
		results := callOperatorsMethods(t, c.nodes[through])
		if first == nil {
			first = results
		}
		for name, err := range results {
			forwarded := auth.MethodOf(name).Place != auth.AnyNode && auth.MethodOf(name).Place != auth.AnyMember
			if strings.Contains(fmt.Sprint(err), "internal error") || forwarded && status.Code(err) != status.Code(first[name]) {
				t.Errorf("%s through %s: %v, but through n1: %v", name, through, err, first[name])
			}
		}
	}
}

// callOperatorsMethods sends an empty request to each method that is neither for clients nor a shared stream.
func callOperatorsMethods(t *testing.T, n *node.Node) map[string]error {
	t.Helper()
	conn, err := virtual.DialGRPC(n.Addresses().GRPC)
	noError(t, err)
	defer func() { _ = conn.Close() }()
	results := map[string]error{}
	for _, service := range []grpc.ServiceDesc{
		nodev1.AdminService_ServiceDesc, nodev1.BackupService_ServiceDesc, nodev1.SecurityService_ServiceDesc, nodev1.MonitorService_ServiceDesc,
		nodev1.JobService_ServiceDesc, nodev1.TenantService_ServiceDesc, nodev1.NodeService_ServiceDesc, sourcev1.SourceService_ServiceDesc,
	} {
		var methods []string
		for _, m := range service.Methods {
			methods = append(methods, m.MethodName)
		}
		for _, s := range service.Streams {
			methods = append(methods, s.StreamName)
		}
		for _, method := range methods {
			name := "/" + service.ServiceName + "/" + method
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, name)
			noError(t, err)
			_ = stream.SendMsg(&emptypb.Empty{}) // RecvMsg reports why it has failed
			results[name] = stream.RecvMsg(&emptypb.Empty{})
			cancel()
		}
	}
	return results
}
