package bulk

import (
	"fmt"
	"io"
	"strings"

	"writ/base/textutil"
)

// remarks collects messages, such as warnings, about the lines of an input file. A message that applies to
// many lines is printed once.
type remarks struct {
	texts []string // in order of first occurrence
	lines map[string]*remarkedLines
	// The field "all" counts the messages added, including repeats. The field "printed" counts the distinct
	// messages that printNew has printed.
	all, printed int
}

type remarkedLines struct {
	first []position
	all   int
}

const (
	// remarksShown limits the number of distinct messages that are shown. remarkedShown limits the number of
	// input lines that are listed with each message.
	remarksShown  = 20
	remarkedShown = 5
)

func (r *remarks) add(at position, text string) {
	r.all++
	lines := r.lines[text]
	if lines == nil {
		if len(r.texts) == remarksShown {
			return
		}
		lines = &remarkedLines{}
		if r.lines == nil {
			r.lines = map[string]*remarkedLines{}
		}
		r.texts, r.lines[text] = append(r.texts, text), lines
	}
	lines.add(at)
}

// addAll adds a new message about several lines, even if remarksShown has been reached.
func (r *remarks) addAll(lines remarkedLines, text string) {
	if r.lines == nil {
		r.lines = map[string]*remarkedLines{}
	}
	r.all += lines.all
	r.texts, r.lines[text] = append(r.texts, text), &lines
}

func (l *remarkedLines) add(at position) {
	l.all++
	if len(l.first) < remarkedShown {
		l.first = append(l.first, at)
	}
}

// String returns a text such as "line 1" or "lines 1, 2, 3 and 7 more".
func (l *remarkedLines) String() string {
	if l.all == 1 {
		return l.first[0].String()
	}
	slots := make([]string, 0, len(l.first))
	for _, at := range l.first {
		slots = append(slots, strings.TrimPrefix(at.String(), "line "))
	}
	if more := l.all - len(slots); more > 0 {
		return fmt.Sprintf("lines %s and %d more", strings.Join(slots, ", "), more)
	}
	last := len(slots) - 1
	return fmt.Sprintf("lines %s and %s", strings.Join(slots[:last], ", "), slots[last])
}

func (r *remarks) print(out io.Writer, kind string) {
	shown := 0
	for _, text := range r.texts {
		shown += r.lines[text].all
		fmt.Fprintf(out, "%s%s: %s\n", kind, r.lines[text], textutil.OneLine(text))
	}
	if more := r.all - shown; more > 0 {
		fmt.Fprintf(out, "%sand %d more\n", kind, more)
	}
}

// printNew prints the messages that were added since its last call. It is used when the input is a pipe, whose
// lines are checked and submitted as they arrive.
func (r *remarks) printNew(out io.Writer, kind string) {
	for _, text := range r.texts[r.printed:] {
		fmt.Fprintf(out, "%s%s: %s\n", kind, r.lines[text], textutil.OneLine(text))
	}
	r.printed = len(r.texts)
}
