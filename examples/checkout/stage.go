package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// audience is the part of testing.T that the demo needs.
type audience interface {
	Helper()
	Cleanup(func())
	Logf(format string, args ...any)
	Fatalf(format string, args ...any)
	Skipf(format string, args ...any)
}

// stage runs the processes of the demo in a temporary directory. Its nodes are this same program,
// started with "serve".
type stage struct {
	audience
	self, dir string
	lastPort  int
	nodes     map[string]*node
	addrs     []string // gRPC
}

type node struct {
	args    []string
	http    string
	process *exec.Cmd
}

func newStage(t audience) *stage {
	// Use ports below the system's ephemeral range, so that they are still free when a node restarts.
	s := &stage{audience: t, lastPort: 10000 + rand.N(9000), nodes: map[string]*node{}}
	var err error
	s.self, err = os.Executable()
	s.must(err)
	s.dir = s.tempDir()
	return s
}

func (s *stage) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatalf("%v", err)
	}
}

func (s *stage) tempDir() string {
	dir, err := os.MkdirTemp("", "writ-checkout-")
	s.must(err)
	s.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// listen listens on a free loopback port until the demo ends.
func (s *stage) listen() net.Listener {
	for tries := 1; ; tries++ {
		s.lastPort++
		l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", s.lastPort))
		if err == nil {
			s.Cleanup(func() { _ = l.Close() })
			return l
		}
		if tries == 100 {
			s.must(err)
		}
	}
}

// freeAddr returns an address for another process to listen on.
func (s *stage) freeAddr() string {
	l := s.listen()
	s.must(l.Close())
	return l.Addr().String()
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
	names, gossip := []string{"n1", "n2", "n3"}, []string{s.freeAddr(), s.freeAddr(), s.freeAddr()}
	for i, name := range names {
		n, addr := &node{http: s.freeAddr()}, s.freeAddr()
		n.args = []string{
			"serve", "--id", name, "--dir", filepath.Join(s.dir, name), "--cluster", "shop", "--secrets", secrets,
			"--grpc", addr, "--http", n.http, "--http-api", "on", "--gossip", gossip[i], "--raft", s.freeAddr(),
			"--initial-nodes", strings.Join(names, ","), "--join", strings.Join(gossip, ","),
		}
		s.nodes[name], s.addrs = n, append(s.addrs, addr)
		s.must(s.start(ctx, name))
		s.Cleanup(func() { stop(n.process, syscall.SIGKILL) })
	}
	s.must(s.awaitReady(ctx))
}

func (s *stage) start(ctx context.Context, name string) error {
	log, err := os.Create(filepath.Join(s.dir, name+".log"))
	if err != nil {
		return err
	}
	n := s.nodes[name]
	n.process = exec.CommandContext(ctx, s.self, n.args...)
	n.process.Stderr = log
	return errors.Join(n.process.Start(), log.Close())
}

func stop(cmd *exec.Cmd, signal syscall.Signal) {
	if cmd.Process != nil && cmd.Process.Signal(signal) == nil {
		_ = cmd.Wait() // it reports the signal
	}
}

func (s *stage) awaitReady(ctx context.Context) error {
	for name, n := range s.nodes {
		if err := s.writ(ctx, "health", "--http", n.http, "--wait", "2m"); err != nil {
			log, _ := os.ReadFile(filepath.Join(s.dir, name+".log"))
			return fmt.Errorf("%w\nlog of %s:\n%s", err, name, log)
		}
	}
	return nil
}

// leader returns the node that runs an entity.
func (s *stage) leader(ctx context.Context, kind, id string) (string, error) {
	conn, err := grpc.NewClient(s.addrs[0], grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return "", err
	}
	defer func() { _ = conn.Close() }()
	var res *nodev1.InspectResponse
	err = poll(ctx, func() (err error) { // its shard may be electing a leader
		res, err = nodev1.NewAdminServiceClient(conn).Inspect(ctx, &nodev1.InspectRequest{Entity: &recordv1.Ref{Tenant: "default", Kind: kind, Id: id}})
		return err
	})
	return res.GetLeader(), err
}

// poll calls try until it succeeds, for at most a minute, and returns its last error.
func poll(ctx context.Context, try func() error) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		err := try()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(50 * time.Millisecond):
		}
	}
}
