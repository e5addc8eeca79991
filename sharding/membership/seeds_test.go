package membership

import (
	"io"
	"net"
	"slices"
	"testing"
	"time"

	"writ/base/testutil"
)

// balancer passes TCP connections on to an address.
func balancer(t *testing.T, to string) net.Listener {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	noError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for in, err := l.Accept(); err == nil; in, err = l.Accept() {
			if out, err := new(net.Dialer).DialContext(t.Context(), "tcp", to); err == nil {
				go func() { _, _ = io.Copy(out, in); _ = out.Close() }()
				go func() { _, _ = io.Copy(in, out); _ = in.Close() }()
			}
		}
	}()
	return l
}

func TestSeedsTellMembersFromBalancers(t *testing.T) {
	t.Parallel()
	a := start(t, config(t, "a"))
	front := balancer(t, addr(a))
	c := config(t, "b", addr(a), front.Addr().String())
	c.RejoinInterval = 20 * time.Millisecond
	b := start(t, c)
	seed := func(address string) Seed {
		all := b.Seeds()
		return all[slices.IndexFunc(all, func(s Seed) bool { return s.Address == address })]
	}
	settled(t, b)
	if s := seed(addr(a)); s.Silent || !slices.Equal(s.Members, []string{"a"}) {
		t.Errorf("the member is %+v", s)
	}
	if s := seed(front.Addr().String()); s.Silent || len(s.Members) > 0 {
		t.Errorf("the balancer is %+v", s)
	}
	noError(t, front.Close())
	testutil.WaitUntil(t, "the balancer's silence", func() bool { return seed(front.Addr().String()).Confirmed })
}

// With IPVS, a Service's address belongs to an interface of each machine, and still leads to other nodes.
func TestSeedAtAnAddressOfThisMachineIsTried(t *testing.T) {
	t.Parallel()
	a, b := start(t, config(t, "a")), start(t, config(t, "b"))
	service := balancer(t, addr(a)).Addr().String()
	_, port, _ := net.SplitHostPort(service)
	onAllInterfaces := &Gossip{config: Config{Bind: "0.0.0.0:" + port}, list: b.list, logger: b.logger, address: b.address}
	j := joiner{g: onAllInterfaces}
	j.seed(t.Context(), service, nil, true)
	if _, ok := b.Lookup("a"); !ok {
		t.Error("the node has not joined through the Service")
	}
}
