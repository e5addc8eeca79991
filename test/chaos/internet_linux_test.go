package chaos

import (
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"
	"golang.org/x/sys/unix"
)

// internet joins hosts, each of which is a network namespace with one TUN device. The test process carries their
// packets, so none can leave.
type internet struct {
	t          *testing.T
	resolvConf string
	hosts      map[string]*machine

	mu    sync.Mutex
	names map[string][]string // the hosts behind each name, besides their own
	harm  func(packet) (drop bool, delay time.Duration)
	flows map[flow]bool // the TCP connections, and whether each is forgotten
}

type machine struct {
	*namespace
	v4, v6  netip.Addr
	device  *os.File
	delayed chan func()
}

type packet struct {
	flow
	size           int
	ipv4, tcp, syn bool
}

type flow struct {
	from, to         string
	fromPort, toPort uint16
}

func (f flow) touches(host string) bool { return f.from == host || f.to == host }

// newInternet creates the given hosts, and the name servers dns1 and dns2.
func newInternet(t *testing.T, names map[string][]string, hosts ...string) *internet {
	t.Helper()
	if err := tools([]string{"ip", "nsenter", "mount"}, "ip tuntap add eth0 mode tun"); err != nil {
		t.Skipf("SKIP: no network of namespaces: %v", err)
	}
	w := &internet{t: t, names: names, hosts: map[string]*machine{}, flows: map[flow]bool{}}
	for i, name := range append(hosts, "dns1", "dns2") {
		w.add(name, byte(i+1))
	}
	for name := range w.hosts {
		go w.carry(name)
	}
	w.resolvConf = filepath.Join(t.TempDir(), "resolv.conf")
	must(t, os.WriteFile(w.resolvConf, fmt.Appendf(nil, "nameserver %s\nnameserver %s\n", w.hosts["dns1"].v4, w.hosts["dns2"].v6), 0o644))
	w.serveNames("dns1")
	w.serveNames("dns2")
	return w
}

func (w *internet) add(name string, number byte) {
	space, err := newNamespace()
	must(w.t, err)
	w.t.Cleanup(func() { _ = space.close() })
	m := &machine{
		namespace: space, v4: netip.AddrFrom4([4]byte{10, 77, 0, number}), v6: netip.AddrFrom16([16]byte{0: 0xfd, 1: 0x77, 15: number}),
		delayed: make(chan func(), 1<<14),
	}
	w.hosts[name] = m
	w.inside(name, func() error {
		fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}
		request, _ := unix.NewIfreq("eth0")
		request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
		m.device = os.NewFile(uintptr(fd), name)
		return err
	})
	w.t.Cleanup(func() { _ = m.device.Close() })
	must(w.t, space.run("sh", "-ec", fmt.Sprintf(
		"ip link set lo up; ip link set eth0 txqueuelen 5000 up; ip addr add %s/24 dev eth0; ip addr add %s/64 dev eth0 nodad", m.v4, m.v6)))
}

// inside calls a function in a host's namespace. The sockets that it opens stay there.
func (w *internet) inside(host string, f func() error) {
	own, err := os.Open("/proc/thread-self/ns/net")
	must(w.t, err)
	defer func() { _ = own.Close() }()
	other, err := os.Open("/proc/" + w.hosts[host].pid() + "/ns/net")
	must(w.t, err)
	defer func() { _ = other.Close() }()
	runtime.LockOSThread()
	must(w.t, unix.Setns(int(other.Fd()), unix.CLONE_NEWNET))
	err = f()
	must(w.t, unix.Setns(int(own.Fd()), unix.CLONE_NEWNET))
	runtime.UnlockOSThread() // if the thread ended instead, so would the processes that it has started
	must(w.t, err)
}

// enter returns the beginning of a command line that runs the rest on a host.
func (w *internet) enter(host string) []string {
	return append(inNetwork(w.hosts[host].pid()), "unshare", "--mount", "sh", "-ec", `mount --bind "$0" /etc/resolv.conf; exec "$@"`, w.resolvConf)
}

