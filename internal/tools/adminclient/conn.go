package adminclient

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/base/credential"
	"writ/base/rpc"
	"writ/base/socket"
	"writ/base/syncutil"
	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
)

const (
	// ConnectTimeout is how long the nodes are tried in turn before connecting fails.
	ConnectTimeout = 5 * time.Second
	// probeTimeout limits a probe. A node that has not connected by then is raced against the next.
	probeTimeout   = 5 * time.Second
	lookupWait     = time.Second
	connectBackoff = 250 * time.Millisecond
	// maxResponseBytes is the size limit for responses. gRPC's default limit is too small for the largest
	// events.
	maxResponseBytes = 256 << 20
)

// Probe checks whether a node is suitable. After UNAVAILABLE or a timeout the next node is tried;
// any other error is final.
type Probe func(context.Context, grpc.ClientConnInterface) error

// Conn is a gRPC connection to any one node of a cluster. It picks a node at the first call, and
// another one whenever the connection to that node fails. It is safe for concurrent use.
type Conn struct {
	cluster *Cluster
	probe   Probe
	first   int // the endpoint to try first

	mu     syncutil.LongMutex
	node   *nodeConn // nil before the first call
	closed bool
}

// Connect picks a node now instead of at the first call.
func (c *Conn) Connect(ctx context.Context) error {
	_, err := c.pick(ctx)
	return err
}

// WithProbe returns another connection, to a node for which probe succeeds. It tries this connection's node first,
// so that it does not wait again for the nodes that were passed over.
func (c *Conn) WithProbe(probe Probe) *Conn {
	other := c.cluster.Conn(probe)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.node != nil {
		other.first = c.node.index
	}
	return other
}

// Invoke implements grpc.ClientConnInterface. A read, or a call of the admin service, is repeated on another
// node if the connection fails, or if the node cannot reach a leader; see [Retries] for why that is safe.
// If a call that changes the cluster fails but may have taken effect, the error wraps [ErrUnknown].
func (c *Conn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	repeatable := isRepeatable(method)
	if waitsAtNode(method) {
		return c.invokeBriefly(ctx, func(n *nodeConn) error { return n.Invoke(ctx, method, req, reply, opts...) })
	}
	if !changes(req) {
		return c.invoke(ctx, repeatable, func(n *nodeConn) error { return n.Invoke(ctx, method, req, reply, opts...) })
	}
	// Without a buffer, gRPC makes no retries of its own, which would hide an attempt with an unknown outcome.
	opts = append(slices.Clip(opts), grpc.MaxRetryRPCBufferSize(0))
	inDoubt := false
	attempt := func(n *nodeConn) error {
		err := n.Invoke(ctx, method, req, reply, opts...)
		inDoubt = inDoubt || unknown(err)
		return err
	}
	for began := time.Now(); ; {
		err := c.invoke(ctx, repeatable, attempt)
		patience, transient := electionPatience, leaderless(err)
		if inDoubt {
			patience, transient = doubtPatience, transient || Unreachable(err)
		}
		if !repeatable || !transient || time.Since(began) > patience || !syncutil.Sleep(ctx, connectBackoff) {
			return withDoubt(err, inDoubt)
		}
	}
}

// invokeBriefly repeats a refused call on the nodes in turn, but only for as long as elections may explain the refusal.
func (c *Conn) invokeBriefly(ctx context.Context, attempt func(*nodeConn) error) error {
	for began := time.Now(); ; c.passOver() {
		err := c.call(ctx, true, attempt)
		if !leaderless(err) || time.Since(began) > 2*electionPatience || !syncutil.Sleep(ctx, 2*connectBackoff) {
			return err
		}
	}
}

// isRepeatable reports whether a call may be repeated on another node.
func isRepeatable(method string) bool {
	switch method {
	case nodev1.JobService_GetJob_FullMethodName, nodev1.JobService_ListJobs_FullMethodName,
		nodev1.JobService_ListJobFailures_FullMethodName, sourcev1.SourceService_Status_FullMethodName:
		return true
	}
	return strings.HasPrefix(method, "/"+nodev1.AdminService_ServiceDesc.ServiceName+"/") ||
		strings.HasPrefix(method, "/"+nodev1.TenantService_ServiceDesc.ServiceName+"/") // it only reads
}

