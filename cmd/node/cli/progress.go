package cli

import (
	"cmp"
	"io"
	"os"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"
)

// progress returns a progress bar that is visible only on a terminal.
func progress(w io.Writer, total int, what string) *progressbar.ProgressBar {
	return progressbar.NewOptions(total,
		progressbar.OptionSetWriter(unescaped(w)),
		progressbar.OptionSetDescription(what),
		progressbar.OptionShowCount(),
		progressbar.OptionShowIts(),
		progressbar.OptionThrottle(100*time.Millisecond),
		progressbar.OptionClearOnFinish(),
		progressbar.OptionSetVisibility(isTerminal(w)))
}

// meter shows the progress of many small units of work. It draws a bar on a terminal, and otherwise prints the
// occasional lines of a tracker.
type meter struct {
	bar         *progressbar.ProgressBar
	lines       *tracker
	what        string
	done, total int
}

// meterEvery is the interval between progress lines. Short runs print none.
const meterEvery = 10 * time.Second

// newMeter starts a meter. Pass a total below 1 if it is unknown.
func newMeter(out io.Writer, total int, what string) *meter {
	total = max(total, 0)
	return &meter{bar: progress(out, cmp.Or(total, -1), what), lines: newTracker(out), what: what, total: total}
}

func (m *meter) Add() { m.set(m.done + 1) }

func (m *meter) set(done int) {
	m.done = done
	if m.lines.terminal {
		_ = m.bar.Set(done)
	} else {
		m.lines.set(m.what, float64(done), m.total)
	}
}

// Aside clears the progress bar and then calls write, so that the output of write does not mix with the bar.
func (m *meter) Aside(write func()) {
	_ = m.bar.Clear()
	m.lines.aside(write)
}

func (m *meter) End() {
	_ = m.bar.Finish()
	m.lines.end()
}

func isTerminal(w io.Writer) bool {
	f, ok := unescaped(w).(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}
