package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"log"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/base/rpc"
)

// serve is the gRPC service before a store, with its relay. It listens once the store is ready.
func serve(name, address string, endpoints []string) error {
	open := map[string]func(context.Context, []string) (store, error){
		"postgres": openPostgres, "redis": openRedis, "log": openLog, "etcd": openEtcd, "nats": openJetStream,
	}[name]
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	s, err := open(ctx, endpoints)
	if err != nil {
		return err
	}
	go func() { log.Fatal("relay: ", s.relay(context.Background())) }()
	l, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	return newService(s).Serve(l)
}

func newService(s store) *grpc.Server {
	server := grpc.NewServer( // tuned as Writ's is
		grpc.NumStreamWorkers(128), grpc.StaticStreamWindowSize(rpc.StreamWindow), grpc.StaticConnWindowSize(rpc.ConnectionWindow))
	server.RegisterService(&grpc.ServiceDesc{ServiceName: "peers", Methods: []grpc.MethodDesc{
		method("Execute", func(ctx context.Context, in []byte) ([]byte, error) {
			answer, err := s.execute(ctx, in)
			return answer.bytes(), err
		}),
		method("Read", func(ctx context.Context, in []byte) ([]byte, error) {
			answer, err := s.read(ctx, int(binary.LittleEndian.Uint32(in)))
			return answer.bytes(), err
		}),
		method("Audit", func(ctx context.Context, _ []byte) ([]byte, error) {
			a, err := s.audit(ctx)
			if err != nil {
				return nil, err
			}
			return json.Marshal(a)
		}),
	}}, nil)
	return server
}

func method(name string, handle func(context.Context, []byte) ([]byte, error)) grpc.MethodDesc {
	return grpc.MethodDesc{MethodName: name, Handler: func(_ any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
		var in wrapperspb.BytesValue
		if err := decode(&in); err != nil {
			return nil, err
		}
		out, err := handle(ctx, in.GetValue())
		return wrapperspb.Bytes(out), err
	}}
}

func invoke(ctx context.Context, conn *grpc.ClientConn, method string, in []byte) ([]byte, error) {
	var out wrapperspb.BytesValue
	err := conn.Invoke(ctx, method, wrapperspb.Bytes(in), &out)
	return out.GetValue(), err
}
