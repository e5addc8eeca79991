//go:build linux

package main

import (
	"context"
	"fmt"
	"log"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"writ/actors/client"
	"writ/internal/tools/process"
	"writ/test/servers"
)

// patience is how long anything may take before the benchmark fails.
const patience = 5 * time.Minute

// bench owns the processes of one run. It implements servers.T.
type bench struct {
	options
	db      *servers.RestartableDatabase
	cluster *process.Cluster // of one node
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
	var err error
	b.cluster, err = process.StartCluster(context.Background(), "mirrorbench", 1, process.Node{Binary: self, Env: []string{childVariable + "=1"}})
	b.must(err)
	b.Cleanup(func() {
		if err := b.cluster.Close(); err != nil {
			log.Print(err)
		}
	})
	b.client, err = client.New(client.Config{Addresses: []string{b.cluster.Nodes[0].GRPC}})
	b.must(err)
}

func cpu(p *process.Process) time.Duration {
	used, _ := process.CPUTime(p.PID()) // closing the cluster reports a process that has exited
	return used
}

// peakMemory returns the peak resident memory of a process, which includes its binary.
func peakMemory(p *process.Process) string {
	kib, _ := process.Stat(p.PID(), "status", "VmHWM") // as in cpu
	return fmt.Sprint(int(kib)>>10, " MiB")
}
