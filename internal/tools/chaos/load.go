package chaos

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"writ/base/syncutil"
	"writ/base/textutil"
	"writ/internal/tools/bulk"
	"writ/internal/tools/process"
)

// Shell runs the user's commands.
const Shell = "/bin/sh"

func (r *run) builtIn() bool { return r.Load == "" && r.File == "" }

// load runs the load, during which the kills happen.
func (r *run) load(ctx context.Context) (err error) {
	switch {
	case r.Load != "":
		r.begin("running the load")
		err = r.shell(ctx, "load", r.Load)
	case r.File != "":
		r.begin("sending " + filepath.Base(r.File))
		err = r.sendFile(ctx, r.File)
	default:
		r.begin("sending transfers between accounts")
		path := filepath.Join(r.Dir, "transfers.jsonl")
		lines, _ := transfers(r.Kills)
		if err = os.WriteFile(path, lines, 0o644); err == nil {
			err = r.sendFile(ctx, path)
		}
	}
	r.report.Load = resultOf(ctx, err)
	return err
}

// shell runs the user's load or check.
func (r *run) shell(ctx context.Context, name, command string) error {
	log := filepath.Join(r.Dir, name+".log")
	p, err := process.Start(process.Command{Args: []string{Shell, "-c", command}, Env: r.cluster.env, Log: log})
	if err != nil {
		return fmt.Errorf("start the %s: %w", name, err)
	}
	defer context.AfterFunc(ctx, p.Kill)()
	r.mu.Lock()
	r.command = p
	r.mu.Unlock()
	if state := p.Wait(); !state.Success() {
		return withOutput(fmt.Errorf("the %s has failed (%v)", name, state), log)
	}
	return nil
}

// sendFile sends a file of commands. A rejection is an outcome like any other, so it is no failure, unless no
// command had an effect.
func (r *run) sendFile(ctx context.Context, path string) error {
	log, err := os.Create(filepath.Join(r.Dir, "load.log"))
	if err != nil {
		return err
	}
	defer closeFiles(log)
	sum, err := bulk.Run(ctx, r.cluster.client, bulk.Config{
		File: path, Results: filepath.Join(r.Dir, "results.jsonl"), Clients: 64, KeepGoing: true, IssuedAt: time.Now(), Timeout: readyWithin, Log: log,
		Pace: (&pacer{schedule: r.schedule}).wait,
	})
	switch decided := sum.Executed + sum.Replayed + sum.Rejected; {
	case err != nil && (decided == 0 || decided != sum.Checked):
		return withOutput(fmt.Errorf("the load has failed: %w", err), log.Name())
	case decided == 0:
		return errors.New("the file has no commands")
	case decided == sum.Rejected:
		return errors.New("the handlers rejected every command of the file, so nothing was tested: results.jsonl has the reasons")
	default:
		r.say("sent %s, of which the handlers rejected %d", textutil.Count(decided, "command"), sum.Rejected)
		return nil
	}
}

const (
	// fileTime is how long a file takes to send while kills remain, not counting the waits for recoveries.
	fileTime = 15 * time.Second
	// maxLineTime makes a short file take less than fileTime.
	maxLineTime = 250 * time.Millisecond
	// burstTime groups commands into bursts, so that a kill hits many of them, each at another step.
	burstTime = 250 * time.Millisecond
)

// pacer spreads the commands of a file over the kills, however long a recovery takes.
type pacer struct {
	schedule *schedule

	mu   sync.Mutex
	sent int
	owed time.Duration // the pause after the current burst
}

// wait blocks until the next of the file's commands may be sent.
func (p *pacer) wait(ctx context.Context, commands int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sent++
	planned := p.schedule.planned()
	if kills, _ := p.schedule.progress(); kills == planned {
		return
	}
	p.owed += min(fileTime/time.Duration(commands), maxLineTime)
	if p.owed >= burstTime {
		syncutil.Sleep(ctx, p.owed)
		p.owed = 0
	}
	for { // each recovery gets an equal share of the commands
		kills, recovering := p.schedule.progress()
		if !recovering || p.sent <= commands*kills/(planned+1) || !syncutil.Sleep(ctx, pollEvery) {
			return
		}
	}
}
