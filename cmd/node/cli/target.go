package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"writ/actors/client"
	"writ/cmd/node/node"
	adminclient "writ/internal/admin/client"
	"writ/internal/api/dial"
	_ "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
)

// target is the cluster that a subcommand talks to.
type target struct {
	Addr     []string `default:"127.0.0.1:7400" env:"WRIT_ADDR" help:"gRPC addresses of nodes, host:port; any one will do, several survive a dead one."`
	Token    string   `env:"WRIT_TOKEN" help:"Bearer token, where the cluster asks for one."`
	tlsFlags `embed:""`

	// tenant is the one that clients name.
	tenant string
	// unary: commands share no stream.
	unary bool
	wait  *timeout
	// unanswered is told how many attempts of a call were made while no node has answered; may be nil.
	unanswered func(attempts int)
}

// AfterApply checks the addresses before anything waits for an answer from them.
func (t *target) AfterApply(std streams) error {
	t.wait = newPatience(std.err)
	for _, addr := range t.Addr {
		if err := client.CheckAddress(addr); err != nil {
			return fmt.Errorf("--addr: %w", err)
		}
	}
	return nil
}

func (t *target) client() (*client.Client, func(), error) {
	secure, err := t.config()
	if err != nil {
		return nil, nil, err
	}
	cl, err := client.New(client.Config{Addresses: t.Addr, Token: t.Token, Tenant: t.tenant, TLS: secure, Unary: t.unary, Troubled: func(e *client.Error) {
		t.wait.trouble(inWords(&client.Error{Message: e.Message, Address: e.Address}, ""))
		if e.Reason == "" && t.unanswered != nil {
			t.unanswered(e.Attempts)
		}
	}})
	if err != nil {
		return nil, nil, err
	}
	return cl, func() {
		t.wait.over()
		_ = cl.Close()
	}, nil
}

// tenantTarget is the target of a subcommand that acts for one tenant.
type tenantTarget struct {
	target `embed:""`
	Tenant *string `placeholder:"TENANT" help:"Act for this tenant instead of the token's own; the token must be allowed to name it."`
}

func (t *tenantTarget) client() (*client.Client, func(), error) {
	if t.Tenant != nil {
		if t.tenant = *t.Tenant; t.tenant == "" { // as from a variable that is not set
			return nil, nil, usage("--tenant is empty: name one, or leave it out for the token's own")
		}
	}
	return t.target.client()
}

// within bounds one call by --timeout. Without that flag a cluster has a minute, which
// outlasts elections, but addresses at which nobody is have only connectFor.
func (t *target) within(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	if timeout != 0 {
		return context.WithTimeout(ctx, timeout)
	}
	ctx, giveUp := context.WithCancelCause(ctx)
	began := time.Now()
	t.unanswered = func(attempts int) {
		if attempts > 2*len(t.Addr) && time.Since(began) > connectFor {
			giveUp(context.DeadlineExceeded)
		}
	}
	return context.WithTimeout(ctx, time.Minute)
}

// entityFlags name one entity.
type entityFlags struct {
	Kind string `required:"" help:"Kind of the entity, e.g. account."`
	ID   string `required:"" name:"id" help:"Id of the entity."`
}

const (
	// connectFor is how long a verb waits for a node that answers, and probeFor how
	// long for the answer of one of them.
	connectFor   = 5 * time.Second
	probeFor     = 5 * time.Second
	connectPause = 250 * time.Millisecond
)

// admin connects to the first node that answers an operator's call and knows the
// cluster's shards.
func (t *target) admin(ctx context.Context) (nodev1.AdminServiceClient, func(), error) {
	conn, closeConn, err := t.connect(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		s, err := nodev1.NewAdminServiceClient(conn).Status(ctx, &nodev1.StatusRequest{})
		if err != nil {
			return err
		}
		return knowsShards(s)
	})
	if err != nil {
		return nil, nil, err
	}
	return nodev1.NewAdminServiceClient(conn), closeConn, nil
}

// connect connects to the first node that passes a probe. It goes round until one
// does, until one answers what asking again does not change, or for connectFor.
func (t *target) connect(ctx context.Context, probe func(context.Context, *grpc.ClientConn) error) (*grpc.ClientConn, func(), error) {
	defer t.wait.over()
	over := time.Now().Add(connectFor)
	var last error // of a whole round: one that the end cut short says nothing of the nodes
	for {
		var errs []error
		other := 0
		all := t.nodes(ctx)
		for _, at := range all {
			addr, chosen := at.name, new(atomic.Bool)
			conn, err := t.dial(addr, grpc.WithContextDialer(at.dialer(all, chosen)))
			if err != nil {
				return nil, nil, err
			}
			probeCtx, cancel := context.WithTimeout(ctx, probeFor)
			err = probe(probeCtx, conn)
			cancel()
			if err == nil {
				chosen.Store(true)
				return conn, func() { _ = conn.Close() }, nil
			}
			_ = conn.Close()
			if end, ok := ctx.Deadline(); ok && time.Now().After(end) {
				<-ctx.Done() // gRPC sees the deadline before the context's timer does: blame no node
			}
			if status.Code(err) == codes.DeadlineExceeded && ctx.Err() == nil {
				err = &callError{text: fmt.Sprintf("no node answers at %s: nothing came within %v", addr, probeFor), err: err}
			}
			if !silent(err) && status.Code(err) != codes.Unavailable {
				return nil, nil, err
			}
			if speaksOther(err) {
				other++
			}
			errs = append(errs, err)
		}
		err := errors.Join(errs...)
		if last != nil && ctx.Err() != nil {
			return nil, nil, last
		}
		last = err
		if other == len(errs) || time.Now().After(over) {
			return nil, nil, err
		}
		t.wait.trouble(errs[0])
		pause := time.NewTimer(connectPause)
		select {
		case <-pause.C:
		case <-ctx.Done():
			pause.Stop()
			return nil, nil, err
		}
	}
}

