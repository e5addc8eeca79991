package cli

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"writ/internal/services/backup"
)

// terminalEvery replaces meterEvery on a terminal, where each line overwrites the previous one.
const terminalEvery = time.Second

// estimate predicts the end of some work from its speed so far.
type estimate struct {
	began, advanced time.Time
	first, done     float64
}

// newEstimate starts with work that is already done, which says nothing about the speed.
func newEstimate(done float64) estimate { return estimate{began: time.Now(), first: done, done: done} }

func (e *estimate) set(done float64) {
	if done != e.done {
		e.done = done
		e.advanced = time.Now()
	}
}

// text says how much time is left. If that is unknown, or the work is overdue, it says how much has passed.
func (e *estimate) text(total float64) string {
	if e.done > e.first {
		left := e.advanced.Sub(e.began).Seconds()*(total-e.done)/(e.done-e.first) - time.Since(e.advanced).Seconds()
		if left > 0 && left < (1000*time.Hour).Seconds() {
			return "about " + roughly(time.Duration(left*float64(time.Second))) + " left"
		}
	}
	return roughly(time.Since(e.began)) + " so far"
}

func roughly(d time.Duration) string {
	if d < 10*time.Minute {
		return max(d.Round(time.Second), time.Second).String()
	}
	return strings.TrimSuffix(d.Round(time.Minute).String(), "0s")
}

// tracker shows the progress of a long subcommand at intervals, also while a single unit of its work takes long. Short
// runs show nothing. It is safe for concurrent use.
type tracker struct {
	out      io.Writer
	terminal bool

	mu       sync.Mutex
	timer    *time.Timer // nil while no step runs
	step     string
	total    int
	estimate estimate
	shown    int // the length of the line on the terminal
}

func newTracker(out io.Writer) *tracker { return &tracker{out: out, terminal: isTerminal(out)} }

// set reports how much of a step is done. A total of 0 is unknown.
func (t *tracker) set(step string, done float64, total int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if step != t.step {
		t.step = step
		t.estimate = newEstimate(done)
	}
	t.total = total
	t.estimate.set(done)
	if t.timer == nil {
		t.timer = time.AfterFunc(t.interval(), t.show)
	}
}

func (t *tracker) interval() time.Duration {
	if t.terminal {
		return terminalEvery
	}
	return meterEvery
}

func (t *tracker) show() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.timer == nil {
		return
	}
	t.timer.Reset(t.interval())
	line, done := t.step+": ", t.estimate.done
	if total := float64(t.total); total > 0 && done <= total {
		line += fmt.Sprintf("%d of %d, %d %%, ", int(done), t.total, int(100*done/total))
	} else if done > 0 {
		line += fmt.Sprintf("%d, ", int(done))
	}
	line += t.estimate.text(float64(t.total))
	if !t.terminal {
		fmt.Fprintln(t.out, line)
		return
	}
	fmt.Fprintf(unescaped(t.out), "%-*s\r", t.shown, line)
	t.shown = len(line)
}

// aside removes the line from a terminal and calls write, so that the two do not mix.
func (t *tracker) aside(write func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.shown > 0 {
		fmt.Fprintf(unescaped(t.out), "%*s\r", t.shown, "")
		t.shown = 0
	}
	write()
}

// remark prints a line without disturbing the progress.
func (t *tracker) remark(text string) {
	t.aside(func() { fmt.Fprintln(t.out, oneLine(text)) })
}

// end shows nothing more until the next step.
func (t *tracker) end() {
	t.aside(func() {
		if t.timer != nil {
			t.timer.Stop()
		}
		t.timer = nil
		t.step = ""
	})
}

// follow shows the progress of a backup, or of its unpacking.
func (t *tracker) follow(p backup.Progress) {
	if p.Step == "" {
		t.end()
		return
	}
	t.set(p.Step, p.Done, p.Total)
}

// showWait shows for how long a step has run whose size is unknown, until end is called.
func showWait(out io.Writer, step string) (end func()) {
	t := newTracker(out)
	t.set(step, 0, 0)
	return t.end
}
