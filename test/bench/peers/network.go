package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"writ/internal/tools/process"
)

// With -delay, the three members of a cluster run on emulated hosts, each a network namespace. Packets
// between two hosts pass through this process, which holds them for half the round trip; not every kernel has
// netem. Clients reach every host without delay.
const (
	hostCount     = 3
	clientAddress = "10.77.0.254"
	// isolatedEnv is set once this program runs in a network namespace of its own.
	isolatedEnv = "PEERS_ISOLATED"
)

func hostAddress(host int) string { return fmt.Sprint("10.77.0.", host+1) }

// isolate runs this program again in a new network namespace, so that the machine's network stays as it is.
func isolate(ctx context.Context) error {
	cmd := exec.CommandContext(ctx, "/proc/self/exe", os.Args[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), isolatedEnv+"=1"), os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGTERM}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // it removes its data
	err := cmd.Run()
	if errors.Is(err, syscall.EPERM) {
		return fmt.Errorf("-delay and -restate need root, for network namespaces: %w", err)
	}
	return err
}

// network is the emulated hosts. They last as long as this process.
type network struct {
	holders [hostCount]int // the process that keeps each namespace alive
	tunnels [hostCount]*os.File
}

// packet is an IPv4 packet between two hosts.
type packet struct {
	data []byte
	due  time.Time
}

func newNetwork(roundTrip time.Duration) (*network, error) {
	n := &network{}
	if err := configure(nil, "link set lo up"); err != nil {
		return nil, err
	}
	queue := make(chan packet, 1<<16)
	for host := range hostCount {
		if err := n.addHost(host); err != nil {
			return nil, err
		}
		go hold(n.tunnels[host], roundTrip/2, queue)
	}
	go n.forward(queue)
	return n, nil
}

func (n *network) addHost(host int) (err error) {
	holder := exec.Command("sleep", "infinity")
	holder.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	if err := holder.Start(); err != nil {
		return err
	}
	n.holders[host] = holder.Process.Pid
	if n.tunnels[host], err = openTunnel("far"); err != nil {
		return err
	}
	pid, near, own := fmt.Sprint(holder.Process.Pid), fmt.Sprint("host", host), hostAddress(host)
	return errors.Join(
		configure(nil,
			"link set far netns "+pid,
			"link add "+near+" type veth peer name near netns "+pid,
			"address add "+clientAddress+" peer "+own+" dev "+near,
			"link set "+near+" up"),
		configure(n.enter(host),
			"link set lo up",
			"address add "+own+" peer "+clientAddress+" dev near",
			"link set near up",
			"link set far mtu 60000 txqueuelen 10000 up",
			"route add 10.77.0.0/24 dev far src "+own))
}

// enter returns the words that make a command run on a host.
func (n *network) enter(host int) []string {
	return []string{"nsenter", "--net", "--target", fmt.Sprint(n.holders[host])}
}

// configure runs commands of ip(8), after a prefix.
func configure(prefix []string, commands ...string) error {
	c := process.Command{Args: slices.Concat(prefix, []string{"ip", "-batch", "-"}), Input: strings.NewReader(strings.Join(commands, "\n") + "\n")}
	if _, err := process.Run(context.Background(), c); err != nil {
		return fmt.Errorf("set up the emulated network, which needs iproute2 and nsenter: %w", err)
	}
	return nil
}

func openTunnel(name string) (*os.File, error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err == nil {
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
	}
	if err != nil {
		return nil, fmt.Errorf("create a tunnel device: %w", err)
	}
	return os.NewFile(uintptr(fd), name), nil
}

// hold queues the packets that leave a host.
func hold(tunnel *os.File, delay time.Duration, queue chan<- packet) {
	const header, version = 20, 4
	buffer := make([]byte, 1<<16)
	for {
		size, err := tunnel.Read(buffer)
		if err != nil {
			return
		}
		if size >= header && buffer[0]>>4 == version {
			queue <- packet{slices.Clone(buffer[:size]), time.Now().Add(delay)}
		}
	}
}

// forward passes each packet to its host when it is due. Go's timers can be a millisecond late, so it waits in
// the kernel.
func (n *network) forward(queue <-chan packet) {
	const lastByteOfDestination = 19
	runtime.LockOSThread()
	for p := range queue {
		for time.Now().Before(p.due) {
			_ = unix.Nanosleep(new(unix.NsecToTimespec(int64(time.Until(p.due)))), nil) // a signal ends it early
		}
		if host := int(p.data[lastByteOfDestination]) - 1; host >= 0 && host < hostCount {
			_, _ = n.tunnels[host].Write(p.data) // an error is a lost packet
		}
	}
}

// addressOn gives out the next port on the host of a cluster's member.
func (r *run) addressOn(member int) string {
	address := r.address()
	if r.network == nil {
		return address
	}
	return strings.Replace(address, "127.0.0.1", hostAddress(member), 1)
}

// on returns the wrapper that runs a command on the host of a cluster's member.
func (r *run) on(member int) []string {
	if r.network == nil {
		return nil
	}
	return r.network.enter(member)
}
