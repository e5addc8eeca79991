// Package pgdial makes connections to PostgreSQL cope with dead addresses and lost connections.
package pgdial

import (
	"context"
	"net"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"writ/internal/base/platform/socket"
)

// hostTimeout is the default limit for one of several hosts, which the driver tries in turn.
const hostTimeout = 10 * time.Second

// Configure sets the default time limit, and races the addresses of a name.
func Configure(config *pgconn.Config) {
	ports := map[string]uint16{}
	for _, other := range slices.Backward(config.Fallbacks) {
		ports[other.Host] = other.Port
	}
	ports[config.Host] = config.Port
	if config.ConnectTimeout == 0 {
		config.ConnectTimeout = socket.ConnectTimeout
		if len(ports) > 1 {
			config.ConnectTimeout = hostTimeout
		}
	}
	config.LookupFunc = func(ctx context.Context, host string) ([]string, error) {
		return socket.LookupReachable(ctx, host, ports[host])
	}
}

// CloseIfLost makes a connection close when its data stays unacknowledged. It first calls lost, which may be nil.
func CloseIfLost(config *pgconn.Config, lost func()) {
	dial := config.DialFunc
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return socket.CloseIfLost(conn, lost), nil
	}
}
