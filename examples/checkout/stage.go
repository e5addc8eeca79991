package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v5"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/test/chaos"
	"writ/test/servers"
)

// audience is the part of testing.T that the demo needs.
type audience interface {
	servers.T
	Logf(format string, args ...any)
}

// stage runs the processes of the demo in a temporary directory. Its nodes are this same program,
// started with "serve".
type stage struct {
	audience
	self, dir string
	nodes     *chaos.Process
	addrs     []string // gRPC
}

func newStage(t audience) *stage {
	s := &stage{audience: t}
	var err error
	s.self, err = os.Executable()
	s.must(err)
	s.dir, err = os.MkdirTemp("", "writ-checkout-")
	s.must(err)
	s.Cleanup(func() { _ = os.RemoveAll(s.dir) })
	return s
}

func (s *stage) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatalf("%v", err)
	}
}

// writ runs a subcommand. Its error includes the output.
func (s *stage) writ(ctx context.Context, args ...string) error {
	if out, err := exec.CommandContext(ctx, s.self, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("writ %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return nil
}

// startCluster starts three nodes that find the database's URL in the secret "books".
func (s *stage) startCluster(ctx context.Context, database string) {
	secrets := filepath.Join(s.dir, "secrets")
	s.must(os.Mkdir(secrets, 0o700))
	s.must(os.WriteFile(filepath.Join(secrets, "books"), []byte(database), 0o600))
	var err error
	s.nodes, err = chaos.NewProcess(chaos.ProcessConfig{Binary: s.self, Dir: s.dir, Cluster: "shop", Args: []string{"--secrets", secrets, "--http-api", "on"}})
	s.must(err)
	s.Cleanup(func() { _ = s.nodes.Close() })
	s.addrs = chaos.Endpoints(s.nodes, s.nodes.Nodes()...)
	s.must(chaos.Up(ctx, s.nodes, s.nodes.Nodes()...))
}

// leader returns the node that runs an entity.
func (s *stage) leader(ctx context.Context, kind, id string) (string, error) {
	conn, err := grpc.NewClient(s.addrs[0], grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return "", err
	}
	defer func() { _ = conn.Close() }()
	res, err := backoff.Retry(ctx, func() (*nodev1.InspectResponse, error) { // its shard may be electing a leader
		return nodev1.NewAdminServiceClient(conn).Inspect(ctx, &nodev1.InspectRequest{Entity: &recordv1.Ref{Tenant: "default", Kind: kind, Id: id}})
	}, backoff.WithBackOff(backoff.NewConstantBackOff(50*time.Millisecond)), backoff.WithMaxElapsedTime(time.Minute))
	return res.GetLeader(), err
}
