package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"writ/base/syncutil"
	"writ/internal/tools/process"
)

// lifecycle takes three nodes with old data through everything that operators do to a cluster, under load.
func lifecycle(ctx context.Context, o options) ([]result, error) { return runLifecycle(ctx, o, false) }

// upgradedLifecycle does the same with data that the last release has written, and upgrades it first.
func upgradedLifecycle(ctx context.Context, o options) ([]result, error) {
	return runLifecycle(ctx, o, true)
}

// fillMemoryFactor multiplies the nodes' memory while they are filled. The last release would otherwise need hours.
const fillMemoryFactor = 6

// life is a cluster of test/bench/agednode, with its load.
type life struct {
	nodes  []*node
	binary string // of this version
	load   *salesLoad
	// backedUp is what had been acknowledged when the backup began.
	backedUp []int64
	results  []result
	peak     float64 // the most anonymous memory of any node, in bytes
}

type lifeStep struct {
	name string
	run  func(context.Context) error
}

func runLifecycle(ctx context.Context, o options, upgrade bool) (_ []result, err error) {
	l := &life{}
	if l.binary, err = filepath.Abs(o.agedNode); err != nil {
		return nil, err
	}
	var steps []lifeStep
	o.writ = l.binary
	if upgrade {
		o.writ += "-release"
		steps = []lifeStep{{"rolling upgrade", l.restartAll}, {"new format", l.raiseFormat}}
	}
	steps = append(steps, []lifeStep{
		{"rolling restart", l.restartAll},
		{"kill in mid-relay", l.killInMidRelay},
		{"lost volume", l.loseVolume},
		{"split", l.split},
		{"backup", l.backUp},
		{"audit", l.auditUnderLoad},
		{"restore", l.restore},
	}...)
	roomy := o
	roomy.memoryMB *= fillMemoryFactor
	return withManyNodes(ctx, roomy, clusterNodes, func(nodes []*node) (_ []result, err error) {
		l.nodes = nodes
		if err := startCluster(ctx, nodes, defaultShards); err != nil {
			return nil, err
		}
		if l.load, err = newSalesLoad(nodes, o.stored); err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, l.load.close()) }()
		if err := l.watch(ctx, l.load.fill); err != nil {
			return nil, fmt.Errorf("fill: %w", err)
		}
		if err := l.limitMemory(ctx, o.memoryMB); err != nil {
			return nil, err
		}
		l.load.start(ctx, o.offered)
		for _, step := range steps {
			if err := l.take(ctx, step, o.brief/6); err != nil {
				return l.results, fmt.Errorf("%s: %w", step.name, err)
			}
		}
		if err := l.watch(ctx, l.finish); err != nil {
			return l.results, err
		}
		return append(l.results,
			result{name: "commands acknowledged under load", value: l.load.total()},
			result{name: "peak anonymous memory, MB", value: l.peak / 1e6}), nil
	})
}

// limitMemory restarts the filled nodes with the memory that the row tests.
func (l *life) limitMemory(ctx context.Context, memoryMB int) error {
	if err := l.stop(ctx, syscall.SIGTERM, l.nodes...); err != nil {
		return err
	}
	l.peak = 0
	for _, n := range l.nodes {
		n.memoryMB = memoryMB
	}
	return l.start(ctx, l.nodes...)
}

// take runs a step after some time of plain load, and records how long it took.
func (l *life) take(ctx context.Context, step lifeStep, after time.Duration) error {
	if err := l.watch(ctx, func(ctx context.Context) error { syncutil.Sleep(ctx, after); return ctx.Err() }); err != nil {
		return err
	}
	began := time.Now()
	if err := step.run(ctx); err != nil {
		return err
	}
	l.results = append(l.results, result{name: step.name + ", s", value: time.Since(began).Seconds()})
	log.Printf("%s took %.0f s", step.name, time.Since(began).Seconds())
	return nil
}

// watch runs work that stops no node, and meanwhile samples the nodes' memory. It fails if a node exits, as one does
// that exceeds the memory of its container.
func (l *life) watch(ctx context.Context, work func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Hour)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- work(ctx) }()
	for {
		if err := l.sample(); err != nil {
			cancel()
			return errors.Join(err, <-done)
		}
		select {
		case err := <-done:
			return err
		case <-time.After(100 * time.Millisecond):
		}
	}
}

func (l *life) sample() error {
	for _, n := range l.nodes {
		if err := n.alive(); err != nil {
			return fmt.Errorf("%s: %w", n.id, err)
		}
		kB, _ := process.Stat(n.pid, "status", "RssAnon") // the next sample reports a node that has exited
		l.peak = max(l.peak, kB*1024)
	}
	return nil
}

// operate runs a subcommand against the cluster.
func (l *life) operate(ctx context.Context, args ...string) error {
	return l.watch(ctx, func(ctx context.Context) error {
		_, err := l.nodes[0].command(ctx, append(args, "--addr", addresses(l.nodes, grpcPort))...)
		return err
	})
}

