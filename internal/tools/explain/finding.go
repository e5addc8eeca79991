package explain

import (
	"fmt"
	"io"
	"strings"
	"time"

	"writ/base/textutil"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// Explanation is all that [Gather] has found.
type Explanation struct {
	Trace *Hop
	// Empty is set if nothing is stored about the entity, or about the key in question.
	Empty bool
	// Failures is set by [Explanation.AddFailures].
	Failures []*nodev1.CodeFailure
	findings []*finding
	suspects []*recordv1.Ref
}

// finding is a statement with its details, or else the place of some sagas' timelines. Without a text, it only groups
// its details.
type finding struct {
	text    string
	details []*finding
	sagas   []*Saga
}

func newFinding(format string, args ...any) *finding {
	return &finding{text: fmt.Sprintf(format, args...)}
}

// add appends a detail, and returns it.
func (f *finding) add(format string, args ...any) *finding {
	detail := newFinding(format, args...)
	f.details = append(f.details, detail)
	return detail
}

// Print writes the findings as text, with the timelines of sagas and the failures.
func (e *Explanation) Print(out io.Writer) {
	p := printer{out, true}
	p.findings(0, e.findings)
	for _, f := range e.Failures {
		p.failure(f)
	}
}

// Summary returns the findings as text. It leaves out the failures, and the timelines of sagas, which are in [Hop.Sagas].
func (e *Explanation) Summary() string {
	var text strings.Builder
	printer{&text, false}.findings(0, e.findings)
	return text.String()
}

// printer writes indented lines.
type printer struct {
	out       io.Writer
	timelines bool
}

func (p printer) line(depth int, format string, args ...any) {
	_, _ = fmt.Fprintln(p.out, strings.Repeat("  ", depth)+textutil.OneLine(fmt.Sprintf(format, args...)))
}

func (p printer) findings(depth int, list []*finding) {
	for _, f := range list {
		if f.text != "" {
			p.line(depth, "%s", f.text)
		}
		if p.timelines {
			p.sagas(f.sagas)
		}
		p.findings(depth+1, f.details)
	}
}

// ago formats a time, and how long ago it was.
func ago(unixNano int64) string {
	at := time.Unix(0, unixNano)
	return fmt.Sprintf("%s (%v ago)", formatTime(at), time.Since(at).Round(time.Millisecond))
}

func formatTime(at time.Time) string { return at.UTC().Format("2006-01-02T15:04:05.000Z") }

func events(n uint64) string { return textutil.Count(n, "event") }