func (w *internet) carry(from string) {
	m := w.hosts[from]
	defer close(m.delayed)
	go func() {
		for deliver := range m.delayed {
			deliver()
		}
	}()
	for buffer := make([]byte, 1<<16); ; {
		n, err := m.device.Read(buffer)
		if err != nil {
			return
		}
		p, ok := w.parse(from, buffer[:n])
		if !ok {
			continue
		}
		switch drop, delay := w.judge(p); {
		case drop:
		case delay == 0:
			_, _ = w.hosts[p.to].device.Write(buffer[:n])
		default:
			due, data := time.Now().Add(delay), slices.Clone(buffer[:n])
			m.delayed <- func() {
				<-time.After(time.Until(due))
				_, _ = w.hosts[p.to].device.Write(data)
			}
		}
	}
}

func (w *internet) parse(from string, b []byte) (p packet, ok bool) {
	p.from, p.size, p.ipv4 = from, len(b), b[0]>>4 == 4
	protocol, to, payload := b[9], b[16:20], b[20:]
	if !p.ipv4 {
		protocol, to, payload = b[6], b[24:40], b[40:]
	}
	if p.tcp = protocol == unix.IPPROTO_TCP; p.tcp {
		p.fromPort, p.toPort, p.syn = binary.BigEndian.Uint16(payload), binary.BigEndian.Uint16(payload[2:]), payload[13]&2 != 0
	}
	address, _ := netip.AddrFromSlice(to)
	for name, m := range w.hosts {
		if address == m.v4 || address == m.v6 {
			p.to = name
		}
	}
	return p, p.to != ""
}

func (w *internet) judge(p packet) (drop bool, delay time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if p.syn {
		w.flows[p.flow] = false
	}
	if w.flows[p.flow] || w.harm == nil {
		return w.flows[p.flow], 0
	}
	return w.harm(p)
}

// spoil replaces the fault that lasts. nil ends it.
func (w *internet) spoil(harm func(packet) (drop bool, delay time.Duration)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.harm = harm
}

func (w *internet) drop(which func(packet) bool) {
	w.spoil(func(p packet) (bool, time.Duration) { return which(p), 0 })
}

// forget drops all further packets of a host's present connections.
func (w *internet) forget(host string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for f := range w.flows {
		w.flows[f] = w.flows[f] || f.touches(host)
	}
}

func (w *internet) serveNames(host string) {
	var server net.PacketConn
	w.inside(host, func() (err error) {
		server, err = net.ListenPacket("udp", "[::]:53")
		return err
	})
	w.t.Cleanup(func() { _ = server.Close() })
	go func() {
		for question := make([]byte, 1500); ; {
			n, from, err := server.ReadFrom(question)
			if err != nil {
				return
			}
			var m dnsmessage.Message
			if m.Unpack(question[:n]) == nil && len(m.Questions) == 1 {
				m.Response, m.Authoritative, m.Additionals, m.Answers = true, true, nil, w.records(m.Questions[0])
				answer, _ := m.Pack()
				_, _ = server.WriteTo(answer, from)
			}
		}
	}()
}

func (w *internet) records(q dnsmessage.Question) (all []dnsmessage.Resource) {
	name, _, _ := strings.Cut(q.Name.String(), ".")
	header := dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class, TTL: 5}
	for _, host := range append([]string{name}, w.names[name]...) {
		if m := w.hosts[host]; m != nil && q.Type == dnsmessage.TypeA {
			all = append(all, dnsmessage.Resource{Header: header, Body: &dnsmessage.AResource{A: m.v4.As4()}})
		} else if m != nil && q.Type == dnsmessage.TypeAAAA {
			all = append(all, dnsmessage.Resource{Header: header, Body: &dnsmessage.AAAAResource{AAAA: m.v6.As16()}})
		}
	}
	return all
}
