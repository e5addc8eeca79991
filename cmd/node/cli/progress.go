package cli

import (
	"fmt"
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

// meter shows progress while a file of commands is processed. It draws a bar on a terminal, and otherwise
// prints occasional log lines.
type meter struct {
	out         io.Writer
	bar         *progressbar.ProgressBar // nil without a terminal
	what        string
	done, total int
	next        time.Time
	estimate    estimate
}

// meterEvery is the interval between progress lines. Short runs print none.
const meterEvery = 10 * time.Second

// newMeter starts a meter. Pass a total below 1 if it is unknown.
func newMeter(out io.Writer, total int, what string) *meter {
	if total < 1 {
		total = -1
	}
	m := &meter{out: out, what: what, total: total, next: time.Now().Add(meterEvery), estimate: newEstimate(0)}
	if isTerminal(out) {
		m.bar = progress(out, total, "commands "+what)
	}
	return m
}

func (m *meter) Add() {
	m.done++
	if m.bar != nil {
		_ = m.bar.Add(1)
		return
	}
	if m.done%64 != 0 && m.total < 0 { // read the clock only for every 64th line, to save CPU
		return
	}
	now := time.Now()
	if now.Before(m.next) {
		return
	}
	m.next = now.Add(meterEvery)
	if m.total < 0 {
		fmt.Fprintf(m.out, "%d commands %s\n", m.done, m.what)
		return
	}
	m.estimate.set(float64(m.done))
	fmt.Fprintf(m.out, "%d of %d commands %s, %s\n", m.done, m.total, m.what, m.estimate.text(float64(m.total)))
}

// Aside clears the progress bar and then calls write, so that the output of write does not mix with the bar.
func (m *meter) Aside(write func()) {
	if m.bar != nil {
		_ = m.bar.Clear()
	}
	write()
}

func (m *meter) End() {
	if m.bar != nil {
		_ = m.bar.Finish()
	}
}

func isTerminal(w io.Writer) bool {
	f, ok := unescaped(w).(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}
