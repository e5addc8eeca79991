package aged

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"writ/base/problem"
	"writ/internal/tools/process"
)

// operation is something that an operator waits for.
type operation struct {
	// prepare, if set, makes the situation in which the operation is needed. It returns a check of the result, or nil.
	prepare func(ctx context.Context, c *cluster) (check func(context.Context) error, _ error)
	// run is what is timed.
	run func(ctx context.Context, c *cluster) error
	// offline says that run begins without servers, and starts them. A load then follows it.
	offline bool
	// The time has one of these two targets: seconds, or passes over the data at the volume's bandwidth.
	seconds, passes float64
}

func operations() []benchCase {
	return []benchCase{
		{name: caseStart, about: "a start after a clean stop, until ready", operation: &operation{run: start, offline: true, seconds: 3}},
		{
			name: "kill", about: "a start after all servers were killed under the load new",
			operation: &operation{prepare: killUnderLoad, run: start, offline: true, seconds: 15},
		},
		{name: "audit", about: "writ audit", needsWrit: true, operation: &operation{run: audit, passes: 2}},
		{name: "backup", about: "a full backup", needsWrit: true, operation: &operation{run: backup, passes: 2}},
		{name: "export", about: "an export of the stored orders", needsWrit: true, operation: &operation{run: export, passes: 5}},
		{
			name: "restore", about: "a restore onto empty volumes, until every node has every shard", needsWrit: true, needsBackup: true,
			operation: &operation{prepare: wipeAll, run: restore, offline: true, passes: 3},
		},
		{
			name: "replace", about: "the replacement of one of three nodes, until it has every shard", needsWrit: true, needsThree: true,
			operation: &operation{run: replace, passes: 3},
		},
		{
			name: "listed", about: "until a stuck saga and a parked timer are listed as problems (shape sagas)", needsShape: sagas,
			operation: &operation{run: listStuckWork, seconds: 10},
		},
		{name: "check", about: "writ check --skip-count (shape sagas)", needsShape: sagas, operation: &operation{run: checkKinds, seconds: 1}},
		{name: "split", about: "a split of every shard", needsWrit: true, operation: &operation{run: split, passes: 3}},
	}
}

// measure times the operation, and counts the volumes' work during it. The duration is that of a load that follows.
func (op *operation) measure(ctx context.Context, c *cluster, withLoad bool, duration time.Duration) (f figures, err error) {
	var check func(context.Context) error
	if op.prepare != nil {
		if check, err = op.prepare(ctx, c); err != nil {
			return nil, err
		}
	}
	if !op.offline {
		if err := c.serve(ctx); err != nil {
			return nil, err
		}
	}
	timed := figures{dataSize: c.dataBytes() / 1e6}
	run := func() error { return op.time(ctx, c, timed) }
	switch {
	case !withLoad:
		err = run()
	case !op.offline:
		err = c.besideLightLoad(ctx, c.warmup, timed, run)
	default:
		if err = run(); err == nil {
			err = c.besideLightLoad(ctx, 0, timed, func() error { return sleep(ctx, duration) })
		}
	}
	if err == nil && check != nil {
		err = check(ctx)
	}
	if err := errors.Join(err, c.exited()); err != nil {
		return nil, err
	}
	return timed, nil
}

func (op *operation) time(ctx context.Context, c *cluster, f figures) error {
	ctx, cancel := context.WithTimeout(ctx, c.patience)
	defer cancel()
	before, beforeErr := c.work()
	began := time.Now()
	err := op.run(ctx, c)
	f[seconds] = time.Since(began).Seconds()
	after, afterErr := c.work()
	f.addWork(after.Plus(-1, before), 1)
	if err != nil {
		err = errors.Join(ctx.Err(), err)
	}
	return errors.Join(err, beforeErr, afterErr)
}

// besideLightLoad adds the latency of the light load during some work to f.
func (c *cluster) besideLightLoad(ctx context.Context, warmup time.Duration, f figures, work func() error) error {
	t, err := c.traffic(ctx)
	if err != nil {
		return err
	}
	defer t.close()
	d := drive(ctx, c.clients, c.light, t.createAny)
	err = sleep(ctx, warmup)
	refusalsBefore := t.refusals()
	d.measure()
	if err == nil {
		err = work()
	}
	load, loadErr := d.stop()
	for _, name := range []figure{p50, p99, failed} {
		if value, ok := load[name]; ok {
			f[name] = value
		}
	}
	f[refused] = float64(t.refusals() - refusalsBefore)
	return errors.Join(err, loadErr)
}

func start(ctx context.Context, c *cluster) error { return c.system.start(ctx) }

