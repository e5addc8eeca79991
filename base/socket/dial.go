package socket

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"slices"
	"time"
)

const (
	// addressDelay is how long one address of a name is tried before the next joins the race, as in RFC 8305.
	addressDelay = 250 * time.Millisecond
	// tlsPatience is how long a TLS server may be silent before the name's next address is tried too.
	tlsPatience = 10 * time.Second
)

// Dial connects to a TCP address with the zero [Dialer].
func Dial(ctx context.Context, address string) (net.Conn, error) { return Dialer{}.Dial(ctx, address) }

// DialHTTP is Dial in the form of http.Transport.DialContext.
func DialHTTP(ctx context.Context, _, address string) (net.Conn, error) { return Dial(ctx, address) }

// Dialer opens the TCP connections of all of Writ's own clients. It races the addresses of a name.
//
// A slow attempt continues while another joins it. A shorter timeout would also end the slow attempts that succeed.
type Dialer struct {
	// Timeout limits a dial from the end of its lookup. 0 means no limit.
	Timeout time.Duration
	// First is the index of the name's address that begins. A retry can thus avoid a frozen server, which still accepts
	// connections.
	First int
	// Addresses replaces the lookup, unless it is nil. They begin in their order.
	Addresses []netip.Addr
	// Delay is how long an address is tried before the next joins the race. The default is 250 ms.
	Delay time.Duration
	// Connect connects to one address. The default uses the process's network.
	Connect func(ctx context.Context, network, address string) (net.Conn, error)
}

// Dial connects to a TCP address. If all addresses of its name fail, it returns the error of the first.
func (d Dialer) Dial(ctx context.Context, address string) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(address)
	all, err := d.addressesOf(ctx, host)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	if d.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, d.Timeout)
		defer cancel()
	}
	try := func(ctx context.Context, i int) (net.Conn, error) {
		return d.dialOne(ctx, net.JoinHostPort(all[i].String(), port))
	}
	switch len(all) {
	case 0:
		return d.dialOne(ctx, address)
	case 1:
		return try(ctx, 0)
	}
	conn, errs := Race(ctx, len(all), cmp.Or(d.Delay, addressDelay), try)
	return conn, cmp.Or(errs...)
}

// addressesOf returns the addresses to race, or nil if the network takes the host as it is.
func (d Dialer) addressesOf(ctx context.Context, host string) ([]netip.Addr, error) {
	if d.Addresses != nil || host == "" || Replacement() != nil {
		return d.Addresses, nil
	}
	resolver, _ := ctx.Value(resolverKey{}).(*Resolver)
	found, err := resolver.Lookup(ctx, host)
	preferred, other := Families(found)
	return Interleave(preferred, other, d.First), err
}

// Families separates the addresses of the first one's family from the others.
func Families(all []netip.Addr) (preferred, other []netip.Addr) {
	for _, ip := range all {
		if ip.Is4() == all[0].Is4() {
			preferred = append(preferred, ip)
		} else {
			other = append(other, ip)
		}
	}
	return preferred, other
}

// Interleave takes addresses from two lists in turn, beginning at the given index of each.
func Interleave(a, b []netip.Addr, first int) (all []netip.Addr) {
	for i := range max(len(a), len(b)) {
		for _, list := range [][]netip.Addr{a, b} {
			if i < len(list) {
				all = append(all, list[(first+i)%len(list)])
			}
		}
	}
	return slices.Compact(all)
}

func (d Dialer) dialOne(ctx context.Context, address string) (net.Conn, error) {
	if d.Connect != nil {
		return d.Connect(ctx, "tcp", address)
	}
	origin, _ := ctx.Value(originKey{}).(string)
	if n := Replacement(); n != nil {
		return n.Dial(ctx, origin, address)
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if origin != "" { // leave the scheduling of users' programs alone
		conn = direct(conn)
	}
	return conn, err
}

// DialTLS is like Dial, and also completes a TLS handshake. The connection and the handshake each get [ConnectTimeout].
// The configuration may be nil.
func DialTLS(ctx context.Context, address string, config *tls.Config) (net.Conn, error) {
	config = cmp.Or(config, &tls.Config{}).Clone()
	if config.ServerName == "" {
		config.ServerName, _, _ = net.SplitHostPort(address)
	}
	first, err := Dialer{Timeout: ConnectTimeout}.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	return Hedge(ctx, tlsPatience, func(ctx context.Context, i int) (_ net.Conn, err error) {
		raw := first
		if i > 0 {
			if raw, err = (Dialer{First: i}).Dial(ctx, address); err != nil {
				<-ctx.Done() // the first handshake may still succeed
				return nil, err
			}
		}
		conn := tls.Client(raw, config)
		if err := Handshake(ctx, raw, conn.Handshake); err != nil {
			return nil, err
		}
		return conn, nil
	})
}
