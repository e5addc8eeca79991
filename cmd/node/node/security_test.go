package node_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	reflection "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/client"
	"writ/base/rpc"
	"writ/cmd/node/node"
	"writ/internal/api/auth"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/hashed"
	"writ/test/helpers/virtual"
)

const guardedTokens = `{
	"shop": "shop", "admin": {"name": "root", "tenant": "shop", "admin": true},
	"reader": {"tenant": "shop", "may": ["read"]}, "statements": {"tenant": "shop", "kinds": ["statement"]},
	"portal": {"tenant": "shop", "tenants": ["acme", "100% café"]},
	"operator": {"tenant": "shop", "may": ["operate"]}, "drainer": {"tenant": "shop", "may": ["cluster"]},
	"viewer": {"tenant": "shop", "may": ["view"]}, "lanes": {"name": "on-call", "tenant": "shop", "may": ["lanes"]}}`

// guarded is a cluster with these tokens.
type guarded struct {
	*testCluster
	tokens string
}

func TestSecurity(t *testing.T) { virtual.Test(t, testSecurity) }

func testSecurity(t *testing.T) {
	g := guarded{tokens: filepath.Join(t.TempDir(), "tokens.json")}
	noError(t, os.WriteFile(g.tokens, hashed.Tokens(guardedTokens), 0o600))
	g.testCluster = newCluster(t, 3, func(cfg *node.Config) { cfg.Tokens, cfg.GossipKey, cfg.Shards = g.tokens, strings.Repeat("A", 32), 2 })
	g.settle("authorization", "Bearer admin")
	testGuardedAuditLog(t, g)
	testGuardedEveryMethod(t, g)
	testGuardedTenants(t, g)
	testGuardedHTTP(t, g)
	testGuardedOperate(t, g)
	testGuardedOpenStream(t, g)
}

func (g guarded) conn(t *testing.T, name string) *grpc.ClientConn {
	t.Helper()
	conn, err := virtual.DialGRPC(g.nodes[name].Addresses().GRPC)
	noError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// as is the context of a caller, "token" or "token@tenant".
func (guarded) as(ctx context.Context, caller string) context.Context {
	token, tenant, named := strings.Cut(caller, "@")
	if named {
		ctx = metadata.AppendToOutgoingContext(ctx, rpc.TenantHeader, tenant)
	}
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
}

// testGuardedEveryMethod calls all that a node serves, as everybody who must be refused.
func testGuardedEveryMethod(t *testing.T, g guarded) {
	conn := g.conn(t, "n1")
	list, err := reflection.NewServerReflectionClient(conn).ServerReflectionInfo(t.Context())
	noError(t, err)
	noError(t, list.Send(&reflection.ServerReflectionRequest{MessageRequest: &reflection.ServerReflectionRequest_ListServices{}}))
	served, err := list.Recv()
	noError(t, err)
	for _, service := range served.GetListServicesResponse().GetService() {
		found, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service.GetName()))
		noError(t, err)
		methods := found.(protoreflect.ServiceDescriptor).Methods()
		for i := range methods.Len() {
			g.method(t, conn, methods.Get(i))
		}
	}
	res, err := nodev1.NewAdminServiceClient(conn).GetSchemaHistory(g.as(t.Context(), "statements"), &nodev1.GetSchemaHistoryRequest{})
	noError(t, err)
	if kinds := res.GetHistory().GetPrograms()[""].GetKinds(); len(kinds) != 1 || kinds["statement"] == nil {
		t.Errorf("a token for statements gets the schemas %v", kinds)
	}
}

