package chaos

import (
	"fmt"
	"os"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	writv1 "writ/proto/writ/v1"
)

// [START channel]

func connect(addresses []string, serviceConfig string) (*grpc.ClientConn, error) {
	var nodes resolver.State
	for _, address := range addresses {
		nodes.Addresses = append(nodes.Addresses, resolver.Address{Addr: address})
	}
	list := manual.NewBuilderWithScheme("writ")
	list.InitialState(nodes)
	return grpc.NewClient("writ:///nodes",
		grpc.WithResolvers(list),
		grpc.WithDefaultServiceConfig(serviceConfig),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 2 * time.Second, PermitWithoutStream: true}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(16<<20)),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
}

// [END channel]

// The channels of the gRPC guide hide a frozen node. The Python stubs are imported beside the library.
func TestGRPCChannelSurvivesAFrozenNode(t *testing.T) {
	term := newTerminal(t, "protoc", "grpc_python_plugin", "/usr/bin/python3")
	r := start(t, ProcessConfig{})
	config, err := os.ReadFile("../../deploy/grpc/service_config.json")
	must(t, err)
	conn, err := connect(endpoints(r.cluster, r.cluster.Nodes()...), string(config))
	must(t, err)
	defer func() { _ = conn.Close() }()
	read := func(int) error {
		_, err := writv1.NewEntityServiceClient(conn).Read(t.Context(), &writv1.ReadRequest{Entity: &writv1.EntityRef{Kind: "account", Id: "alice"}})
		return err
	}
	r.each(30, read)
	term.run(fmt.Sprintf(`mkdir stubs; protoc -I "$TREE/proto" --python_out=stubs --grpc_out=stubs \
		--plugin=protoc-gen-grpc="$(command -v grpc_python_plugin)" google/rpc/status.proto writ/v1/entity.proto writ/account/v1/account.proto
PYTHONPATH="stubs:$TREE/sdk/python:$TREE/examples/python" /usr/bin/python3 - <<END
import os, signal
from writ import Client
from deposit import connect, deposit
entities = connect("ipv4:%s")
for n in range(40):
    if n == 30:
        os.kill(%d, signal.SIGSTOP)
    deposit(entities, f"order-{n}")
END`, r.addr(), r.process.latest("n2").PID()), 0, ": 20000 EUR")
	r.each(30, read)
}