// killUnderLoad kills the servers after the warm-up. Its check reads the orders that were acknowledged last.
func killUnderLoad(ctx context.Context, c *cluster) (func(context.Context) error, error) {
	if err := c.serve(ctx); err != nil {
		return nil, err
	}
	t, err := c.traffic(ctx)
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	var acknowledged []int
	loading, abort := context.WithCancel(ctx)
	d := drive(loading, c.clients, 0, func(ctx context.Context) error {
		number := rand.Int()
		if err := t.createNumber(ctx, number); err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		acknowledged = append(acknowledged, number)
		return nil
	})
	d.measure()
	err = errors.Join(sleep(ctx, c.warmup), c.exited())
	for _, h := range c.hosts {
		h.server.Kill()
	}
	abort()
	_, loadErr := d.stop()
	t.close()
	for _, h := range c.hosts {
		err = errors.Join(err, h.volume.Uncache())
	}
	return func(ctx context.Context) error {
		t, err := c.traffic(ctx)
		if err != nil {
			return err
		}
		defer t.close()
		last := acknowledged[max(0, len(acknowledged)-2000):]
		return repeat(ctx, "reads", len(last), c.clients, func(ctx context.Context, i int) error { return t.readNumber(ctx, last[i-1]) })
	}, errors.Join(err, loadErr)
}

func audit(ctx context.Context, c *cluster) error { return c.writ().command(ctx, "audit") }

func checkKinds(ctx context.Context, c *cluster) error {
	return c.writ().command(ctx, "check", "--skip-count")
}

func listStuckWork(ctx context.Context, c *cluster) error {
	w := c.writ()
	s, err := w.open()
	if err != nil {
		return err
	}
	defer s.close()
	if err := s.act(ctx, "fail"); err != nil {
		return err
	}
	return w.await(ctx, func(ctx context.Context) error {
		listed, err := w.problems(ctx)
		if err == nil && (!slices.Contains(listed, problem.SagasStuck) || !slices.Contains(listed, problem.TimersParked)) {
			return fmt.Errorf("the problems are %q", listed)
		}
		return err
	})
}

// backup writes to the local disk, which stands for a bucket.
func backup(ctx context.Context, c *cluster) error {
	return c.writ().command(ctx, "backup", "create", "--unencrypted", "--to", filepath.Join(c.scratch, "backup"))
}

func export(ctx context.Context, c *cluster) error {
	line := c.writ().commandLine("export", "--kind", c.writ().kind, "--states")
	var orders lineCounter
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, line.Args[0], line.Args[1:]...)
	cmd.Env = append(os.Environ(), line.Env...)
	cmd.Stdout = &orders
	cmd.Stderr = &stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("after %d orders: %w: %s", orders, err, &stderr)
	}
	if int(orders) < c.setup.orders {
		return fmt.Errorf("the export has %d of %d orders", orders, c.setup.orders)
	}
	return nil
}

type lineCounter int

func (c *lineCounter) Write(text []byte) (int, error) {
	*c += lineCounter(bytes.Count(text, []byte("\n")))
	return len(text), nil
}

// wipeAll deletes all data. Its check reads some of the stored orders.
func wipeAll(_ context.Context, c *cluster) (_ func(context.Context) error, err error) {
	for _, h := range c.hosts {
		err = errors.Join(err, h.wipe())
	}
	return func(ctx context.Context) error {
		t, err := c.traffic(ctx)
		if err != nil {
			return err
		}
		defer t.close()
		return repeat(ctx, "reads", 1000, c.clients, func(ctx context.Context, _ int) error { return t.readAny(ctx) })
	}, err
}

func restore(ctx context.Context, c *cluster) error {
	w := c.writ()
	first := w.nodes[0]
	args := []string{w.program, "backup", "restore", "--from", c.backupOf(c.setup), "--id", first.ID, "--dir", first.Dir}
	if _, err := process.Run(ctx, process.Command{Args: c.hosts[0].memory.wrap(args)}); err != nil {
		return err
	}
	if err := w.start(ctx); err != nil {
		return err
	}
	return w.await(ctx, w.replicated)
}

func replace(ctx context.Context, c *cluster) error {
	const lost = 2
	w := c.writ()
	if err := c.hosts[lost].wipe(); err != nil {
		return err
	}
	if err := w.startNode(lost); err != nil {
		return err
	}
	return w.await(ctx, w.replicated)
}

func split(ctx context.Context, c *cluster) error {
	now, err := c.system.inspect(ctx)
	if err != nil {
		return err
	}
	return c.writ().command(ctx, "cluster", "split", "--to", strconv.Itoa(2*now.shards), "--wait", c.patience.String())
}
