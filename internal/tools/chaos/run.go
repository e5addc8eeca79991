package chaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"writ/actors/apps/manifest"
	"writ/base/syncutil"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/process"
)

// Config describes a run. Without Load and File, it runs and checks the built-in transfers.
type Config struct {
	// Node is the command line of a process that calls [Attach] if [IsNode] is true, and then runs a node.
	Node []string
	// Dir is an empty directory for the logs and the nodes' data.
	Dir     string
	Workers []Worker
	// Deploy deploys the apps before their workers start. Define sets the sinks and sources afterwards.
	Deploy, Define func(context.Context, *adminclient.Cluster) error
	// Load and Check are shell commands. File is a file of commands, in place of Load.
	Load, Check, File string
	// Kills is the number of kills at each target.
	Kills int
	// Strict turns warnings into failures.
	Strict  bool
	Timeout time.Duration
	// Progress receives a line for each step and each kill.
	Progress io.Writer
}

// Worker is an app, and the command line of its worker.
type Worker struct {
	App  *manifest.App
	Args []string
}

const (
	// downtime is how long a killed process stays down, so that the others notice, and take over its work.
	downtime = time.Second
	// maxSilence is the longest time without a line of progress.
	maxSilence = 10 * time.Second
)

// run is the state of one run.
type run struct {
	Config
	cluster  *cluster
	schedule *schedule
	repeats  repeats
	report   Report
	began    time.Time
	silence  *time.Ticker
	// killed passes each victim to the goroutine that restarts it. There is at most one at a time.
	killed chan victim

	mu      sync.Mutex
	step    string           // what the run is doing
	command *process.Process // the user's latest command, or nil
}

type victim struct {
	*member
	resumeLoad func()
}

// Run runs the test. When it returns, all processes that it has started have been killed.
func Run(ctx context.Context, config Config) *Report {
	r := &run{
		Config: config, schedule: newSchedule(config.Kills, config.Workers), report: Report{Load: NotRun, Check: NotRun, Dir: config.Dir},
		began: time.Now(), silence: time.NewTicker(maxSilence), killed: make(chan victim, 1),
	}
	defer r.silence.Stop()
	report := &r.report
	switch err := r.supervise(ctx); {
	case ctx.Err() != nil:
		report.record(fmt.Errorf("interrupted while %s", r.step))
	case errors.Is(err, errTimeout):
		report.record(fmt.Errorf("still %s after %v: if that is expected, raise --timeout", r.step, r.Timeout))
	default:
		report.record(err)
	}
	report.Boundaries = r.schedule.tallies()
	if report.Audit == nil {
		report.Warnings = r.repeats.fill(report)
	} else {
		report.judgeCoverage()
	}
	if r.Strict {
		report.Failures, report.Warnings = append(report.Failures, report.Warnings...), nil
	}
	report.OK, report.Seconds = len(report.Failures) == 0, time.Since(r.began).Seconds()
	return report
}

var errTimeout = errors.New("timeout")

// supervise runs the steps on a new cluster. It ends them early if a process exits or does not recover.
func (r *run) supervise(ctx context.Context) (err error) {
	ctx, fail := context.WithCancelCause(ctx)
	var background sync.WaitGroup
	defer background.Wait()
	defer fail(nil)
	defer time.AfterFunc(r.Timeout, func() { fail(errTimeout) }).Stop()
	if r.cluster, err = newCluster(r.Config, r.observe, fail); err != nil {
		return err
	}
	defer r.cluster.close()
	background.Go(func() { fail(r.restartVictims(ctx)) })
	background.Go(func() { r.breakSilence(ctx) })
	for _, step := range []func(context.Context) error{r.start, r.load, r.settle, r.audit, r.check, r.judgeLeftovers} {
		if err := step(ctx); ctx.Err() != nil {
			return context.Cause(ctx)
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (r *run) start(ctx context.Context) error {
	c := r.cluster
	r.begin("starting three nodes in " + r.Dir)
	for _, m := range c.nodes {
		if err := c.start(m); err != nil {
			return err
		}
	}
	if err := await(ctx, c.nodesReady); err != nil {
		return err
	}
	r.say("the console is at http://%s/console/", c.nodes[0].node.HTTP)
	if err := r.Deploy(ctx, c.client); err != nil {
		return err
	}
	for app, m := range c.workers {
		r.begin("starting the worker of " + app)
		if err := c.start(m); err != nil {
			return err
		}
	}
	if err := await(ctx, c.workersReady); err != nil {
		return err
	}
	if err := r.Define(ctx, c.client); err != nil {
		return err
	}
	r.schedule.setActive(true)
	return nil
}

// observe handles a node's message. If the schedule says so, it kills the node or the worker.
func (r *run) observe(from *member, m message) (killed bool) {
	r.repeats.add(m)
	if m.Counter != "" || !r.schedule.reach(m.Target) {
		return false
	}
	v := victim{from, func() {}}
	if m.Target.App != "" {
		v.member = r.cluster.workers[m.Target.App]
	}
	r.mu.Lock()
	load := r.command
	r.mu.Unlock()
	if load != nil { // most loads would otherwise end during the first recovery
		v.resumeLoad = load.Suspend()
	}
	r.cluster.kill(v.member)
	kills, _ := r.schedule.progress()
	r.say("kill %d of %d: %s, %s", kills, r.schedule.planned(), v.name, m.Target.where())
	r.killed <- v
	return true
}

// restartVictims restarts each killed process, and allows the next kill when the cluster has recovered.
func (r *run) restartVictims(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case v := <-r.killed:
			if !syncutil.Sleep(ctx, downtime) {
				return nil
			}
			if err := r.cluster.start(v.member); err != nil {
				return err
			}
			if err := await(ctx, r.cluster.nodesReady, r.cluster.workersReady); err != nil {
				return fmt.Errorf("the cluster has not recovered from the kill of %s: %w", v.name, err)
			}
			v.resumeLoad()
			r.schedule.recovered()
		}
	}
}

// begin announces a step.
func (r *run) begin(step string) {
	r.mu.Lock()
	r.step = step
	r.mu.Unlock()
	r.say("%s", step)
}

func (r *run) say(format string, args ...any) {
	r.silence.Reset(maxSilence)
	seconds := int(time.Since(r.began).Seconds())
	_, _ = fmt.Fprintf(r.Progress, "%d:%02d  %s\n", seconds/60, seconds%60, fmt.Sprintf(format, args...))
}

// breakSilence says what the run waits for, whenever it has printed nothing for a while.
func (r *run) breakSilence(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.silence.C:
		}
		r.mu.Lock()
		step := r.step
		r.mu.Unlock()
		if _, recovering := r.schedule.progress(); recovering {
			step = "waiting for the cluster to recover"
		}
		r.say("still %s", step)
	}
}
