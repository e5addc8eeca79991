package client

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"

	"writ/base/credential"
)

// DefaultCallTimeout limits the duration of a call, including its retries, if the call's context has no
// deadline. It equals the time for which a cluster lets clients retry by default (the retry horizon), so the
// retries end before the cluster forgets the idempotency key.
const DefaultCallTimeout = 60 * time.Second

// Config holds the addresses, credentials and timeouts of a client. Only
// Addresses is required.
type Config struct {
	// Addresses lists nodes as host:port. Any node serves any entity, so a few are enough. A command or read goes to
	// its entity's leader if the leader is in this list, which saves a hop. Otherwise the client uses the
	// listed nodes in rotation.
	Addresses []string
	// Token is sent as a bearer token, unless it is empty.
	Token string
	// TokenFile takes the place of Token. A client that is in use reads the file every second, and at once if a node
	// refuses its token. It keeps the last good token if the file is a pipe, empty or gone.
	TokenFile string
	// GetToken takes the place of Token. It is called as often as TokenFile is read, one call at a time, so it should cache
	// its token, and replace it before it expires. While it fails or is slow, the client keeps the last good token.
	GetToken func(context.Context) (string, error)
	// Tenant is the tenant to act for, unless a call uses [WithTenant]. The
	// default is the token's own tenant.
	Tenant string
	// ExpectTenant is meant for tools whose whole run must stay in one tenant. Before each attempt that names no tenant,
	// it returns the one that the token must belong to, or "". It may ask the attempt's node, and its error ends the attempt.
	ExpectTenant func(ctx context.Context, node grpc.ClientConnInterface) (string, error)
	// Private lets the client send commands that are declared with entity.Private. It is meant for operators'
	// tools. If it is set, the token must have the permission "repair", or every command is refused,
	// including those that are not private.
	Private bool
	// Encoded leaves replies, states and journal entries in an *anypb.Any. It is meant for tools whose own
	// message types may be of another version than the cluster's. Typed calls then fail with a [TypeError].
	Encoded bool
	// TLS secures the connections. Without it and GetTLS, they are unencrypted.
	TLS *tls.Config
	// GetTLS takes the place of TLS, and is called for each new connection. With [TLSFromFiles], the client follows a
	// rotation of its certificates.
	GetTLS func() *tls.Config
	// Insecure allows sending the token beyond loopback without verified TLS, for example if a service mesh adds TLS.
	Insecure bool
	// CallTimeout bounds a call whose context has no deadline. The default is
	// 60 s.
	CallTimeout time.Duration
	// AttemptTimeout bounds one attempt on one node, to limit the delay that an
	// unresponsive node causes. A timeout does no harm: the next attempt has
	// the same key and joins the execution in progress. The default is 2.5 s,
	// so that another node answers within 3 s if the first is down. Raise it if
	// calls take longer than that: a refusal is not stored, so it reaches the
	// client only within one attempt.
	AttemptTimeout time.Duration
	// BackoffMin and BackoffMax bound the delay between attempts, which grows
	// with jitter. A node's retry hint can make it longer. The defaults are 25
	// ms and 2 s.
	BackoffMin, BackoffMax time.Duration
	// Troubled, if set, is called with the error of every failed attempt that
	// will be retried. It must not block.
	Troubled func(*Error)
	// MessageMax is the maximum size of a request or response in bytes. The
	// default is 16 MiB.
	MessageMax int
	// Unary gives every command and read a gRPC call of its own, for proxies that balance, limit
	// or log by call. Otherwise they share streams to each node, which is faster.
	Unary bool
	// Dial, if set, opens the connection to one of Addresses, for example
	// through a tunnel.
	Dial func(ctx context.Context, address string) (net.Conn, error)
}

func (c Config) withDefaults() Config {
	setDefault(&c.CallTimeout, DefaultCallTimeout)
	setDefault(&c.AttemptTimeout, 2500*time.Millisecond)
	setDefault(&c.BackoffMin, 25*time.Millisecond)
	setDefault(&c.BackoffMax, 2*time.Second)
	setDefault(&c.MessageMax, 16<<20)
	return c
}

func setDefault[T time.Duration | int](field *T, value T) {
	if *field == 0 {
		*field = value
	}
}

// Validate checks the configuration with its defaults filled in.
func (c Config) Validate() error {
	c = c.withDefaults()
	var errs []error
	if len(c.Addresses) == 0 {
		errs = append(errs, errors.New("no address given"))
	}
	for _, a := range c.Addresses {
		if err := CheckAddress(a); err != nil {
			errs = append(errs, err)
		}
	}
	if len(errs) == 0 && !c.Insecure && (c.Token != "" || c.TokenFile != "" || c.GetToken != nil) {
		errs = append(errs, credential.CheckTransport(c.Addresses, c.TLS, c.GetTLS, "set Config.TLS, or Config.Insecure if something else protects the connection"))
	}
	if c.CallTimeout < 0 || c.AttemptTimeout < 0 || c.MessageMax < 0 {
		errs = append(errs, errors.New("timeouts and sizes must not be negative"))
	}
	if c.BackoffMin < 0 || c.BackoffMax < c.BackoffMin {
		errs = append(errs, fmt.Errorf("the maximum backoff must not be below the minimum: min %s, max %s", c.BackoffMin, c.BackoffMax))
	}
	return errors.Join(errs...)
}

// CheckAddress returns an error for an address that can never be dialled.
// Without this check, a typo would only show when the call times out.
func CheckAddress(address string) error {
	host, port, err := net.SplitHostPort(address)
	number, notNumber := strconv.ParseUint(port, 10, 16)
	switch {
	case strings.Contains(address, "/"):
		return fmt.Errorf("address %q: give host:port alone, without scheme or path", address)
	case err != nil || strings.Contains(host, " "):
		return fmt.Errorf("address %q: give host:port, e.g. localhost:7400", address)
	case notNumber != nil || number == 0:
		return fmt.Errorf("address %q: the port must be a number from 1 to 65535", address)
	}
	return nil
}

// NewKey returns an idempotency key with 130 random bits. Create one for each logical request, before the
// first attempt, and reuse it for the retries.
func NewKey() string { return rand.Text() }
