//go:build linux

package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"writ/actors/client"
	"writ/cmd/node/cli"
	"writ/test/servers"
)

// patience is how long anything may take before the benchmark fails.
const patience = 5 * time.Minute

// bench owns the processes of one run. It implements servers.T.
type bench struct {
	options
	db      *servers.RestartableDatabase
	node    int // its process id
	address string
	client  *client.Client
	sent    atomic.Int64

	cleanups []func()
	closing  sync.Once
}

func (*bench) Helper()                            {}
func (b *bench) Cleanup(f func())                 { b.cleanups = append(b.cleanups, f) }
func (b *bench) Skipf(format string, args ...any) { b.Fatalf(format, args...) }

func (b *bench) Fatalf(format string, args ...any) {
	b.close()
	log.Fatalf(format, args...)
}

func (b *bench) must(err error) {
	if err != nil {
		b.Fatalf("%v", err)
	}
}

func (b *bench) close() {
	b.closing.Do(func() {
		for _, cleanup := range slices.Backward(b.cleanups) {
			cleanup()
		}
	})
}

func (b *bench) await(what string, done func() bool) {
	for began := time.Now(); !done(); <-time.After(200 * time.Millisecond) {
		if time.Since(began) > patience {
			b.Fatalf("waited %v for %s", patience, what)
		}
	}
}

func (b *bench) start() {
	b.db = servers.RestartablePostgres(b, "--fsync=on", "--shared_buffers=128MB") // PostgreSQL's defaults
	dir, err := os.MkdirTemp("", "mirrorbench")
	b.must(err)
	b.Cleanup(func() { _ = os.RemoveAll(dir) })
	free := servers.Listen(b)
	b.address = free.Addr().String()
	b.must(free.Close())
	const anyPort = "127.0.0.1:0"
	b.node = b.spawn("serve", "--id", "n1", "--cluster", "mirrorbench", "--initial-nodes", "n1", "--dir", dir,
		"--grpc", b.address, "--http", anyPort, "--gossip", anyPort, "--raft", anyPort)
	b.await("the node", func() bool {
		return cli.Run(context.Background(), []string{"entities", "count", "--kind", "order", "--addr", b.address}, io.Discard, io.Discard) == 0
	})
	b.client, err = client.New(client.Config{Addresses: []string{b.address}})
	b.must(err)
}

// spawn runs a subcommand in a process, and returns its id.
func (b *bench) spawn(args ...string) int {
	var output strings.Builder
	child := exec.Command("/proc/self/exe", args...)
	child.Env, child.Stderr = append(os.Environ(), childVariable+"=1"), &output
	child.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	b.must(child.Start())
	b.Cleanup(func() {
		_, _ = child.Process.Kill(), child.Wait()
		if child.ProcessState.Exited() {
			log.Printf("writ %s has exited:\n%s", args[0], &output)
		}
	})
	return child.Process.Pid
}

func cpu(pid int) (total time.Duration) {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid)) // a child has this file until it is waited for
	for _, field := range strings.Fields(string(stat))[13:15] {
		ticks, _ := strconv.Atoi(field)
		total += time.Duration(ticks) * 10 * time.Millisecond
	}
	return total
}

// peakMemory returns the peak resident memory of a process, which includes its binary.
func peakMemory(pid int) string {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)) // as in cpu
	kib, _ := strconv.Atoi(regexp.MustCompile(`VmHWM:\s*(\d+)`).FindStringSubmatch(string(status))[1])
	return fmt.Sprint(kib>>10, " MiB")
}
