package adminclient

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"writ/base/model"
	"writ/base/rpc"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/certs"
)

// Failover must also work with TLS, because "writ backup run" keeps one connection for months.
func TestFailoverChecksEachNodesOwnCertificate(t *testing.T) {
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
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(ca.Cert))
	cluster := NewCluster(Config{Addresses: []string{strings.Replace(one, "127.0.0.1", "localhost", 1), two}, TLS: &tls.Config{RootCAs: roots}})
	defer cluster.Close()
	probe := func(ctx context.Context, conn grpc.ClientConnInterface) error {
		_, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{})
		return err
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	conn := cluster.Conn(probe)
	if err := conn.Connect(ctx); err != nil {
		t.Fatal(err)
	}
	first.Stop()
	conn.node.WaitForStateChange(ctx, connectivity.Ready)
	if err := probe(ctx, conn); err != nil {
		t.Error(err)
	}
}

// A frozen node still accepts connections, so after a failure the other nodes are tried first.
func TestFailoverTriesTheFailedNodeLast(t *testing.T) {
	t.Parallel()
	_, _, w := fakeNodes(t)
	conn := w.cluster.Conn(HasShards)
	defer w.cluster.Close()
	for _, want := range []string{"n1", "n2", "n1"} {
		s, err := nodev1.NewAdminServiceClient(conn).Status(t.Context(), &nodev1.StatusRequest{})
		if err != nil || s.GetNode() != want {
			t.Fatalf("%v, %v; want an answer from %s", s, err, want)
		}
		_ = conn.node.Close()
	}
}

func TestStatusPrefersANodeThatKnowsTheCluster(t *testing.T) {
	t.Parallel()
	n1, n2, w := fakeNodes(t)
	for i, want := range []string{"n2", "n1"} {
		[]*fakeNode{n1, n2}[i].forming.Store(true)
		if s, err := w.cluster.Status(t.Context()); err != nil || s.GetNode() != want {
			t.Errorf("%v, %v; want an answer from %s", s, err, want)
		}
	}
}

// ListLanes lists two lanes, except on n1, which is cut off.
func (d *fakeNode) ListLanes(_ *nodev1.ListLanesRequest, stream grpc.ServerStreamingServer[nodev1.LaneInfo]) error {
	if d.name == "n1" {
		return rpc.ToStatus(model.Errorf(model.NotExecuted, "no leader"))
	}
	return errors.Join(stream.Send(&nodev1.LaneInfo{}), stream.Send(&nodev1.LaneInfo{}))
}

func (d *fakeNode) ListJobs(context.Context, *nodev1.ListJobsRequest) (*nodev1.ListJobsResponse, error) {
	if d.name == "n1" {
		return nil, rpc.ToStatus(model.Errorf(model.NotExecuted, "no leader"))
	}
	return &nodev1.ListJobsResponse{}, nil
}

func TestListingAsksAnotherNode(t *testing.T) {
	t.Parallel()
	_, _, w := fakeNodes(t)
	defer w.cluster.Close()
	lanes := 0
	stream, err := w.cluster.Admin().ListLanes(t.Context(), &nodev1.ListLanesRequest{})
	if err := Drain(stream, err, func(*nodev1.LaneInfo) error { lanes++; return nil }); err != nil || lanes != 2 {
		t.Errorf("%d lanes, %v", lanes, err)
	}
	if _, err := nodev1.NewJobServiceClient(w.cluster.Conn(HasShards)).ListJobs(t.Context(), &nodev1.ListJobsRequest{}); err != nil {
		t.Error(err)
	}
}

// A change fails only if no attempt can have taken effect.
func TestChangeInDoubtIsNoFailure(t *testing.T) {
	t.Parallel()
	lost, leaderless, refused := model.Errorf(model.OutcomeUnknown, "lost"), model.Errorf(model.NotExecuted, "no leader"), model.Errorf(model.Invalid, "no")
	for name, tt := range map[string]struct {
		answers       []error
		fails, doubts bool
	}{
		"long election":         {slices.Concat([]error{lost}, slices.Repeat([]error{leaderless}, 12), []error{nil}), false, false},
		"refused":               {[]error{leaderless, refused}, true, false},
		"refused when repeated": {[]error{lost, leaderless, refused}, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n1, n2, w := fakeNodes(t)
			defer w.cluster.Close()
			var calls atomic.Int32
			n1.split = func() error { return tt.answers[calls.Add(1)-1] }
			n2.split = n1.split
			admin, err := w.Connect(t.Context())
			if err == nil {
				_, err = admin.Split(t.Context(), &nodev1.SplitRequest{})
			}
			if (err != nil) != tt.fails || errors.Is(err, ErrUnknown) != tt.doubts || int(calls.Load()) != len(tt.answers) {
				t.Errorf("after %d attempts: %v", calls.Load(), err)
			}
		})
	}
}