func (g guarded) method(t *testing.T, conn *grpc.ClientConn, m protoreflect.MethodDescriptor) {
	t.Helper()
	name := fmt.Sprintf("/%s/%s", m.Parent().FullName(), m.Name())
	refused := []string{"stranger"}
	right, listed := auth.PermissionOf(name)
	switch {
	case !listed:
		t.Errorf("%s is not in internal/api/auth/permissions.go", name)
	case strings.HasPrefix(name, "/grpc."):
		return
	case m.Name() == "WhoAmI", m.Parent().Name() == "GuaranteeService": // of no entity
	case m.Name() == "ListProjections", m.Name() == "GetSchemaHistory": // of no tenant, and without the kinds that a token may not read
	case right == auth.Nodes:
		refused = append(refused, "admin")
	case right == auth.Read:
		refused = append(refused, "statements", "shop@acme", "portal@other")
	case right == auth.Write:
		refused = append(refused, "statements", "shop@acme", "portal@other", "reader", "viewer", "admin@acme")
	case right == auth.View:
		refused = append(refused, "shop", "portal")
	case right == auth.ManageLanes:
		refused = append(refused, "shop", "viewer")
	default:
		refused = append(refused, "shop", "viewer", "lanes")
	}
	if !auth.Redacts(name) && m.Name() != "ListProjections" {
		refused = append(refused, "operator")
	}
	if m.Name() == "DeleteEntities" || m.Name() == "RemoveTenant" {
		refused = append(refused, "drainer", "admin")
	}
	req := dynamicpb.NewMessage(m.Input())
	_ = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal([]byte(`{"kind": "account", "entity": {"kind": "account", "id": "a"},
		"read": {"entity": {"kind": "account", "id": "a"}}, "selection": {"kind": "account"}}`), req)
	for _, caller := range refused {
		stream, err := conn.NewStream(g.as(t.Context(), caller), &grpc.StreamDesc{ServerStreams: true}, name)
		noError(t, err)
		_ = stream.SendMsg(req)
		var res writv1.SubmitResponse // a stream of commands or reads refuses in its answers
		var read writv1.ReadStreamResponse
		if m.Name() == "ReadStream" {
			err = stream.RecvMsg(&read)
			res.Rejection = read.GetError()
		} else {
			err = stream.RecvMsg(&res)
		}
		if err == nil {
			err = status.ErrorProto(res.GetRejection())
		}
		if code := status.Code(err); code != codes.PermissionDenied && (caller != "stranger" || code != codes.Unauthenticated) {
			t.Errorf("%s as %s: %v", name, caller, err)
		}
	}
}

func testGuardedTenants(t *testing.T, g guarded) {
	for _, unary := range []bool{false, true} {
		cl, err := client.New(client.Config{Addresses: g.addresses()[:1], Token: "portal", Tenant: "acme", Unary: unary})
		noError(t, err)
		defer func() { _ = cl.Close() }()
		deposit := func(ctx context.Context, n int) (*client.Outcome, error) {
			return cl.Submit(ctx, "account", fmt.Sprint(unary), fmt.Sprint(n), &accountv1.Deposit{AmountMinor: 1, Currency: "EUR"}, client.SubmitOptions{})
		}
		for n := 1; n < 5; n++ { // one id and one key, in three tenants
			for _, ctx := range []context.Context{t.Context(), client.WithTenant(t.Context(), "100% café"), client.WithTenant(t.Context(), "shop")} {
				if out, err := deposit(ctx, n); err != nil || out.Version != uint64(n) || out.Replayed && out.Attempts == 1 {
					t.Fatalf("deposit %d: %+v, %v", n, out, err)
				}
			}
		}
		for tenant, reason := range map[string]string{"other": "DENIED", "": "INVALID", "acme ": "INVALID", "\xff": "INVALID", "*": "INVALID"} {
			if _, err := deposit(client.WithTenant(t.Context(), tenant), 9); !strings.Contains(fmt.Sprint(err), reason) {
				t.Errorf("tenant %q: %v", tenant, err)
			}
		}
	}
	for caller, want := range map[string]uint64{"reader": 2, "portal@100%25%20caf%C3%A9": 2, "viewer@acme": 2, "viewer@other": 0} {
		catalog := writv1.NewCatalogServiceClient(g.conn(t, "n2"))
		res, err := catalog.Count(g.as(t.Context(), caller), &writv1.CountRequest{Selection: &writv1.Selection{Kind: "account"}})
		if err != nil || res.GetCount() != want {
			t.Errorf("accounts of %s: %v, %v", caller, res, err)
		}
	}
}

