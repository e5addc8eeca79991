package gate

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/model"
	"writ/base/rpc"
)

// wire notes that it was closed.
type wire struct {
	net.Conn
	closed chan struct{}
}

func (w wire) Close() error {
	close(w.closed)
	return nil
}

// dialer is a listener at which a connection is always waiting.
type dialer struct{ net.Listener }

func (dialer) Accept() (net.Conn, error) { return wire{closed: make(chan struct{})}, nil }

func isClosed(c *Conn) bool {
	select {
	case <-c.Conn.(wire).closed:
		return true
	default:
		return false
	}
}

func newConnections(t *testing.T, limit int) (set *Connections, accept func() *Conn) {
	t.Helper()
	set = NewConnections(rpc.Limits{Connections: limit, ConnectionStreams: 16}, mustParse(t, `{"a": "acme", "b": "beta"}`))
	return set, func() *Conn {
		c, err := set.Listen(dialer{}).Accept()
		if err != nil {
			t.Fatal(err)
		}
		return c.(*Conn)
	}
}

func TestAnonymousConnectionsGiveWay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		set, accept := newConnections(t, 4)
		node, client := accept(), accept()
		if node.AssignTo(Owner{Node: true}) != nil || client.AssignTo(Owner{Tenant: "acme"}) != nil {
			t.Fatal("refused on an empty node")
		}
		oldest := accept()
		for range 2 * set.spare {
			accept()
		}
		probe, silent := accept(), accept()
		probe.Begin()
		if s := set.Stats(); !isClosed(oldest) || s.Anonymous != set.spare+3 || s.Displaced == 0 {
			t.Errorf("after a flood: %+v", s)
		}
		<-time.After(anonymousIdle + time.Second)
		if s := set.Stats(); !isClosed(silent) || isClosed(probe) || isClosed(node) || isClosed(client) || s.Anonymous != 1 {
			t.Errorf("only idle connections without a token may time out: %+v", s)
		}
		probe.End()
		<-time.After(anonymousIdle + time.Second)
		if !isClosed(probe) {
			t.Error("an anonymous connection stays after its call")
		}
	})
}

func TestConnectionsAtTheLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		set, accept := newConnections(t, 8)
		open := func(who Owner) (all []*Conn) {
			for {
				c := accept()
				if err := c.AssignTo(who); err != nil {
					if model.ReasonOf(err) != model.Overloaded {
						t.Error(err)
					}
					_ = c.Close()
					return all
				}
				c.Begin()
				all = append(all, c)
			}
		}
		acme, beta, operators := open(Owner{Tenant: "acme"}), open(Owner{Tenant: "beta"}), open(Owner{Tenant: "acme", Operator: true})
		if len(acme) != 6 || len(beta) != 2 || len(operators) != operatorReserve || accept().AssignTo(Owner{Node: true}) != nil {
			t.Fatalf("acme got %d connections, beta %d, operators %d; %+v", len(acme), len(beta), len(operators), set.Stats())
		}
		beta[0].End()
		<-time.After(reclaimIdle)
		if len(open(Owner{Tenant: "acme"})) != 0 {
			t.Error("the larger tenant took a connection from the smaller")
		}
		acme[3].End()
		<-time.After(reclaimIdle)
		if n := len(open(Owner{Tenant: "gamma"})); n != 2 || !isClosed(acme[3]) || !isClosed(beta[0]) || isClosed(acme[0]) {
			t.Errorf("a newcomer got %d connections; want those of the two idle ones", n)
		}
		<-time.After(2 * anonymousIdle)
	})
}
