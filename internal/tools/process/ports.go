package process

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"

	"writ/base/system"
)

// The ports given out lie below those that the system usually picks for outgoing
// connections, and none is one of these unless they are all there are, so a node that
// is down for a while finds its port free again.
const (
	portFirst = 20000
	portLast  = 31999
)

// Ports holds ports against other test processes of this machine: each has a
// lock file, which the system unlocks when the holder ends, however it ends.
type Ports struct {
	locks []*os.File
}

// Take picks n free ports, TCP and UDP, and holds them until Release.
func (p *Ports) Take(n int) ([]int, error) {
	first, last := outgoingPorts()
	all := first <= portFirst && portLast <= last // then there is no choice
	var ports []int
	for range 100 * n {
		port := portFirst + rand.IntN(portLast-portFirst+1)
		if !all && first <= port && port <= last {
			continue
		}
		held, err := p.hold(port)
		if err != nil {
			return nil, err
		}
		if !held {
			continue
		}
		ports = append(ports, port)
		if len(ports) == n {
			return ports, nil
		}
	}
	return nil, fmt.Errorf("no %d free ports between %d and %d", n, portFirst, portLast)
}

// TakeAddrs is like Take, but returns loopback addresses.
func (p *Ports) TakeAddrs(n int) (addrs []string, _ error) {
	ports, err := p.Take(n)
	for _, port := range ports {
		addrs = append(addrs, fmt.Sprint("127.0.0.1:", port))
	}
	return addrs, err
}

// TakeRow picks n free ports in a row, holds them until Release, and returns the first.
func (p *Ports) TakeRow(n int) (int, error) {
	for range 100 {
		ports, err := p.Take(1)
		if err != nil {
			return 0, err
		}
		row, held := 1, true
		for ; row < n && held; row++ {
			if held, err = p.hold(ports[0] + row); err != nil {
				return 0, err
			}
		}
		if held {
			return ports[0], nil
		}
	}
	return 0, fmt.Errorf("no %d free ports in a row", n)
}

// hold holds a port if it is free.
func (p *Ports) hold(port int) (bool, error) {
	lock, err := Lock("ports", port)
	if lock == nil || err != nil {
		return false, err
	}
	if !portFree(port) {
		return false, lock.Close()
	}
	p.locks = append(p.locks, lock)
	return true, nil
}

// Release gives all ports back.
func (p *Ports) Release() error {
	var errs []error
	for _, lock := range p.locks {
		errs = append(errs, lock.Close())
	}
	p.locks = nil
	return errors.Join(errs...)
}

// outgoingPorts are those that the system picks for outgoing connections, where it says so.
func outgoingPorts() (first, last int) {
	text, err := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range")
	if err == nil {
		_, err = fmt.Sscan(string(text), &first, &last)
	}
	if err != nil {
		return 0, 0
	}
	return first, last
}

// Lock reserves a number of the named set against this user's other processes, until the file is closed. It returns
// nil if the number is taken. Each user has separate locks, because nobody else can write those of root.
func Lock(set string, number int) (*os.File, error) {
	dir := filepath.Join(os.TempDir(), fmt.Sprintf("writ-chaos-%s-%d", set, os.Getuid()))
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("locks of %s: %w", set, err)
	}
	f, err := os.OpenFile(filepath.Join(dir, strconv.Itoa(number)), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock: %w", err)
	}
	if locked, err := system.TryLock(f); !locked {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// portFree reports whether nobody listens on the port, TCP or UDP.
func portFree(port int) bool {
	addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	tcp, err := net.Listen("tcp", addr)
	if err != nil {
		return false
	}
	defer func() { _ = tcp.Close() }()
	udp, err := net.ListenPacket("udp", addr)
	if err != nil {
		return false
	}
	return udp.Close() == nil
}