func testGuardedHTTP(t *testing.T, g guarded) {
	for _, call := range []string{"GET /a", "GET /a/Deposit/outcome", "GET ", "GET :count", "GET :show?id=true", "GET :watch", "POST /a/Deposit", "POST /a/Deposit/cancel"} {
		method, path, _ := strings.Cut(call, " ")
		for caller, allowed := range map[string]bool{"portal@acme": true, "reader": method == "GET", "viewer@acme": method == "GET", "statements": false, "operator": false, "shop@acme": false} {
			req, err := http.NewRequestWithContext(t.Context(), method, "http://"+g.nodes["n1"].Addresses().HTTP+"/v1/account"+path, strings.NewReader(`{"amount_minor": 1, "currency": "EUR"}`))
			noError(t, err)
			token, tenant, named := strings.Cut(caller, "@")
			req.Header = http.Header{"Authorization": {"Bearer " + token}, "Idempotency-Key": {"k"}, "Content-Type": {"application/json"}}
			if named {
				req.Header.Set("Writ-Tenant", tenant)
			}
			res, err := http.DefaultClient.Do(req)
			noError(t, err)
			res.Body.Close()
			if res.StatusCode != map[bool]int{true: 200, false: 403}[allowed] {
				t.Errorf("%s as %s: %s", call, caller, res.Status)
			}
		}
	}
}

// testGuardedAuditLog: an order is recorded once, by the node that took it, and every node shows it.
func testGuardedAuditLog(t *testing.T, g guarded) {
	var want []string
	for _, name := range g.names {
		admin := nodev1.NewAdminServiceClient(g.conn(t, name))
		_, err := admin.PauseDestination(g.as(t.Context(), "lanes"), &nodev1.PauseDestinationRequest{Resume: true})
		noError(t, err)
		want = append(want, name+" on-call 127.0.0.1 PauseDestination [resume=true] OK 1")
	}
	admin := nodev1.NewAdminServiceClient(g.conn(t, "n1"))
	passedOn := metadata.AppendToOutgoingContext(t.Context(), rpc.HopHeader, "n2", rpc.FromHeader, "elsewhere:1") // only nodes may say so
	_, _ = admin.Upgrade(g.as(passedOn, "shop"), &nodev1.UpgradeRequest{})
	_, _ = admin.Upgrade(t.Context(), &nodev1.UpgradeRequest{})
	_, _ = admin.MoveShard(g.as(t.Context(), "admin"), &nodev1.MoveShardRequest{To: "n9"})
	want = append(want, "n1 entry 1 (shop) 127.0.0.1 Upgrade [] DENIED 1", "n1  127.0.0.1 Upgrade [] UNAUTHENTICATED 1", `n1 root 127.0.0.1 MoveShard [shard=0 to="n9"] INVALID 1`)
	security := nodev1.NewSecurityServiceClient(g.conn(t, "n3"))
	eventually(t, func(ctx context.Context) (any, error) {
		res, err := security.ListOrders(g.as(ctx, "viewer"), &nodev1.ListOrdersRequest{})
		var got []string
		for _, o := range slices.Backward(res.GetOrders()) {
			got = append(got, fmt.Sprintf("%s %s %s %s %s %s %d", o.GetNode(), o.GetWho(), o.GetFrom(), o.GetMethod(), o.GetRequests(), o.GetOutcome(), o.GetCount()))
		}
		if err == nil && !slices.Equal(got, want) {
			err = fmt.Errorf("got %q, want %q", got, want)
		}
		return nil, err
	})
}

