package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/client"
	accountv1 "writ/proto/writ/account/v1"
)

// BenchmarkBackupCost compares what 64 clients get from three processes with and without
// full, encrypted backups, one after the other. A window with backups ends with a whole one.
// The nodes get slower as their files grow, so it is held against the windows on both sides.
func BenchmarkBackupCost(b *testing.B) {
	if !long() && !testing.Short() {
		b.Skip("SKIP: runs with CHAOS_LONG=1, or for a moment with -short")
	}
	window, lastBegin := pick(time.Second, 10*time.Second), pick(2*time.Second, time.Minute)
	check := func(err error) {
		b.Helper()
		if err != nil {
			b.Fatal(err)
		}
	}
	binary, err := buildNode()
	check(err)
	dir := b.TempDir()
	p, err := NewProcess(ProcessConfig{Binary: binary, Dir: dir})
	check(err)
	defer func() { check(p.Close()) }()
	for _, node := range p.Nodes() {
		check(p.Start(node))
	}
	check(AwaitReady(b.Context(), p, p.Nodes()...))
	backup := func(args ...string) string {
		res, err := CLI{binary}.Run(b.Context(), append([]string{"backup"}, args...)...)
		check(err)
		if res.Code != 0 {
			b.Fatalf("%v: %s", args, res.Stderr)
		}
		line, _, _ := strings.Cut(string(res.Stdout), "\n")
		return line
	}
	key, place, addrs := filepath.Join(dir, "key"), filepath.Join(dir, "backups"), endpoints(p, p.Nodes()...)
	backup("key", key)

	var answered, failed, retried atomic.Int64
	cl, err := client.New(client.Config{Addresses: addrs, Troubled: func(*client.Error) { retried.Add(1) }})
	check(err)
	defer func() { _ = cl.Close() }()
	load, stop := context.WithCancel(b.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	for range 64 {
		clients.Go(func() {
			for load.Err() == nil {
				key := client.NewKey()
				deposit := &accountv1.Deposit{AmountMinor: 1, Currency: currency, Reference: fmt.Sprintf("%256s", key)}
				if _, err := cl.Submit(load, "account", fmt.Sprint(rand.IntN(1000)), key, deposit, client.SubmitOptions{}); err == nil {
					answered.Add(1)
				} else if load.Err() == nil {
					failed.Add(1)
				}
			}
		})
	}
	measure := func(meanwhile func()) (rate, seconds float64) {
		before, began := answered.Load(), time.Now()
		for time.Since(began) < window {
			meanwhile()
		}
		seconds = time.Since(began).Seconds()
		return float64(answered.Load()-before) / seconds, seconds
	}
	nothing := func() { pause(load, window) }
	measure(nothing) // leaders move to their places
	retried.Store(0)
	var got, expected float64
	before, _ := measure(nothing)
	for began := time.Now(); time.Since(began) < lastBegin; {
		var last string
		with, seconds := measure(func() {
			last = backup("create", "--full", "--keep=1", "--addr", addrs[0], "--to", place, "--key-file", key)
		})
		after, _ := measure(nothing)
		b.Logf("commands a second: %.0f before, %.0f for %.0f s with backups, %.0f after; %s", before, with, seconds, after, last)
		got, expected, before = got+with*seconds, expected+(before+after)/2*seconds, after
	}
	b.ReportMetric(got/expected, "with/without")
	b.ReportMetric(float64(failed.Load()), "errors")
	b.ReportMetric(float64(retried.Load()), "retries")
	b.ReportMetric(0, "ns/op")
	stop()
	backup("verify", "--from", place, "--key-file", key, "--scratch", dir)
	if failed.Load() > 0 || long() && got < 0.9*expected {
		b.Errorf("with backups there is %.3f of the throughput, want 0.9; %d commands failed", got/expected, failed.Load())
	}
}
