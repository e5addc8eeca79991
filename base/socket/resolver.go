package socket

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"
)

const (
	// freshWait is how long a lookup may take before the previous answer is used.
	freshWait = 100 * time.Millisecond
	// maxHosts limits the names that a Resolver remembers.
	maxHosts = 4096
)

// Resolver looks up the names of Writ's nodes. A lookup continues when its caller gives up, and the previous answer
// stands in for a slow or failed one, so that a failover never waits for a name server. Do not use it for other servers,
// at whose former address a deposed primary may answer.
//
// The zero value is ready to use, and safe for concurrent use. A nil Resolver remembers nothing.
type Resolver struct {
	mu    sync.Mutex
	hosts map[string]*lookup // the latest of each name
}

type lookup struct {
	began    time.Time
	previous []netip.Addr
	done     chan struct{} // closed when the fields below are set
	found    []netip.Addr
	err      error
}

type resolverKey struct{}

// WithResolver makes the dials that use the context look up names with r.
func WithResolver(ctx context.Context, r *Resolver) context.Context {
	return context.WithValue(ctx, resolverKey{}, r)
}

// Lookup returns the addresses of a host in the system's order of preference. The caller must not change them.
func (r *Resolver) Lookup(ctx context.Context, host string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}, nil
	}
	if r == nil {
		return lookUp(ctx, host)
	}
	l := r.begin(host)
	var overdue <-chan time.Time
	if l.previous != nil {
		overdue = time.After(freshWait - time.Since(l.began))
	}
	select {
	case <-l.done:
		return l.found, l.err
	case <-overdue:
		return l.previous, nil
	case <-ctx.Done():
		return nil, &net.DNSError{Name: host, Err: "no answer from the name servers", UnwrapErr: ctx.Err(), IsTimeout: true}
	}
}

// begin returns the running lookup of a host, and starts one if there is none.
func (r *Resolver) begin(host string) *lookup {
	r.mu.Lock()
	defer r.mu.Unlock()
	l := &lookup{began: time.Now(), done: make(chan struct{})}
	if last := r.hosts[host]; last != nil {
		select {
		case <-last.done:
			l.previous = last.found
		default:
			return last
		}
	} else if r.hosts == nil || len(r.hosts) >= maxHosts {
		r.hosts = map[string]*lookup{}
	}
	r.hosts[host] = l
	go l.run(host)
	return l
}

func (l *lookup) run(host string) {
	defer close(l.done)
	ctx, cancel := context.WithTimeout(context.Background(), ConnectTimeout)
	defer cancel()
	l.found, l.err = lookUp(ctx, host)
	if failure, ok := errors.AsType[*net.DNSError](l.err); ok && !failure.IsNotFound && l.previous != nil {
		l.found, l.err = l.previous, nil
	}
}

func lookUp(ctx context.Context, host string) ([]netip.Addr, error) {
	found, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err == nil && len(found) == 0 {
		err = &net.DNSError{Name: host, Err: "no such host", IsNotFound: true}
	}
	if err != nil {
		return nil, err
	}
	for i, ip := range found {
		found[i] = ip.Unmap()
	}
	return found, nil
}
