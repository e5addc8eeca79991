package cli

import (
	"net"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/reflection"

	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/exitcode"
)

// reflectingServer serves only reflection. If starting is set, it refuses lookups for a kind, as a node does until it
// knows which kinds are deployed.
func reflectingServer(t *testing.T, starting bool) (addr string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	noError(t, err)
	server := grpc.NewServer(grpc.StreamInterceptor(func(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
		if starting && len(metadata.ValueFromIncomingContext(stream.Context(), rpc.KindHeader)) > 0 {
			return rpc.ToStatus(model.Errorf(model.NotExecuted, "this node has just started"))
		}
		return handle(service, stream)
	}))
	reflection.Register(server)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return listener.Addr().String()
}

func TestAStartingNodeDoesNotMakeAMessageInvalid(t *testing.T) {
	t.Parallel()
	addr := reflectingServer(t, true)
	file := filepath.Join(t.TempDir(), "commands.jsonl")
	noError(t, os.WriteFile(file, []byte(`{"kind":"show","id":"1","key":"k","command":{"@type":"tickets.v1.Book"}}`), 0o600))
	for _, args := range [][]string{
		{"submit", "--entity", "show/1", "--key", "k", "--command", "tickets.v1.Book", "--data", "{}"},
		{"submit", issuedNow(), "--file", file},
		{"read", "--entity", "show/1", "--query", "tickets.v1.Seats"},
	} {
		call(t, append(args, "--addr", addr)...).says(t, exitcode.NotExecuted, "has just started")
	}
}

func TestTypeLookupPassesOverAStartingNode(t *testing.T) {
	t.Parallel()
	cluster := adminclient.NewCluster(adminclient.Config{Addresses: []string{reflectingServer(t, true), reflectingServer(t, false)}})
	defer cluster.Close()
	if message, err := cluster.Schemas(t.Context()).Of("account").Deployed("writ.account.v1.Deposit"); message == nil {
		t.Errorf("no description, although the second node has one: %v", err)
	}
}
