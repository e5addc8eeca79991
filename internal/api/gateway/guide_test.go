package gateway_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/client"
	"writ/base/metastate"
	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
	"writ/internal/api/route"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/certs"
	"writ/test/helpers/grpcguide"
)

// guideClient sends one deposit of about 1 MB through a channel of the gRPC guide.
type guideClient func(t *testing.T, address string, authority certs.Pair)

func goGuide(t *testing.T, address string, authority certs.Pair) {
	t.Helper()
	config, err := os.ReadFile("../../../deploy/grpc/service_config.json")
	must(t, err)
	conn, err := grpcguide.Connect([]string{address}, string(config), certs.Trusting(authority), "secret")
	must(t, err)
	defer func() { _ = conn.Close() }()
	req := deposit("k")
	req.Command, err = anypb.New(&accountv1.Deposit{Reference: strings.Repeat("x", 1<<20)})
	must(t, err)
	_, err = writv1.NewEntityServiceClient(conn).Submit(t.Context(), req)
	must(t, err)
}

func pythonGuide(t *testing.T, address string, authority certs.Pair) {
	t.Helper()
	if exec.CommandContext(t.Context(), "python3", "-c", "import grpc_tools").Run() != nil {
		t.Skip(`grpcio-tools is not installed: run "scripts/install-tool python"`)
	}
	stubs := t.TempDir()
	must(t, os.WriteFile(filepath.Join(stubs, "ca.crt"), []byte(authority.Cert), 0o600))
	for _, args := range [][]string{
		{
			"python3", "-m", "grpc_tools.protoc", "-I../../../proto", "--python_out=" + stubs, "--grpc_python_out=" + stubs,
			"google/rpc/status.proto", "writ/v1/entity.proto", "writ/account/v1/account.proto",
		},
		{"python3", "-B", "-c", `import sys
from deposit import *
entities = connect_with_tls(f"ipv4:{sys.argv[1]},{sys.argv[1]}", "host1", open(sys.argv[2], "rb").read(), "secret")
request = entity_pb2.SubmitRequest(entity={"kind": "account", "id": "a"}, idempotency_key="k")
request.command.Pack(account_pb2.Deposit(reference="x" * 2**20))
entities.Submit(request)`, address, filepath.Join(stubs, "ca.crt")},
	} {
		cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
		cmd.Env = append(os.Environ(), "PYTHONPATH="+stubs+":../../../examples/python")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
}

// outage closes the first connections at once.
type outage struct {
	net.Listener
	left int
}

func (l *outage) Accept() (net.Conn, error) {
	for ; ; l.left-- {
		conn, err := l.Listener.Accept()
		if err != nil || l.left <= 0 {
			return conn, err
		}
		_ = conn.Close()
	}
}

// TestChannelsOfTheGuide sends a large command with TLS and a token to a restored cluster, whose leader fails during
// the first attempt.
func TestChannelsOfTheGuide(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		client guideClient
		// gRPC's default backoff needs more than the call's 30 seconds to get past seven failed connections.
		failedConnections int
	}{
		"Go": {goGuide, 0}, "Go after an outage": {goGuide, 7},
		"Python": {pythonGuide, 0}, "Python after an outage": {pythonGuide, 7},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if testing.Short() && tt.failedConnections > 0 {
				t.Skip("it waits for 13 seconds")
			}
			creds, err := auth.ParseCredentials([]byte(`{"secret": "a"}`))
			must(t, err)
			var attempts atomic.Int64
			host := &fakeHost{forward: func(context.Context, *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
				if attempts.Add(1) == 1 {
					return nil, model.Errorf(model.OutcomeUnknown, "the leader has failed")
				}
				return submitted(&writv1.SubmitResponse{Version: 1}), nil
			}}
			server := start(t, setup{
				hosts: map[string]route.Executor{"n1": host}, leader: "n1", credentials: creds,
				position: func() metastate.Position { return metastate.Position{Epoch: 1} },
			}).servers["n1"]
			l, err := net.Listen("tcp", "127.0.0.1:0")
			must(t, err)
			authority := certs.NewAuthority()
			config := &tls.Config{Certificates: []tls.Certificate{authority.Issue("host1", time.Hour).TLS}, NextProtos: []string{"h2"}}
			go func() { _ = server.Serve(tls.NewListener(&outage{l, tt.failedConnections}, config)) }() // the cleanup stops it
			tt.client(t, l.Addr().String(), authority)
			if n := attempts.Load(); n != 2 {
				t.Errorf("%d attempts", n)
			}
		})
	}
}

func TestGoClientLearnsOfANodesLowerLimit(t *testing.T) {
	t.Parallel()
	c := start(t, setup{hosts: map[string]route.Executor{"n1": echoes(1)}, leader: "n1", limits: func(l *rpc.Limits) { l.Command, l.Message = 1<<10, 1<<20 }})
	address, _ := c.table.Address("n1")
	cl, err := client.New(client.Config{Addresses: []string{address}})
	must(t, err)
	defer func() { _ = cl.Close() }()
	_, err = cl.Submit(ctx(t), "account", "a", "k", &accountv1.Deposit{Reference: strings.Repeat("x", 2<<20)}, client.SubmitOptions{})
	if e, ok := errors.AsType[*client.Error](err); !ok || e.Reason != client.ReasonTooLarge || e.Unknown {
		t.Error(err)
	}
}
