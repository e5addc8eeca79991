package cli

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"writ/test/certs"
)

// "writ backup run" keeps one connection for months.
func TestStandInWithItsOwnCertificate(t *testing.T) {
	t.Parallel()
	ca := certs.NewAuthority()
	serve := func(name string) (*grpc.Server, string) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		s := grpc.NewServer(grpc.Creds(credentials.NewServerTLSFromCert(new(ca.Issue(name, time.Hour).TLS))))
		grpc_health_v1.RegisterHealthServer(s, health.NewServer())
		go func() { _ = s.Serve(l) }()
		t.Cleanup(s.Stop)
		return s, l.Addr().String()
	}
	first, one := serve("localhost")
	_, two := serve("other")
	to := target{wait: newPatience(t.Output()), Addr: []string{strings.Replace(one, "127.0.0.1", "localhost", 1), two}, tlsFlags: tlsFlags{CA: filepath.Join(t.TempDir(), "ca")}}
	if err := os.WriteFile(to.CA, []byte(ca.Cert), 0o600); err != nil {
		t.Fatal(err)
	}
	probe := func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{})
		return err
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	conn, shut, err := to.connect(ctx, probe)
	if err != nil {
		t.Fatal(err)
	}
	defer shut()
	first.Stop()
	conn.WaitForStateChange(ctx, connectivity.Ready)
	if err := probe(ctx, conn); err != nil {
		t.Error(err)
	}
}
