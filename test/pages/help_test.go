package pages_test

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"writ/internal/tools/process/processtest"
)

var (
	helpCommand = regexp.MustCompile(`(?m)^  ([a-z][a-z-]*(?: [a-z-]+)?)  `)
	helpGroup   = regexp.MustCompile(`(?m)^[A-Z][a-z ]+: +([a-z][a-z, -]*)$`)
	helpFlag    = regexp.MustCompile(`(?m)^ +(?:-\w, )?(--[a-z-]+)`)
	flag        = regexp.MustCompile(`(?:^|\s)(--[a-z][a-z-]*)`)
)

// A subcommand or a flag that the text names is one of the program's: `writ verb` and
// `--flag`. Those in blocks are typed by TestPages.
func TestPagesNameCommandsThatExist(t *testing.T) {
	program := processtest.Binary(t)
	help := func(args ...string) string {
		out, err := exec.Command(program, append(args, "--help")...).Output()
		if err != nil {
			t.Fatalf("writ %s --help: %v", strings.Join(args, " "), err)
		}
		return string(out)
	}
	// The flags of each subcommand, of a group of them, and under "" all flags.
	flags := map[string]map[string]bool{"": {}}
	var commands []string
	for _, group := range helpGroup.FindAllStringSubmatch(help(), -1) {
		for name := range strings.SplitSeq(group[1], ", ") {
			commands = append(commands, name)
			for _, command := range helpCommand.FindAllStringSubmatch(help(name), -1) {
				if strings.HasPrefix(command[1], name+" ") {
					commands = append(commands, command[1])
				}
			}
		}
	}
	for _, command := range commands {
		words := strings.Fields(command)
		for _, m := range helpFlag.FindAllStringSubmatch(help(words...), -1) {
			for _, name := range []string{"", words[0], command} {
				if flags[name] == nil {
					flags[name] = map[string]bool{}
				}
				flags[name][m[1]] = true
			}
		}
	}
	named := 0
	walkPages(t, func(page, text string) {
		for _, code := range span.FindAllString(fenced.ReplaceAllString(text, ""), -1) {
			code = strings.Trim(code, "`")
			action := ""
			if words := strings.Fields(code); strings.HasPrefix(code, "writ ") && !strings.HasPrefix(words[1], "-") {
				action = strings.Join(words[1:min(3, len(words))], " ")
				if flags[action] == nil {
					action = words[1]
				}
			} else if !strings.HasPrefix(code, "writ ") && !strings.HasPrefix(code, "--") {
				continue
			}
			named++
			if flags[action] == nil {
				t.Errorf("%s names `%s`: the program has no subcommand %q", page, code, action)
				continue
			}
			for _, m := range flag.FindAllStringSubmatch(code, -1) {
				if !flags[action][m[1]] {
					t.Errorf("%s names `%s`: there is no flag %s in the help of %q", page, code, m[1], strings.TrimSpace("writ "+action))
				}
			}
		}
	})
	if named < 20 {
		t.Errorf("only %d names of commands and flags were found on the pages: the pattern fits no more", named)
	}
}
