package chaos

import (
	"fmt"
	"os"
	"testing"

	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/grpcguide"
	"writ/test/helpers/secured"
)

// The channels of the gRPC guide hide a frozen node. The Python stubs are imported beside the library.
func TestGRPCChannelSurvivesAFrozenNode(t *testing.T) {
	term := newTerminal(t, "python3")
	r := start(t, ProcessConfig{Credentials: newCredentials(t)})
	config, err := os.ReadFile("../../deploy/grpc/service_config.json")
	must(t, err)
	conn, err := grpcguide.Connect(Endpoints(r.cluster, r.cluster.Nodes()...), string(config), r.credentials.TLS(), r.credentials.Token(secured.Read))
	must(t, err)
	defer func() { _ = conn.Close() }()
	read := func(int) error {
		_, err := writv1.NewEntityServiceClient(conn).Read(t.Context(), &writv1.ReadRequest{Entity: &writv1.EntityRef{Kind: "account", Id: "alice"}})
		return err
	}
	r.each(30, read)
	term.run(fmt.Sprintf(`mkdir stubs; python3 -m grpc_tools.protoc -I "$TREE/proto" --python_out=stubs --grpc_python_out=stubs \
		google/rpc/status.proto writ/v1/entity.proto writ/account/v1/account.proto
PYTHONPATH="stubs:$TREE/sdk/python:$TREE/examples/python" python3 - <<END
import os, signal
from writ import Client
from deposit import connect_with_tls, deposit
entities = connect_with_tls("ipv4:%s", "127.0.0.1", open(%q, "rb").read(), %q)
for n in range(40):
    if n == 30:
        os.kill(%d, signal.SIGSTOP)
    deposit(entities, f"order-{n}")
END`, r.addr(), r.credentials.CA(), r.credentials.Token(secured.Application), r.process.latest("n2").PID()), 0, ": 20000 EUR")
	r.each(30, read)
}