// stop stops nodes, none of which may have exited by itself. It drops their files from the page cache, where they
// would not count toward the memory of the next container.
func (l *life) stop(ctx context.Context, signal syscall.Signal, nodes ...*node) error {
	err := l.sample()
	for _, n := range nodes {
		n.stop(ctx, signal)
		_, uncacheErr := uncacheDir(n.dataDir())
		err = errors.Join(err, uncacheErr)
	}
	return err
}

// start starts nodes, and waits until they have all shards.
func (l *life) start(ctx context.Context, nodes ...*node) error {
	var starting errgroup.Group
	for _, n := range nodes {
		starting.Go(func() error {
			if _, err := n.start(ctx); err != nil {
				return fmt.Errorf("%s: %w", n.id, err)
			}
			return n.awaitReplicas(ctx)
		})
	}
	return starting.Wait()
}

// restartAll restarts one node after the other, with this version.
func (l *life) restartAll(ctx context.Context) error {
	for _, n := range l.nodes {
		if err := l.operate(ctx, "cluster", "can-stop", n.id, "--wait", "10m"); err != nil {
			return err
		}
		n.writ = l.binary
		if err := errors.Join(l.stop(ctx, syscall.SIGTERM, n), l.start(ctx, n)); err != nil {
			return err
		}
	}
	return nil
}

// raiseFormat raises the active format.
func (l *life) raiseFormat(ctx context.Context) error {
	first := l.nodes[0]
	return l.watch(ctx, func(ctx context.Context) error {
		// A node can be ready before it has registered the formats that it reads.
		return first.await(ctx, time.Second, func() bool {
			_, err := first.command(ctx, "cluster", "upgrade", "--addr", addresses(l.nodes, grpcPort))
			return err == nil
		})
	})
}

// killInMidRelay kills a node while it has events that are committed, but not acknowledged.
func (l *life) killInMidRelay(ctx context.Context) error {
	n := l.nodes[1]
	if err := n.await(ctx, 10*time.Millisecond, func() bool {
		m, err := n.metrics(ctx)
		return err == nil && m["writ_outbox_rows"] > 0
	}); err != nil {
		return err
	}
	return errors.Join(l.stop(ctx, syscall.SIGKILL, n), l.start(ctx, n))
}

func (l *life) loseVolume(ctx context.Context) error {
	n := l.nodes[2]
	return errors.Join(l.stop(ctx, syscall.SIGKILL, n), os.RemoveAll(n.dataDir()), l.start(ctx, n))
}

// split splits every shard.
func (l *life) split(ctx context.Context) error {
	m, err := l.nodes[0].metrics(ctx)
	if err != nil {
		return err
	}
	return l.operate(ctx, "cluster", "split", "--to", strconv.Itoa(2*int(m["writ_shards"])), "--wait", "2h")
}

func (l *life) backups() string { return filepath.Join(l.nodes[0].root, "backups") }

func (l *life) backUp(ctx context.Context) error {
	l.backedUp = l.load.acknowledged()
	return l.operate(ctx, "backup", "create", "--unencrypted", "--to", l.backups())
}

// auditUnderLoad checks the cluster before the restore replaces it.
func (l *life) auditUnderLoad(ctx context.Context) error {
	acknowledged := l.load.acknowledged()
	if err := l.watch(ctx, func(ctx context.Context) error { return l.load.resend(ctx, acknowledged, acknowledged) }); err != nil {
		return err
	}
	return l.operate(ctx, "audit", "--wait", "20s")
}

// restore loses all nodes, and restores the backup. The clients keep trying meanwhile.
func (l *life) restore(ctx context.Context) error {
	err := l.stop(ctx, syscall.SIGKILL, l.nodes...)
	for _, n := range l.nodes {
		err = errors.Join(err, os.RemoveAll(n.dataDir()))
	}
	if err != nil {
		return err
	}
	first := l.nodes[0]
	if _, err := first.command(ctx, "backup", "restore", "--from", l.backups(), "--id", first.id, "--dir", first.dataDir()); err != nil {
		return err
	}
	if err := l.start(ctx, l.nodes...); err != nil {
		return err
	}
	return l.operate(ctx, "cluster", "resume", "--wait", "10m")
}

// finish ends the load. The restored cluster must have every command that was acknowledged before the backup. The later
// ones are sent again, after which every command must have had exactly one effect.
func (l *life) finish(ctx context.Context) error {
	if err := l.load.stop(); err != nil {
		return err
	}
	if err := l.load.resend(ctx, l.load.acknowledged(), l.backedUp); err != nil {
		return err
	}
	if err := l.nodes[0].audit(ctx); err != nil {
		return err
	}
	return l.load.check(ctx)
}