func (c *Conn) invoke(ctx context.Context, repeatable bool, attempt func(*nodeConn) error) error {
	return c.call(ctx, repeatable, func(n *nodeConn) error {
		err := attempt(n)
		if repeatable && leaderless(err) {
			return c.askOthers(ctx, n, err, func(other *nodeConn) error {
				defer func() { _ = other.Close() }()
				return attempt(other)
			})
		}
		return err
	})
}

// passOver makes the next call begin with another node. The connection stays open for the calls that use it.
func (c *Conn) passOver() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.node != nil && !c.closed {
		c.cluster.own(c.node)
		c.node, c.first = nil, c.node.index+1
	}
}

// leaderless reports whether a node has answered that it cannot serve a call just now.
func leaderless(err error) bool {
	st := status.Convert(err)
	return st.Code() == codes.Unavailable && ReasonOf(st) != "" && !route.IsSealed(err)
}

// askOthers repeats a call that one node has refused with err, because that node may be cut off from the
// majority. It leaves that node's connection open, since other calls may be using it. The function invoke must
// close the connection that it gets.
func (c *Conn) askOthers(ctx context.Context, refused *nodeConn, err error, invoke func(*nodeConn) error) error {
	all := c.cluster.endpoints(ctx)
	for i := 1; i < len(all) && leaderless(err); i++ {
		if other, failed := c.cluster.try(ctx, all[(refused.index+i)%len(all)], c.probe); failed == nil {
			err = invoke(other)
		}
	}
	return err
}

// NewStream implements grpc.ClientConnInterface. A listing of the admin service is repeated on another node if
// its node cannot reach a leader. A stream that breaks after its first message is not repeated.
func (c *Conn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	s := &listing{}
	err := c.call(ctx, true, func(n *nodeConn) (err error) {
		s.failOver = func(first any, refusal error) error {
			return c.askOthers(ctx, n, refusal, func(other *nodeConn) error {
				stream, err := other.NewStream(ctx, desc, method, opts...)
				if err != nil {
					_ = other.Close()
					return err
				}
				_, _ = stream.SendMsg(s.request), stream.CloseSend() // RecvMsg reports why they have failed
				s.ClientStream, err = stream, stream.RecvMsg(first)
				context.AfterFunc(stream.Context(), func() { _ = other.Close() })
				return err
			})
		}
		s.ClientStream, err = n.NewStream(ctx, desc, method, opts...)
		return err
	})
	if err != nil || desc.ClientStreams || !isRepeatable(method) {
		return s.ClientStream, err
	}
	return s, nil
}

// listing is a stream with one request, which can move to another node until its first answer.
type listing struct {
	grpc.ClientStream
	request  any
	failOver func(first any, refusal error) error // nil after the first answer
}

func (s *listing) SendMsg(request any) error {
	s.request = request
	return s.ClientStream.SendMsg(request)
}

func (s *listing) RecvMsg(answer any) error {
	err := s.ClientStream.RecvMsg(answer)
	if s.failOver != nil && leaderless(err) {
		err = s.failOver(answer, err)
	}
	s.failOver = nil
	return err
}

func (c *Conn) call(ctx context.Context, repeatable bool, do func(*nodeConn) error) error {
	for ; ; repeatable = false {
		n, err := c.pick(ctx)
		if err != nil {
			return err
		}
		err = do(n)
		if _, lost := errors.AsType[*rpc.DialError](err); !lost || !repeatable {
			return err
		}
	}
}

func (c *Conn) pick(ctx context.Context) (*nodeConn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	first := c.first
	switch {
	case c.closed:
		return nil, errClosed
	case c.node == nil:
	case c.node.monitor.Failure() == nil:
		return c.node, nil
	default:
		_ = c.node.Close()
		first = c.node.index + 1 // try the failed node last, because a frozen node still accepts connections
	}
	n, err := c.cluster.connect(ctx, first, c.probe)
	if err == nil {
		c.node = n
	}
	return n, err
}

