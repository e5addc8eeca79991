package adminclient

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"writ/actors/client"
	"writ/base/credential"
	"writ/base/rpc"
	"writ/base/socket"
	"writ/internal/api/auth"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// Config says how to reach a cluster.
type Config struct {
	// Addresses are gRPC addresses, host:port. A host name may resolve to several nodes.
	Addresses []string
	Token     string
	// Renewals supplies the tokens that replace Token. It may be nil.
	Renewals *credential.Token
	// Tenant is the tenant for commands and queries. If it is empty, the token's own tenant is used.
	Tenant string
	// KeepTenant has calls refused once the token belongs to another tenant than at the first, unless Tenant is set.
	KeepTenant bool
	// TLS, GetTLS and Insecure are as in client.Config.
	TLS      *tls.Config
	GetTLS   func() *tls.Config
	Insecure bool
	// Unary sends each command in its own gRPC call.
	Unary bool
	// Notices receives one line if the cluster does not answer for a while. It may be nil.
	Notices io.Writer
}

// CheckToken returns an error if the token would leave this machine without verified TLS.
func (c *Config) CheckToken() error {
	if c.Token == "" || c.Insecure {
		return nil
	}
	return credential.CheckTransport(c.Addresses, c.TLS, c.GetTLS, "give --ca or --tls, or --insecure (WRIT_INSECURE) if something else protects the connection")
}

// Tokens returns the source of the current token.
func (c *Config) Tokens() *credential.Token {
	if c.Renewals != nil {
		return c.Renewals
	}
	return credential.FixedToken(c.Token)
}

// Cluster creates clients for one cluster. They connect on first use, and Close closes them all.
type Cluster struct {
	Config
	// Private allows sending commands that are declared with entity.Private. It affects only the clients that
	// [Cluster.Client] creates after it is set.
	Private bool
	notice  notice
	// unanswered is called with the number of attempts so far whenever a client from [Cluster.Client] fails
	// to reach a node, and with whether it is still connecting to that node. It may be nil.
	unanswered func(attempts int, connecting bool)
	names      rpc.NameDialer

	mu      sync.Mutex
	closers []io.Closer
	// ownTenant caches the token's tenant. It is empty if a proxy does not let the question through.
	ownTenant atomic.Pointer[string]
	asking    chan struct{} // has capacity 1; held while a node is asked for that tenant
}

// NewCluster returns a Cluster without connecting to it.
func NewCluster(config Config) *Cluster {
	return &Cluster{Config: config, notice: notice{out: config.Notices}, asking: make(chan struct{}, 1)}
}

// Close closes every client that the Cluster has created.
func (c *Cluster) Close() {
	c.notice.cancel()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, closer := range c.closers {
		_ = closer.Close() // nothing is buffered
	}
	c.closers = nil
}

func (c *Cluster) own(closer io.Closer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closers = append(c.closers, closer)
}

// Conn returns a connection to the first node for which probe succeeds.
func (c *Cluster) Conn(probe Probe) *Conn {
	conn := &Conn{cluster: c, probe: probe}
	c.own(conn)
	return conn
}

// Conns returns one connection for each node that the addresses resolve to. Each connection prefers its own
// node, and falls back to another if that node cannot be reached. Conns opens the first connection
// immediately, and the others open on first use.
func (c *Cluster) Conns(ctx context.Context, probe Probe) ([]grpc.ClientConnInterface, error) {
	first := c.Conn(probe)
	if err := first.Connect(ctx); err != nil {
		return nil, err
	}
	conns := []grpc.ClientConnInterface{first}
	for i := range len(c.endpoints(ctx)) - 1 {
		conn := c.Conn(probe)
		conn.first = i + 1
		conns = append(conns, conn)
	}
	return conns, nil
}

// Admin returns a client for the admin service of a node that knows the cluster's shards.
func (c *Cluster) Admin() nodev1.AdminServiceClient {
	return nodev1.NewAdminServiceClient(c.Conn(HasShards))
}

// Client returns a client for commands and queries.
func (c *Cluster) Client() (*client.Client, error) {
	config := client.Config{
		Addresses: c.Addresses, Token: c.Token, Tenant: c.Tenant, TLS: c.TLS, GetTLS: c.GetTLS, Insecure: c.Insecure, Unary: c.Unary, Private: c.Private, Encoded: true,
		Troubled: func(e *client.Error) {
			c.notice.retrying(Readable(&client.Error{Message: e.Message}))
			if e.Reason == "" && c.unanswered != nil {
				c.unanswered(e.Attempts, strings.HasSuffix(e.Message, rpc.StillConnecting))
			}
		},
	}
	if c.KeepTenant && c.Token != "" {
		config.ExpectTenant = c.expectedTenant
	}
	if tokens := c.Tokens(); tokens.Changes() {
		config.Token, config.GetToken = "", tokens.Reload
	}
	cl, err := client.New(config)
	if err == nil {
		c.own(cl)
	}
	return cl, err
}

// Answered tells the Cluster that a call has succeeded. If earlier attempts of that call failed, a "still
// trying" message may be waiting to be printed, and Answered cancels it.
func (c *Cluster) Answered() { c.notice.cancel() }

