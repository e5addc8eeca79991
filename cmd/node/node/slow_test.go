package node_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/client"
	"writ/base/problem"
	"writ/base/socket"
	"writ/base/syncutil"
	"writ/cmd/node/node"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/virtual"
)

// narrowNetwork delays the writes to one address that are too large for a heartbeat.
type narrowNetwork struct {
	*virtual.Network
	address atomic.Value
}

type narrowConn struct {
	net.Conn
	narrow func() bool
}

func (n *narrowNetwork) Dial(ctx context.Context, origin, address string) (net.Conn, error) {
	conn, err := n.Network.Dial(ctx, origin, address)
	if err != nil {
		return nil, err
	}
	return narrowConn{conn, func() bool { return n.address.Load() == address }}, nil
}

func (c narrowConn) Write(b []byte) (int, error) {
	for left := len(b); left > 500 && c.narrow(); left -= 500 {
		<-time.After(time.Second)
	}
	return c.Conn.Write(b)
}

// repeat calls f at an interval until the test ends.
func repeat(t *testing.T, interval time.Duration, f func(i int)) {
	t.Helper()
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		for i := 0; syncutil.Sleep(t.Context(), interval); i++ {
			f(i)
		}
	})
}

// stayReady fails the test if a node is ever not ready.
func (c *testCluster) stayReady(interval time.Duration) {
	repeat(c.t, interval, func(int) {
		for _, n := range c.nodes {
			if r := n.Readiness(); !r.Ready && !c.t.Failed() {
				c.t.Errorf("not ready: %+v", r)
			}
		}
	})
}

func TestNodeWithASaturatedLink(t *testing.T) {
	t.Parallel()
	for name, keeps := range map[string]bool{"hands over": false, "keeps leading": true} {
		virtual.Run(t, name, func(t *testing.T) {
			network := &narrowNetwork{Network: virtual.NewNetwork()}
			socket.Replace(network)
			c := newSecuredCluster(t, 3, func(cfg *node.Config) { cfg.KeepLeadingWhenSlow, cfg.Shards = keeps, 3 })
			c.settle()
			cl, admin := c.client(), c.admin()
			status := func() *nodev1.StatusResponse {
				s, err := admin.Status(t.Context(), &nodev1.StatusRequest{Links: true})
				noError(t, err)
				return s
			}
			c.stayReady(time.Second)
			repeat(t, 100*time.Millisecond, func(i int) {
				if network.address.Load() == "" && i%10 > 0 {
					return // a light load is enough for the recovery
				}
				id := fmt.Sprintf("%0120d", i)
				if _, err := cl.Submit(t.Context(), "account", id, id, eur(1), client.SubmitOptions{}); err != nil && t.Context().Err() == nil {
					t.Error(err)
				}
			})
			<-time.After(2 * time.Second)
			victim := status().GetMetaLeader()
			network.address.Store(c.nodes[victim].Addresses().Raft)
			<-time.After(25 * time.Second)

			s := status()
			leads := slices.ContainsFunc(s.GetShards(), func(s *nodev1.ShardStatus) bool { return s.GetLeader() == victim })
			if leads != keeps || (s.GetMetaLeader() == victim) != keeps {
				t.Errorf("%s is slow, %s leads the meta group, and the shards are %v", victim, s.GetMetaLeader(), s.GetShards())
			}
			for code, text := range map[string]string{problem.NodeSlow: ": its network", problem.ReplicaBehind: ": its replica", problem.ShardDegraded: " is behind"} {
				if !slices.ContainsFunc(s.GetProblems(), func(p *writv1.Problem) bool {
					return p.GetCode() == code && strings.Contains(problem.Text(p), victim+text)
				}) {
					t.Errorf("%s is not listed: %v", code, s.GetProblems())
				}
			}
			network.address.Store("")
			<-time.After(70 * time.Second)
			c.settle()
			if left := status().GetProblems(); len(left) > 0 {
				t.Errorf("problems remain: %v", left)
			}
		})
	}
}

func TestRoutineChangesKeepNodesReady(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t, 4, func(cfg *node.Config) { cfg.Shards = 2 })
		c.settle()
		c.awaitReady()
		c.stayReady(time.Millisecond)
		c.splitTo(4)
		place := c.awaitShards(4).GetShards()[0]
		_, err := c.admin().SetNodeState(t.Context(), &nodev1.SetNodeStateRequest{Node: place.GetPreferred(), State: nodev1.NodeEntry_DRAINING})
		noError(t, err)
		<-time.After(3 * time.Second)
		c.settle()
	})
}