// Close closes the connection.
func (c *Conn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	if c.node == nil {
		return nil
	}
	return c.node.Close()
}

// endpoint is one node to connect to. A single configured address can resolve to several endpoints.
type endpoint struct {
	address string
	dial    rpc.DialFunc
}

// endpoints lists the nodes. A name whose lookup is slow counts as one node for now.
func (c *Cluster) endpoints(ctx context.Context) (all []endpoint) {
	ctx, cancel := context.WithTimeout(ctx, lookupWait)
	defer cancel()
	for i, count := range c.names.Counts(ctx, c.Addresses) {
		for nth := range count {
			all = append(all, endpoint{c.Addresses[i], c.names.Nth(nth)})
		}
	}
	return all
}

// connect tries the nodes in turn, beginning at the given index. It stops when a node passes the probe, when
// a node fails with an error other than being unreachable or unavailable, or when ConnectTimeout has passed.
func (c *Cluster) connect(ctx context.Context, first int, probe Probe) (*nodeConn, error) {
	defer c.notice.cancel()
	deadline := time.Now().Add(ConnectTimeout)
	var last error // the joined errors of the latest pass over the nodes; a pass that ctx cut short does not replace them
	for {
		all := c.endpoints(ctx)
		if len(all) == 0 {
			return nil, errors.New("no node address is given")
		}
		conn, errs := c.race(ctx, all, first, probe)
		if conn != nil {
			return conn, nil
		}
		hopeless := true
		for _, err := range errs {
			if isFinal(err) {
				return nil, err
			}
			failure, ok := errors.AsType[*rpc.DialError](err)
			hopeless = hopeless && ok && failure.Misconfigured()
		}
		if last != nil && ctx.Err() != nil {
			return nil, last
		}
		last = errors.Join(errs...)
		if hopeless || time.Now().After(deadline) {
			return nil, last
		}
		c.notice.retrying(errs[0])
		if !syncutil.Sleep(ctx, connectBackoff) {
			return nil, last
		}
	}
}

func isFinal(err error) bool { return !Unreachable(err) && status.Code(err) != codes.Unavailable }

// race makes one pass over the nodes, and returns the first that passes the probe. It ends early with a final error.
// Several nodes may be connecting at a time, but only one is probed.
func (c *Cluster) race(ctx context.Context, all []endpoint, first int, probe Probe) (*nodeConn, []error) {
	var probing syncutil.LongMutex
	var decided bool
	var final error
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conn, errs := socket.Race(ctx, len(all), probeTimeout, func(ctx context.Context, i int) (*nodeConn, error) {
		index := (first + i) % len(all)
		conn, err := c.open(ctx, all[index])
		probing.Lock()
		defer probing.Unlock()
		switch {
		case decided && err == nil:
			return nil, errors.Join(context.Canceled, conn.Close())
		case decided:
			return nil, err
		case err == nil:
			conn.index = index
			err = conn.pass(ctx, probe)
		}
		decided = err == nil || isFinal(err)
		if decided && err != nil {
			final = err
			cancel()
		}
		return conn, err
	})
	if errs != nil && final != nil {
		return nil, []error{final}
	}
	return conn, errs
}

// open connects to one node. If that fails at once, the first call on the connection tells why.
func (c *Cluster) open(ctx context.Context, at endpoint) (*nodeConn, error) {
	conn, err := c.dial(at)
	if err != nil || rpc.AwaitReady(ctx, conn.ClientConn, socket.ConnectTimeout) || ctx.Err() != nil {
		return conn, err
	}
	_ = conn.Close()
	return nil, silence(at.address, socket.ConnectTimeout, status.Error(codes.DeadlineExceeded, "no connection"))
}

func silence(address string, limit time.Duration, err error) error {
	return &callError{text: fmt.Sprintf("no node answers at %s: no response within %v", address, limit), err: err}
}

