package chaos

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"writ/actors/client"
	accountv1 "writ/proto/writ/account/v1"
)

// fill takes space on a disk until only so much is left.
func fill(t *testing.T, dir string, left uint64) { t.Helper(); must(t, fillDisk(dir, left)) }

// A leader's disk, a real one, fills up: at the watermark leaderships go, the
// ballast is given up and nobody notices; when there is free space again the node goes
// on by itself. Filled to the last byte, the ballast's space too, its replicas fail by
// name, the process lives, the others serve, and after a restart with some free space it is whole
// again.
func TestProcessFullDisk(t *testing.T) {
	beside(t)
	r := prepare(t, ProcessConfig{Args: []string{"--free-min-mb", lowDiskMB}, Credentials: newCredentials(t)})
	const node = "n2"
	if err := r.process.MakeSmall(node, smallDiskSize); err != nil {
		t.Skipf("SKIP: %v", err)
	}
	dir := r.process.Dir(node)
	ctx := within(t, 6*time.Minute)
	nodes := r.cluster.Nodes()
	r.up(nodes...)
	r.awaitLeads(ctx, node, true)
	ballast := filepath.Join(dir, "ballast")
	must(t, eventually(ctx, "the ballast", func(context.Context) error { _, err := os.Stat(ballast); return err }))
	_, finish := r.load(lightLoad(t))

	begin := time.Now()
	fill(t, dir, lowDisk)
	r.awaitLeads(within(t, 45*time.Second), node, false)
	t.Logf("at the watermark: %s leads nothing after %v", node, time.Since(begin).Round(time.Millisecond))
	// Elections may have taken its leaderships before it has looked at its disk.
	must(t, eventually(within(t, 45*time.Second), "the watermark", func(ctx context.Context) error {
		if ready, text := Ready(ctx, r.cluster, node); ready || !strings.Contains(text, "free some space") {
			return errors.New(text)
		}
		if _, err := os.Stat(ballast); !errors.Is(err, os.ErrNotExist) {
			return errors.Join(errors.New("the ballast is still there"), err)
		}
		return nil
	}))
	r.deposits(ctx, "low-", 16)
	must(t, emptyDisk(dir))
	must(t, AwaitReady(within(t, time.Minute), r.cluster, nodes...))
	r.awaitLeads(within(t, time.Minute), node, true)

	// All at once, faster than anybody looks; then the ballast's space as well.
	begin = time.Now()
	fill(t, dir, 0)
	_, err := r.links.Leaders(within(t, 45*time.Second), others(r.cluster, node))
	must(t, err)
	t.Logf("filled to the last byte: every shard is led elsewhere after %v", time.Since(begin).Round(time.Millisecond))
	fill(t, dir, 0)
	r.deposits(ctx, "full-", 64)
	r.awaitUnready(node, "no space left on device")
	r.wantAlive(ctx, node)
	must(t, emptyDisk(dir))
	_, _, err = r.cluster.Stop(within(t, 15*time.Second), node) // its status may tell of the failed replicas
	must(t, err)
	r.up(node)
	must(t, AwaitReady(within(t, time.Minute), r.cluster, nodes...))
	finish()
}

// A log that has met a full disk needs a new process. Liveness asks for one, but not before
// it could start.
func TestProcessFailedLogAsksForARestart(t *testing.T) {
	beside(t)
	const node = "n2"
	r := prepare(t, ProcessConfig{Args: []string{"--free-min-mb", lowDiskMB, "--shards", "1"}})
	ctx, dir := within(t, 3*time.Minute), filepath.Join(r.process.Dir(node), "log")
	must(t, os.MkdirAll(dir, 0o750))
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=256m"); err != nil {
		t.Skipf("SKIP: no disk for the log can be mounted: %v", err)
	}
	defer func() { must(t, syscall.Unmount(dir, syscall.MNT_DETACH)) }()
	r.up(r.cluster.Nodes()...)
	large := &accountv1.Deposit{AmountMinor: 1, Currency: currency, Reference: strings.Repeat("x", 4096)}
	must(t, eventually(ctx, "the log's failure", func(ctx context.Context) error {
		fill(t, dir, 0)
		for range 50 {
			_, _ = r.client.Submit(ctx, "account", "a", client.NewKey(), large, client.SubmitOptions{})
		}
		if _, text := Ready(ctx, r.cluster, node); !strings.Contains(text, "shared log") {
			return errors.New(text)
		}
		return nil
	}))
	r.wantAlive(ctx, node)
	must(t, emptyDisk(dir))
	must(t, eventually(ctx, "the end of liveness", func(ctx context.Context) error {
		if ok, text := get(ctx, r.cluster.Addrs(node).HTTP, "/healthz"); ok || !strings.Contains(text, `"alive":false`) {
			return errors.New(text)
		}
		return nil
	}))
	r.kill(node)
	r.up(node)
	r.wantAlive(ctx, node)
	r.audit()
}

// leads counts the shards that a node leads.
func (r *rig) leads(ctx context.Context, node string) (int, error) {
	leaders, err := r.links.Leaders(ctx, r.cluster.Nodes())
	n := 0
	for _, leader := range leaders {
		if leader == node {
			n++
		}
	}
	return n, err
}

// awaitLeads waits until a node leads something, or nothing.
func (r *rig) awaitLeads(ctx context.Context, node string, something bool) {
	r.t.Helper()
	must(r.t, eventually(ctx, fmt.Sprintf("%s leads something: %v", node, something), func(ctx context.Context) error {
		one, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		n, err := r.leads(one, node)
		if err == nil && (n > 0) != something {
			err = fmt.Errorf("it leads %d", n)
		}
		return err
	}))
}
