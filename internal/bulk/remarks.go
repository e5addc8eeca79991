package bulk

import (
	"fmt"
	"io"
	"strings"

	"writ/internal/util/userjson"
)

// remarks collects messages about lines. A message that applies to many lines is printed once.
type remarks struct {
	texts []string // in the order in which they came up
	lines map[string]*remarkedLines
	// all counts them, and told the texts that were printed as they came.
	all, told int
}

type remarkedLines struct {
	first []position
	all   int
}

const (
	// remarksShown bounds what a person has to read, and remarkedShown the lines that
	// one remark names.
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

func (l *remarkedLines) add(at position) {
	l.all++
	if len(l.first) < remarkedShown {
		l.first = append(l.first, at)
	}
}

// String is "line 1", or "lines 1, 2, 3 and 7 more".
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
		fmt.Fprintf(out, "%s%s: %s\n", kind, r.lines[text], userjson.OneLine(text))
	}
	if more := r.all - shown; more > 0 {
		fmt.Fprintf(out, "%sand %d more\n", kind, more)
	}
}

// report prints what has come up since the last time, for who sends line by line.
func (r *remarks) tell(out io.Writer, kind string) {
	for _, text := range r.texts[r.told:] {
		fmt.Fprintf(out, "%s%s: %s\n", kind, r.lines[text], userjson.OneLine(text))
	}
	r.told = len(r.texts)
}
