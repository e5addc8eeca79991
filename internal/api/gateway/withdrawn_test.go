package gateway_test

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
	"writ/internal/api/gateway"
	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

const fullToken = `{"t": {"tenant": "a", "admin": true, "tenants": ["*"]}}`

// TestNoAnswerAfterTheTokenIsGone calls every method that takes a token, and changes the token while the method
// waits. Any method can wait, if only for a leader.
func TestNoAnswerAfterTheTokenIsGone(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		tokens   string
		answered bool
	}{
		"kept":     {`{"t": {"tenant": "a", "admin": true, "tenants": ["*"]}, "new": "b"}`, true},
		"removed":  {`{"other": "a"}`, false},
		"expired":  {`{"t": {"tenant": "a", "admin": true, "tenants": ["*"], "expires": "2001-01-01T00:00:00Z"}}`, false},
		"narrowed": {`{"t": {"tenant": "a", "kinds": ["statement"]}}`, false},
		"moved":    {`{"t": "b"}`, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			creds := new(auth.Credentials)
			wait := func() { _ = creds.Use([]byte(tt.tokens)) }
			var catalog *gateway.CatalogService
			conn := start(t, setup{
				hosts:  map[string]route.Executor{"n1": watched(func(context.Context, *nodev1.ForwardRequest) { wait() })},
				leader: "n1", credentials: creds,
				register: func(server grpc.ServiceRegistrar, clients *gateway.EntityService) {
					catalog = gateway.NewCatalogService(clients, waitingCatalog{wait: wait})
					writv1.RegisterCatalogServiceServer(server, catalog)
					registerWaiting(server, wait)
				},
			}).conns["n1"]
			methods := methodsWithTokens()
			if len(methods) < 70 {
				t.Fatalf("only %d methods were found", len(methods))
			}
			for _, m := range methods {
				if m.Name() == "ListProjections" { // it answers from memory
					continue
				}
				must(t, creds.Use([]byte(fullToken)))
				err := firstAnswer(t, conn, m)
				permission, _ := auth.PermissionOf(pathOf(m))
				unknown := model.ReasonOf(rpc.FromStatus(t.Context(), err, true)) == model.OutcomeUnknown
				switch {
				case tt.answered != (err == nil), err != nil && !strings.Contains(err.Error(), "token") && !strings.Contains(err.Error(), "operators"):
					t.Errorf("%s: %v", m.FullName(), err)
				case err != nil && !unknown && (permission == auth.Write || (permission.Audited() && !m.IsStreamingServer())):
					t.Errorf("%s may have taken effect, but fails with %v", m.FullName(), err)
				}
			}

			// The HTTP API calls the services without gRPC's interceptors.
			must(t, creds.Use([]byte(fullToken)))
			direct := metadata.NewIncomingContext(t.Context(), metadata.Pairs("authorization", "Bearer t"))
			if _, err := catalog.List(direct, &writv1.ListRequest{Selection: &writv1.Selection{Kind: "account"}}); tt.answered != (err == nil) {
				t.Errorf("a list without gRPC: %v", err)
			}
		})
	}
}

func pathOf(m protoreflect.MethodDescriptor) string {
	return "/" + string(m.Parent().FullName()) + "/" + string(m.Name())
}

func methodsWithTokens() (methods []protoreflect.MethodDescriptor) {
	for file := range protoregistry.GlobalFiles.RangeFiles {
		for i := range file.Services().Len() {
			all := file.Services().Get(i).Methods()
			for j := range all.Len() {
				if p, listed := auth.PermissionOf(pathOf(all.Get(j))); listed && p != auth.Anybody && p != auth.Nodes {
					methods = append(methods, all.Get(j))
				}
			}
		}
	}
	return methods
}

