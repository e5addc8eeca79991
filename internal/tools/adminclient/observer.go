package adminclient

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/base/syncutil"
	nodev1 "writ/proto/writ/node/v1"
)

// Observer polls the cluster's status to follow the progress of an admin operation. It keeps asking the same
// node for as long as that node answers and is up to date. It is not safe for concurrent use.
type Observer struct {
	cluster *Cluster
	// leaving is the node that the admin operation removes from the cluster, if any. The observer never asks
	// that node for the status, because a removed node does not learn when its removal is complete.
	leaving string
	// version is the lowest version of the meta state that the observer accepts. An older state may predate
	// the admin operation that is being followed.
	version uint64
	conn    *nodeConn
}

// Observe returns an Observer, which the caller must close. If the admin operation removes a node, pass that
// node's name so that the Observer never asks it for the status. Otherwise pass "".
func (c *Cluster) Observe(leaving string) *Observer { return &Observer{cluster: c, leaving: leaving} }

// Connect returns a client with which to start an admin operation. It connects to the first node that
// answers, is up to date, and is not the node that the operation removes. If that node fails, the client uses
// another.
func (w *Observer) Connect(ctx context.Context) (nodev1.AdminServiceClient, error) {
	conn := w.cluster.Conn(func(ctx context.Context, conn grpc.ClientConnInterface) error {
		_, err := w.ask(ctx, conn)
		return err
	})
	return nodev1.NewAdminServiceClient(conn), conn.Connect(ctx)
}

// Status returns the cluster's status, from the node that answered most recently. If that node fails or its
// meta state is out of date, Status asks the other nodes.
func (w *Observer) Status(ctx context.Context) (s *nodev1.StatusResponse, err error) {
	if w.conn != nil {
		asked, cancel := context.WithTimeout(ctx, probeTimeout)
		s, err := w.ask(asked, w.conn)
		cancel()
		if err == nil {
			return s, nil
		}
		w.Close()
	}
	w.conn, err = w.cluster.connect(ctx, 0, func(ctx context.Context, conn grpc.ClientConnInterface) (err error) {
		s, err = w.ask(ctx, conn)
		return err
	})
	return s, err
}

func (w *Observer) ask(ctx context.Context, conn grpc.ClientConnInterface) (*nodev1.StatusResponse, error) {
	s, err := ShardsStatus(ctx, nodev1.NewAdminServiceClient(conn))
	if err != nil {
		return nil, err
	}
	switch version := s.GetMeta().GetVersion(); {
	case w.leaving != "" && s.GetNode() == w.leaving:
		return nil, unsuitable("node %s is being removed and cannot report when that is complete: name another one in --addr", w.leaving)
	case version < w.version:
		return nil, unsuitable("node %s is behind: it has not seen the latest cluster state yet", s.GetNode())
	default:
		w.version = version
		return s, nil
	}
}

// Close closes the connection, if there is one.
func (w *Observer) Close() {
	if w.conn != nil {
		_ = w.conn.Close()
		w.conn = nil
	}
}

// unsuitable returns an UNAVAILABLE error for a node that an Observer must not use. When the check of a node
// returns this error, [Cluster.connect] tries the next node.
func unsuitable(format string, args ...any) error {
	return Readable(status.Errorf(codes.Unavailable, format, args...))
}

// Progress says how far an admin operation had got when the wait for it ended. The cluster completes the rest
// in the background.
type Progress struct {
	Done bool `json:"done"`
	// Left is the amount of work that remained at the last poll, or nil if no poll succeeded. It counts
	// shards, or for a replica move, the move's steps. When a node is removed, the meta group counts as one
	// more shard.
	Left    *int    `json:"left"`
	Seconds float64 `json:"seconds"`
}

// revertedAfter is how long the cluster's status must continuously show no sign of an admin operation before
// Await concludes that the operation was reverted. One poll is not enough, because it may return a meta state
// from before the operation. Comparing meta state versions does not always detect that, because a leader that
// runs an older release does not say which version contains the operation.
const revertedAfter = 5 * time.Second

// Await polls the cluster's status until an admin operation is complete, or until the given time to wait has
// passed. The callback "left" computes the remaining work from each status, and 0 means that the operation is
// complete. That callback returns an error if the cluster seems to have reverted the operation. Await gives
// up if such errors persist for longer than revertedAfter.
func Await(ctx context.Context, wait time.Duration, status func(context.Context) (*nodev1.StatusResponse, error), left func(*nodev1.StatusResponse) (int, error)) (Progress, error) {
	var p Progress
	if wait == 0 {
		return p, nil
	}
	begin := time.Now()
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	var revertedSince time.Time
	for {
		s, err := status(ctx)
		p.Seconds = time.Since(begin).Seconds()
		var reverted error
		if err == nil {
			var n int
			n, reverted = left(s)
			p.Left, p.Done = &n, n == 0 && reverted == nil
		}
		switch {
		case p.Done:
			return p, nil
		case reverted == nil:
			revertedSince = time.Time{}
		case revertedSince.IsZero():
			revertedSince = time.Now()
		case time.Since(revertedSince) > revertedAfter:
			return p, reverted
		}
		if !syncutil.Sleep(ctx, 250*time.Millisecond) {
			p.Seconds = time.Since(begin).Seconds()
			return p, errors.Join(fmt.Errorf("not finished within %v; the operation continues in the background: see writ cluster status", wait), err)
		}
	}
}