// WithTimeout returns a context that limits one call made with [Cluster.Client]. A timeout of 0 selects the
// default: one minute, which is long enough for an election, or only ConnectTimeout if no node answers at
// all. A slow lookup or handshake still gets its time.
func (c *Cluster) WithTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	if timeout != 0 {
		return context.WithTimeout(ctx, timeout)
	}
	ctx, giveUp := context.WithCancelCause(ctx)
	began := time.Now()
	var slow atomic.Bool
	c.unanswered = func(attempts int, connecting bool) {
		if connecting {
			slow.Store(true)
		}
		if slow.Load() && time.Since(began) <= socket.ConnectTimeout {
			return
		}
		if attempts > 2*len(c.Addresses) && time.Since(began) > ConnectTimeout {
			giveUp(context.DeadlineExceeded)
		}
	}
	return context.WithTimeout(ctx, time.Minute)
}

// Ask makes one call that is safe to repeat, on the first node that answers it:
//
//	Ask(ctx, c, nodev1.NewSecurityServiceClient, nodev1.SecurityServiceClient.Keys, &nodev1.KeysRequest{})
func Ask[Service, Req, Res any](ctx context.Context, c *Cluster, service func(grpc.ClientConnInterface) Service,
	method func(Service, context.Context, *Req, ...grpc.CallOption) (*Res, error), req *Req,
) (res *Res, err error) {
	conn, err := c.connect(ctx, 0, func(ctx context.Context, conn grpc.ClientConnInterface) (err error) {
		res, err = method(service(conn), ctx, req)
		return err
	})
	if err != nil {
		return nil, err
	}
	return res, conn.Close()
}

// WhoAmI asks a node about the caller's token.
func (c *Cluster) WhoAmI(ctx context.Context) (*nodev1.WhoAmIResponse, error) {
	return Ask(ctx, c, nodev1.NewSecurityServiceClient, nodev1.SecurityServiceClient.WhoAmI, &nodev1.WhoAmIRequest{})
}

// Identity returns what the caller's token may do.
func (c *Cluster) Identity(ctx context.Context) (auth.Identity, error) {
	who, err := c.WhoAmI(ctx)
	return auth.Described(who), err
}

// Status returns the status of the first node that knows the cluster's shards, because a node that is starting
// would report an empty cluster without problems. If there is none, it returns that of the first node that answers.
func (c *Cluster) Status(ctx context.Context) (*nodev1.StatusResponse, error) {
	return c.StatusWith(ctx, &nodev1.StatusRequest{})
}

// StatusWith is like Status, for a request with options.
func (c *Cluster) StatusWith(ctx context.Context, req *nodev1.StatusRequest) (*nodev1.StatusResponse, error) {
	s, err := Ask(ctx, c, nodev1.NewAdminServiceClient, nodev1.AdminServiceClient.Status, req)
	if err != nil || KnowsShards(s) == nil {
		return s, err
	}
	for _, at := range c.endpoints(ctx) {
		if conn, err := c.try(ctx, at, HasShards); err == nil {
			s, err := nodev1.NewAdminServiceClient(conn).Status(ctx, req)
			return s, errors.Join(err, conn.Close())
		}
	}
	return s, nil
}

// Guarantee returns the contract and whether it holds. If local is true, only the answering node is
// considered.
func (c *Cluster) Guarantee(ctx context.Context, local bool) (*writv1.Guarantee, error) {
	return Ask(ctx, c, writv1.NewGuaranteeServiceClient, writv1.GuaranteeServiceClient.Get, &writv1.GetGuaranteeRequest{Local: local})
}

// Statuses asks each configured node once for its status, and leaves out those that do not answer.
func (c *Cluster) Statuses(ctx context.Context) (all []*nodev1.StatusResponse) {
	for _, at := range c.endpoints(ctx) {
		conn, err := c.try(ctx, at, func(ctx context.Context, conn grpc.ClientConnInterface) error {
			s, err := nodev1.NewAdminServiceClient(conn).Status(ctx, &nodev1.StatusRequest{})
			if err == nil {
				all = append(all, s)
			}
			return err
		})
		if err == nil {
			_ = conn.Close()
		}
	}
	return all
}

// AnswersStatus is a [Probe] that accepts any node that answers, even one that is starting.
func AnswersStatus(ctx context.Context, conn grpc.ClientConnInterface) error {
	_, err := nodev1.NewAdminServiceClient(conn).Status(ctx, &nodev1.StatusRequest{})
	return err
}

// HasShards is a [Probe] that accepts a node only if the node knows the cluster's shards.
func HasShards(ctx context.Context, conn grpc.ClientConnInterface) error {
	_, err := ShardsStatus(ctx, nodev1.NewAdminServiceClient(conn))
	return err
}

// KnowsDeploys is a Probe for a node that has every finished deploy. One that is starting knows only its compiled kinds.
func KnowsDeploys(ctx context.Context, conn grpc.ClientConnInterface) error {
	if err := AnswersStatus(ctx, conn); err != nil { // the next call would be retried at a node that is down
		return err
	}
	_, err := nodev1.NewAdminServiceClient(conn).GetSchemaHistory(ctx, &nodev1.GetSchemaHistoryRequest{Current: true})
	return err
}

var errClosed = errors.New("the connection to the cluster is closed")
