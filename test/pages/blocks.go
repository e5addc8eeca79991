package pages

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// Block is a fenced block of commands: its info string begins with "sh".
type Block struct {
	// Line is where the first command stands on the page.
	Line int
	Text string
	// Machine is the one that the info string names, as in "sh host2"; empty: the page's first.
	Machine string
	// Interrupt: the text before it has the reader press Ctrl-C, as in "End the nodes with Ctrl-C".
	Interrupt bool
}

var (
	fence   = regexp.MustCompile("^( *)(```+|~~~+) *(.*?) *$")
	machine = regexp.MustCompile(`^host[1-9]$`)
	// A block in one of these languages shows something: nobody types it into a shell.
	shown     = regexp.MustCompile(`^(text|json|yaml|go|js|sql|mermaid)$`)
	interrupt = regexp.MustCompile(`\b(?:End|Press|Stop)\b[^.]*\bCtrl-C\b`)
	// A node that is started in the foreground: no "&" follows, but that of "2>&1".
	server = regexp.MustCompile(`^(?:\S*/)?(?:writ|go run \S+) +(?:serve|dev)\b(?:[^&]|>&)*$`)
)

// Blocks finds the blocks of commands on a page. A block that is neither typed nor
// shown is an error: else a slip in its info string would hide its commands from the test.
func Blocks(page string) (blocks []Block, err error) {
	var (
		open  []string // the fence that the present block began with
		block Block
		prose string // since the last block of commands
		errs  []error
	)
	for i, line := range strings.Split(page, "\n") {
		mark := fence.FindStringSubmatch(line)
		switch {
		case open == nil && mark != nil:
			open, block = mark, Block{Line: i + 2}
		case open == nil:
			prose += line + "\n"
		case mark != nil && mark[3] == "" && strings.HasPrefix(mark[2], open[2]):
			if typed, err := block.place(open[3]); err != nil {
				errs = append(errs, err)
			} else if typed {
				block.Interrupt = interrupt.MatchString(prose)
				blocks, prose = append(blocks, block), ""
			}
			open = nil
		default:
			// In a list the whole block is indented.
			indent := len(line) - len(strings.TrimLeft(line, " "))
			block.Text += line[min(indent, len(open[1])):] + "\n"
		}
	}
	if open != nil {
		errs = append(errs, fmt.Errorf("line %d: the block does not end", block.Line-1))
	}
	return blocks, errors.Join(errs...)
}

// place reads the info string, and reports whether the block is typed.
func (b *Block) place(info string) (typed bool, err error) {
	words := strings.Fields(info)
	switch {
	case shown.MatchString(info):
		return false, nil
	case len(words) == 1 && words[0] == "sh":
		return true, nil
	case len(words) == 2 && words[0] == "sh" && machine.MatchString(words[1]):
		b.Machine = words[1]
		return true, nil
	}
	return false, fmt.Errorf("line %d: the block's info string is %q: \"sh\" and \"sh host2\" are run; text, json, yaml, go, js, sql and mermaid are shown",
		b.Line-1, info)
}

// Serves reports whether the block's last command stays in the foreground.
func (b *Block) Serves() bool {
	lines := strings.Split(strings.TrimSpace(strings.ReplaceAll(b.Text, "\\\n", " ")), "\n")
	return server.MatchString(lines[len(lines)-1])
}
