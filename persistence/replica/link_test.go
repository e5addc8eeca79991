package replica

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"writ/base/socket"
	"writ/test/helpers/virtual"
)

// slowLink carries so many bytes a second over each connection that a node opens.
type slowLink struct {
	net.Conn
	rate int
}

func (l *slowLink) Write(b []byte) (n int, err error) {
	for n < len(b) && err == nil {
		piece := b[n:min(n+32<<10, len(b))]
		if len(piece) > freePiece { // heartbeats pass
			<-time.After(time.Duration(len(piece)) * time.Second / time.Duration(l.rate))
		}
		var written int
		written, err = l.Conn.Write(piece)
		n += written
	}
	return n, err
}

// A replica far behind gets all there is, though the entries that one call may hold, and
// even the largest of them alone, take longer on its link than a call may.
func TestLargeEntriesReachAReplicaOnASlowLink(t *testing.T) {
	virtual.Test(t, testLargeEntriesReachAReplicaOnASlowLink)
}

func testLargeEntriesReachAReplicaOnASlowLink(t *testing.T) {
	const rate = 4 << 20
	c := newCluster(t, 2, func(config *Config) {
		config.Timing.RPC = 2 * config.Timing.ElectionTimeout
		config.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			conn, err := socket.Dial(ctx, addr)
			if err != nil {
				return nil, err
			}
			return &slowLink{conn, rate}, nil
		}
	})
	for _, name := range c.nodes {
		c.start(name)
	}
	leader := c.open("a", shardConfig(0, 1, []Server{c.server("a", 1)}))
	c.write(0, "largest", 0, strings.Repeat("x", 2*rate))
	for i := range 32 {
		c.write(0, fmt.Sprint("e", i), 0, strings.Repeat("x", 300<<10))
	}
	learner := c.open("b", shardConfig(0, 2, nil))
	ctx := bounded(t)
	noError(t, leader.AddLearner(ctx, c.server("b", 2)))
	eventually(t, "b to catch up", func() bool {
		_, reason := learner.Ready()
		return strings.Contains(reason, "caught up and has no vote")
	})
	c.wantEqualHashes(0, "slow")
}
