package pages

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// Block is a fenced block of commands, which is one whose info string begins with "sh".
type Block struct {
	// Line is the line number of the first command.
	Line int
	Text string
	// Machine is the host in the info string, as in "sh host2". If it is empty, the page's first host runs the block.
	Machine string
	// Interrupt is set if the text before the block tells the reader to press Ctrl-C.
	Interrupt bool
}

var (
	fence   = regexp.MustCompile("^( *)(```+|~~~+) *(.*?) *$")
	machine = regexp.MustCompile(`^host[1-9]$`)
	// shown matches the languages of blocks that are only displayed, and never run.
	shown     = regexp.MustCompile(`^(text|json|yaml|go|js|ts|python|java|proto|sql|mermaid)$`)
	interrupt = regexp.MustCompile(`\b(?:End|Press|Stop)\b[^.]*\bCtrl-C\b`)
	// server matches a command that starts a node in the foreground. Its only "&" may be in a redirection.
	server = regexp.MustCompile(`^(?:\S*/)?(?:writ|go run \S+) +(?:serve|dev)\b(?:[^&]|>&)*$`)
)

// Blocks returns the blocks of commands on a page. It reports a block with an unknown info string
// as an error, because a typo there would otherwise hide the block's commands from the test.
func Blocks(page string) (blocks []Block, err error) {
	var (
		open  []string // the opening fence of the current block
		block Block
		prose string // the text since the last block of commands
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

// place sets the block's machine from its info string, and reports whether the block is to be run.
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
	return false, fmt.Errorf("line %d: the block's info string is %q: \"sh\" and \"sh host2\" are run; text, json, yaml, go, js, ts, python, java, proto, sql and mermaid are shown",
		b.Line-1, info)
}

// Serves reports whether the block's last command stays in the foreground.
func (b *Block) Serves() bool {
	lines := strings.Split(strings.TrimSpace(strings.ReplaceAll(b.Text, "\\\n", " ")), "\n")
	return server.MatchString(lines[len(lines)-1])
}