// firstAnswer calls a method, and returns the error of its first answer.
func firstAnswer(t *testing.T, conn *grpc.ClientConn, m protoreflect.MethodDescriptor) error {
	t.Helper()
	ref := deposit("k").GetEntity()
	read := &writv1.ReadRequest{Entity: ref, MinVersion: 1}
	selection := &writv1.Selection{Kind: "account"}
	var req proto.Message = dynamicpb.NewMessage(m.Input())
	for _, valid := range []proto.Message{
		deposit("k"), read, &writv1.ReadStreamRequest{Read: read},
		&writv1.OutcomeRequest{Entity: ref, IdempotencyKey: "k", CommandType: "writ.account.v1.Deposit"},
		&writv1.ListRequest{Selection: selection}, &writv1.CountRequest{Selection: selection}, &writv1.ShowRequest{Entity: ref},
		&writv1.WatchRequest{Kind: "account"}, &writv1.ReadJournalRequest{Entity: ref}, &writv1.GetProjectionRequest{Kind: "account"},
	} {
		if proto.MessageName(valid) == m.Input().FullName() {
			req = valid
		}
	}
	call, cancel := context.WithCancel(metadata.AppendToOutgoingContext(ctx(t), "authorization", "Bearer t"))
	defer cancel()
	stream, err := conn.NewStream(call, &grpc.StreamDesc{ServerStreams: true}, pathOf(m))
	must(t, err)
	must(t, stream.SendMsg(req))
	switch m.Name() {
	case "SubmitStream":
		res := &writv1.SubmitResponse{}
		must(t, stream.RecvMsg(res))
		return status.ErrorProto(res.GetRejection())
	case "ReadStream":
		res := &writv1.ReadStreamResponse{}
		must(t, stream.RecvMsg(res))
		return status.ErrorProto(res.GetError())
	}
	return stream.RecvMsg(dynamicpb.NewMessage(m.Output()))
}

// registerWaiting serves the operators' services with methods that call wait, and then answer.
func registerWaiting(server grpc.ServiceRegistrar, wait func()) {
	services := map[string]*grpc.ServiceDesc{}
	for _, m := range methodsWithTokens() {
		name := string(m.Parent().FullName())
		if name == writv1.EntityService_ServiceDesc.ServiceName || name == writv1.CatalogService_ServiceDesc.ServiceName {
			continue
		}
		if services[name] == nil {
			services[name] = &grpc.ServiceDesc{ServiceName: name}
		}
		service, response := services[name], dynamicpb.NewMessage(m.Output())
		if m.IsStreamingServer() {
			service.Streams = append(service.Streams, grpc.StreamDesc{StreamName: string(m.Name()), ServerStreams: true, Handler: func(_ any, stream grpc.ServerStream) error {
				wait()
				return stream.SendMsg(response)
			}})
			continue
		}
		service.Methods = append(service.Methods, grpc.MethodDesc{
			MethodName: string(m.Name()),
			Handler: func(_ any, ctx context.Context, decode func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
				req := dynamicpb.NewMessage(m.Input())
				if err := decode(req); err != nil {
					return nil, status.Error(codes.Internal, err.Error())
				}
				return intercept(ctx, req, &grpc.UnaryServerInfo{FullMethod: pathOf(m)}, func(context.Context, any) (any, error) {
					wait()
					return response, nil
				})
			},
		})
	}
	for _, service := range services {
		server.RegisterService(service, nil)
	}
}

// waitingCatalog calls wait, and then answers.
type waitingCatalog struct {
	gateway.Catalog
	wait func()
}

func after[Res any](wait func()) (*Res, error) {
	wait()
	return new(Res), nil
}

func (c waitingCatalog) List(context.Context, string, *writv1.ListRequest) (*writv1.ListResponse, error) {
	return after[writv1.ListResponse](c.wait)
}

func (c waitingCatalog) Count(context.Context, string, *writv1.CountRequest) (*writv1.CountResponse, error) {
	return after[writv1.CountResponse](c.wait)
}

func (c waitingCatalog) Show(context.Context, string, *writv1.ShowRequest) (*writv1.ShowResponse, error) {
	return after[writv1.ShowResponse](c.wait)
}

func (c waitingCatalog) ReadJournal(context.Context, string, *writv1.ReadJournalRequest) (*writv1.ReadJournalResponse, error) {
	return after[writv1.ReadJournalResponse](c.wait)
}

func (c waitingCatalog) GetProjection(context.Context, string, *writv1.GetProjectionRequest) (*writv1.Projection, error) {
	return after[writv1.Projection](c.wait)
}

func (c waitingCatalog) Watch(_ context.Context, _ string, _ *writv1.WatchRequest, send func(*writv1.WatchResponse) error) error {
	c.wait()
	return send(&writv1.WatchResponse{})
}

func (waitingCatalog) StreamBytes() int64 { return 0 }