// spot is one of the nodes that an address stands for.
type spot struct {
	name string
	nth  int
}

// dialer connects to this node. Once it is chosen, the others stand in for it: it may
// stop while a verb is at work, and any node will do. Each new connection goes to the next
// one, because a frozen node still takes connections.
func (s spot) dialer(all []spot, chosen *atomic.Bool) func(context.Context, string) (net.Conn, error) {
	var turn atomic.Int64
	turn.Store(int64(slices.Index(all, s)))
	return func(ctx context.Context, _ string) (conn net.Conn, err error) {
		if !chosen.Load() {
			return s.dial(ctx)
		}
		for range all {
			next := all[int(turn.Add(1))%len(all)]
			if conn, err = next.dial(ctx); err == nil {
				return standIn{conn, next.name}, nil
			}
		}
		return nil, err
	}
}

// standIn is a connection to another address than gRPC has asked for.
type standIn struct {
	net.Conn
	name string
}

// standInTLS checks a stand-in's certificate by its own name: it need not have that of the
// node which has stopped.
type standInTLS struct {
	credentials.TransportCredentials
}

func (c standInTLS) ClientHandshake(ctx context.Context, name string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	if other, ok := conn.(standIn); ok {
		name = other.name
	}
	return c.TransportCredentials.ClientHandshake(ctx, name, conn)
}

func (s spot) dial(ctx context.Context) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, probeFor)
	defer cancel()
	return dial.Nth(s.nth)(ctx, s.name)
}

// nodes are all nodes that may be asked: a name can stand for several.
func (t *target) nodes(ctx context.Context) (all []spot) {
	ctx, cancel := context.WithTimeout(ctx, probeFor)
	defer cancel()
	for _, addr := range t.Addr {
		for nth := range dial.Count(ctx, addr) {
			all = append(all, spot{addr, nth})
		}
	}
	return all
}

// answerMax is the largest answer to an operator, bytes: what a node may send is set
// on the node, and gRPC's own limit is smaller than one event may be.
const answerMax = 256 << 20

// dial prepares the connection of operators to a node.
func (t *target) dial(addr string, more ...grpc.DialOption) (*grpc.ClientConn, error) {
	secure, err := t.config()
	if err != nil {
		return nil, err
	}
	creds := insecure.NewCredentials()
	if secure != nil {
		creds = standInTLS{credentials.NewTLS(secure)}
	}
	conn, err := grpc.NewClient("passthrough:///"+addr, // the dialer resolves names, at each dial
		append([]grpc.DialOption{
			grpc.WithTransportCredentials(creds),
			grpc.WithNoProxy(),
			node.OperatorPings(),
			grpc.WithDefaultServiceConfig(adminclient.Retries),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(answerMax)),
			grpc.WithChainUnaryInterceptor(wordsUnary(addr), bearerUnary(t.Token)),
			grpc.WithChainStreamInterceptor(wordsStream(addr), bearerStream(t.Token)),
		}, more...)...)
	if err != nil {
		return nil, fmt.Errorf("address %q: %w", addr, err)
	}
	return conn, nil
}

func withBearer(ctx context.Context, token string) context.Context {
	if token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
}

func bearerUnary(token string) grpc.UnaryClientInterceptor {
	return func(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		return invoke(withBearer(ctx, token), method, req, reply, conn, opts...)
	}
}

func bearerStream(token string) grpc.StreamClientInterceptor {
	return func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, stream grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		return stream(withBearer(ctx, token), desc, conn, method, opts...)
	}
}

// messageJSON is a message as JSON under its fields' own names, as they are
// written in commands. Nil stays null.
func messageJSON(m proto.Message) json.RawMessage { return toJSON(m, nil) }

// printMessage writes a message as indented JSON.
func printMessage(w io.Writer, m proto.Message) error { return printJSON(w, messageJSON(m)) }

// printJSON writes v as indented JSON with a newline.
func printJSON(w io.Writer, v any) error {
	text, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(w, string(text))
	return err
}

func knowsShards(s *nodev1.StatusResponse) error { return inWords(adminclient.KnowsShards(s), "") }
