package membership

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"

	"writ/base/socket"
	"writ/base/system"
)

// transport wraps memberlist's transport so that dials are cancelled when the node closes, and so that tests
// can block addresses.
type transport struct {
	memberlist.NodeAwareTransport
	node  string
	port  int             // the port that is bound
	ctx   context.Context //nolint:containedctx // the library's dials take none
	block func(addr string) bool
}

// gossipNetwork is implemented by a simulated [socket.Network] in tests, if that network can also carry
// gossip traffic.
type gossipNetwork interface {
	ListenGossip(address string) (memberlist.NodeAwareTransport, error)
}

var errCut = errors.New("the link is cut")

func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

func (t *transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if t.block(a.Addr) {
		return nil, errCut
	}
	return socket.Dialer{Timeout: timeout}.Dial(socket.WithOrigin(t.ctx, t.node), a.Addr)
}

func (t *transport) WriteTo(b []byte, addr string) (time.Time, error) {
	return t.WriteToAddress(b, memberlist.Address{Addr: addr})
}

func (t *transport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	if t.block(a.Addr) {
		return time.Now(), nil // drop the datagram silently, as a network would
	}
	return t.NodeAwareTransport.WriteToAddress(b, a)
}

// abandon closes a transport that memberlist has not taken over. Its shutdown waits until what has arrived is read.
func (t *transport) abandon() error {
	closed := make(chan error, 1)
	go func() { closed <- t.Shutdown() }()
	for {
		select {
		case <-t.PacketCh():
		case conn := <-t.StreamCh():
			_ = conn.Close()
		case err := <-closed:
			return err
		}
	}
}

// listen opens the gossip port for UDP and TCP. The first context limits the lookup, and the second all dials.
func listen(starting, ctx context.Context, c Config, logger *log.Logger) (*transport, error) {
	host, port, err := splitPort(c.Bind)
	if err != nil {
		return nil, err
	}
	if network, ok := socket.Replacement().(gossipNetwork); ok {
		t, err := network.ListenGossip(c.Bind)
		if err != nil {
			return nil, err
		}
		_, port, err := t.FinalAdvertiseAddr("", 0)
		return &transport{NodeAwareTransport: t, node: c.Self.Name, port: port, ctx: ctx, block: c.block}, err
	}
	ip := "0.0.0.0"
	if host != "" {
		found, err := resolve(starting, host)
		if err != nil {
			return nil, fmt.Errorf("gossip address %s: %w", c.Bind, err)
		}
		ip = found[0].String()
	}
	attempts := 1
	if port == 0 {
		attempts = 10 // a port that is free for TCP may be taken for UDP
	}
	for range attempts {
		var t *memberlist.NetTransport
		t, err = memberlist.NewNetTransport(&memberlist.NetTransportConfig{BindAddrs: []string{ip}, BindPort: port, Logger: logger})
		if err == nil {
			return &transport{NodeAwareTransport: t, node: c.Self.Name, port: t.GetAutoBindPort(), ctx: ctx, block: c.block}, nil
		}
	}
	if strings.HasSuffix(err.Error(), system.ErrAddrInUse.Error()) { // memberlist does not wrap the error
		return nil, fmt.Errorf("gossip address %s is in use by another process: stop it or choose another address (%w)", c.Bind, system.ErrAddrInUse)
	}
	return nil, fmt.Errorf("listen for gossip on %s: %w", c.Bind, err)
}