// try connects to one node and probes it.
func (c *Cluster) try(ctx context.Context, at endpoint, probe Probe) (*nodeConn, error) {
	conn, err := c.dial(at)
	if err != nil {
		return nil, err
	}
	return conn, conn.pass(ctx, probe)
}

// pass probes the node, and closes the connection if that fails.
func (n *nodeConn) pass(ctx context.Context, probe Probe) error {
	probeCtx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	err := probe(probeCtx, n)
	if err == nil {
		return nil
	}
	_ = n.Close()
	if end, ok := ctx.Deadline(); ok && time.Now().After(end) {
		// gRPC can notice the deadline before the context does. Wait for the context, so that the timeout is
		// not blamed on the node.
		<-ctx.Done()
	}
	if status.Code(err) == codes.DeadlineExceeded && ctx.Err() == nil {
		return silence(n.address, probeTimeout, err)
	}
	return err
}

// nodeConn is the connection to one node. It adds the token to calls and makes their errors readable.
type nodeConn struct {
	*grpc.ClientConn
	cluster *Cluster
	address string
	monitor *rpc.DialMonitor
	tokens  *credential.Token
	index   int // the node's position in the cluster's list of endpoints
}

func (c *Cluster) dial(at endpoint) (*nodeConn, error) {
	if err := c.CheckToken(); err != nil {
		return nil, err
	}
	monitor := rpc.NewDialMonitor(at.address)
	conn, err := grpc.NewClient("passthrough:///"+at.address, // the dialer resolves names, at each dial
		monitor.Dialer(at.dial),
		monitor.Credentials(c.TLS, c.GetTLS),
		// Enable keepalive pings. Admin calls have no deadline, so nothing else would detect a dead machine.
		route.Pings(false),
		grpc.WithDefaultServiceConfig(Retries),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxResponseBytes)))
	if err != nil {
		return nil, fmt.Errorf("address %q: %w", at.address, err)
	}
	return &nodeConn{ClientConn: conn, cluster: c, address: at.address, monitor: monitor, tokens: c.Tokens()}, nil
}

// Invoke repeats a call once if the node refuses a token that has a replacement.
func (n *nodeConn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	for renewed := false; ; renewed = true {
		token, err := n.tokens.Token(ctx)
		if err != nil {
			return err
		}
		authorized, err := n.authorize(ctx, token)
		if err == nil {
			err = GuardPreviews(n.ClientConn).Invoke(authorized, method, req, reply, opts...)
		}
		if renewed || status.Code(err) != codes.Unauthenticated || !n.tokens.Renewed(ctx, token) {
			return n.explain(ctx, err)
		}
	}
}

// NewStream begins with the newest token, so that the stream has as much time as possible.
func (n *nodeConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	token, err := n.tokens.Reload(ctx)
	if err != nil {
		return nil, err
	}
	authorized, err := n.authorize(ctx, token)
	if err != nil {
		return nil, n.explain(ctx, err)
	}
	s, err := GuardPreviews(n.ClientConn).NewStream(authorized, desc, method, opts...)
	if err != nil {
		return nil, n.explain(ctx, err)
	}
	return &stream{s, func(err error) error { return n.explain(ctx, err) }}, nil
}

// explain makes the error of a call readable. If the call failed because the connection did, the result wraps
// the [rpc.DialError] that gives the cause.
func (n *nodeConn) explain(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	st := status.Convert(err)
	replaced := st.Code() == codes.Canceled && ctx.Err() == nil // another call has closed the failed connection
	failure := n.monitor.Failure()
	if failure == nil || !replaced && (st.Code() != codes.Unavailable || ReasonOf(st) != "") {
		return Readable(err)
	}
	text := withFlagHints(failure.Error())
	return &callError{text: text, err: errors.Join(status.Error(codes.Unavailable, text), failure)}
}

type stream struct {
	grpc.ClientStream
	explain func(error) error
}

// RecvMsg implements grpc.ClientStream.
func (s *stream) RecvMsg(m any) error { return s.explain(s.ClientStream.RecvMsg(m)) }