func testGuardedOpenStream(t *testing.T, g guarded) {
	catalog, reader := writv1.NewCatalogServiceClient(g.conn(t, "n1")), g.as(t.Context(), "reader")
	stream, err := catalog.Watch(reader, &writv1.WatchRequest{Kind: "account"})
	noError(t, err)
	noError(t, second(stream.Recv()))
	noError(t, os.WriteFile(g.tokens, hashed.Tokens(`{"shop": "shop"}`), 0o600))
	noError(t, g.nodes["n1"].ReloadTokens())
	for err == nil {
		_, err = stream.Recv()
	}
	if status.Code(err) != codes.Unauthenticated {
		t.Errorf("the stream of a removed token: %v", err)
	}
}

// testGuardedOperate checks that the permission operate shows the cluster, and no entity's id, over gRPC and in the console.
func testGuardedOperate(t *testing.T, g guarded) {
	const id = "a-private-id"
	conn := g.conn(t, "n2")
	admin := nodev1.NewAdminServiceClient(conn)
	command, err := anypb.New(&accountv1.Deposit{AmountMinor: 1, Currency: "EUR"})
	noError(t, err)
	eventually(t, func(ctx context.Context) (*writv1.SubmitResponse, error) {
		return writv1.NewEntityServiceClient(conn).Submit(g.as(ctx, "shop"),
			&writv1.SubmitRequest{Entity: &writv1.EntityRef{Kind: "account", Id: id}, IdempotencyKey: "k", Command: command})
	})
	eventually(t, func(ctx context.Context) (any, error) {
		paused := &nodev1.PausedDestination{Tenant: "shop", Kind: "account", Id: id, Reason: "complaint by " + id}
		if _, err := admin.PauseDestination(g.as(ctx, "lanes"), &nodev1.PauseDestinationRequest{Destination: paused}); err != nil {
			return nil, err
		}
		if st, err := admin.Status(g.as(ctx, "viewer"), &nodev1.StatusRequest{}); !strings.Contains(st.String(), id) {
			return nil, fmt.Errorf("a viewer does not see the paused entity: %w", err)
		}
		return nil, nil
	})
	st, err := admin.Status(g.as(t.Context(), "operator"), &nodev1.StatusRequest{Links: true})
	if err != nil || len(st.GetMeta().GetPaused()) != 1 || strings.Contains(st.String(), id) {
		t.Errorf("the status: %v, %v", st.GetMeta().GetPaused(), err)
	}
	for _, name := range g.names { // two of them forward the call
		eventually(t, func(ctx context.Context) (*nodev1.AuditShardResponse, error) {
			return nodev1.NewAdminServiceClient(g.conn(t, name)).AuditShard(g.as(ctx, "operator"), &nodev1.AuditShardRequest{Audit: name})
		})
	}
	entity := "?tenant=shop&kind=account&entity=account/" + id + "&from=account/" + id + "&to=account/b&query=writ.account.v1.Total"
	for path, want := range map[string]int{
		"/debug/pprof/": 200, "/v1/account:journal?id=a": 403,
		"/console/api/caller": 200, "/console/api/overview": 200, "/console/api/shards": 200, "/console/api/activity": 200,
		"/console/api/orders": 403, "/console/api/entities" + entity: 403, "/console/api/entity" + entity: 403,
		"/console/api/explain" + entity: 403, "/console/api/query" + entity: 403, "/console/api/projections" + entity: 403,
		"/console/api/lanes": 200, "/console/api/lane" + entity: 403, "/console/api/preview" + entity + "&action=replay": 403,
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+g.nodes["n2"].Addresses().HTTP+path, nil)
		noError(t, err)
		req.Header = http.Header{"Authorization": {"Bearer operator"}, "Writ-Console": {"1"}}
		res, err := http.DefaultClient.Do(req)
		noError(t, err)
		body, _ := io.ReadAll(res.Body)
		res.Body.Close()
		if res.StatusCode != want || res.StatusCode == http.StatusOK && strings.Contains(string(body), id) {
			t.Errorf("%s: %s: %.300s", path, res.Status, body)
		}
	}
}
