package socket

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"
)

const (
	// addressDelay is how long one address of a name is tried before the next joins the race, as in RFC 8305.
	addressDelay = 250 * time.Millisecond
	// tlsPatience is how long a TLS server may be silent before the name's next address is tried too.
	tlsPatience = 10 * time.Second
)

// Dial connects to a TCP address. It races the addresses of a name.
func Dial(ctx context.Context, address string) (net.Conn, error) { return DialFrom(ctx, address, 0) }

// DialHTTP is Dial in the form of http.Transport.DialContext.
func DialHTTP(ctx context.Context, _, address string) (net.Conn, error) { return Dial(ctx, address) }

// DialTimeout is Dial with a time limit, which begins after the lookup. A timeout of 0 means no limit.
func DialTimeout(ctx context.Context, address string, timeout time.Duration) (net.Conn, error) {
	return dialer{timeout: timeout}.dial(ctx, address)
}

// DialEach is like Dial, but connects to each address with the given function, unless that is nil.
func DialEach(ctx context.Context, address string, connect func(ctx context.Context, network, address string) (net.Conn, error)) (net.Conn, error) {
	return dialer{connect: connect}.dial(ctx, address)
}

// DialFrom is like Dial, but begins with a later address of the name. A retry can thus avoid a frozen server, which
// still accepts connections.
func DialFrom(ctx context.Context, address string, first int) (net.Conn, error) {
	return dialer{first: first}.dial(ctx, address)
}

// DialAny races addresses, which start in order, delay apart. If all fail, it returns the error of the first.
func DialAny(ctx context.Context, all []netip.Addr, port string, delay time.Duration) (net.Conn, error) {
	return dialer{}.race(ctx, all, port, delay)
}

// LookupReachable returns the addresses of a host, beginning with one that accepts connections on a port. It is for
// libraries that try addresses in turn.
func LookupReachable(ctx context.Context, host string, port uint16) ([]string, error) {
	all, err := net.DefaultResolver.LookupHost(ctx, host)
	if len(all) < 2 {
		return all, err
	}
	limited, cancel := context.WithTimeout(ctx, time.Duration(len(all))*addressDelay+2*time.Second)
	defer cancel()
	conn, errs := Race(limited, len(all), addressDelay, func(ctx context.Context, i int) (net.Conn, error) {
		return dialer{}.dialOne(ctx, net.JoinHostPort(all[i], strconv.Itoa(int(port))))
	})
	if errs != nil {
		return all, nil // the library will report why
	}
	reached, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
	at := max(0, slices.Index(all, reached))
	return slices.Concat(all[at:], all[:at]), conn.Close()
}

type dialer struct {
	first   int
	timeout time.Duration
	connect func(ctx context.Context, network, address string) (net.Conn, error)
}

func (d dialer) dial(ctx context.Context, address string) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(address)
	var found []netip.Addr
	if host != "" && Replacement() == nil {
		resolver, _ := ctx.Value(resolverKey{}).(*Resolver)
		var err error
		if found, err = resolver.Lookup(ctx, host); err != nil {
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
		}
	}
	if d.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, d.timeout)
		defer cancel()
	}
	if found == nil {
		return d.dialOne(ctx, address)
	}
	preferred, other := Families(found)
	return d.race(ctx, Interleave(preferred, other, d.first), port, addressDelay)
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

func (d dialer) race(ctx context.Context, all []netip.Addr, port string, delay time.Duration) (net.Conn, error) {
	try := func(ctx context.Context, i int) (net.Conn, error) {
		return d.dialOne(ctx, net.JoinHostPort(all[i].String(), port))
	}
	if len(all) == 1 {
		return try(ctx, 0)
	}
	conn, errs := Race(ctx, len(all), delay, try)
	return conn, cmp.Or(errs...)
}

func (d dialer) dialOne(ctx context.Context, address string) (net.Conn, error) {
	if d.connect != nil {
		return d.connect(ctx, "tcp", address)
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
	first, err := DialTimeout(ctx, address, ConnectTimeout)
	if err != nil {
		return nil, err
	}
	return Hedge(ctx, tlsPatience, func(ctx context.Context, i int) (_ net.Conn, err error) {
		raw := first
		if i > 0 {
			if raw, err = DialFrom(ctx, address, i); err != nil {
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
