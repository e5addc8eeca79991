package cli

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"

	"writ/test/pages"
)

const (
	referenceDir = "../../../docs/reference/"
	flagsHeader  = "| Flag | Default | Variable | Meaning |\n|---|---|---|---|\n"
	// minShared is the number of subcommands from which on a flag is described only once.
	minShared = 10
)

// TestReference generates the manual's pages of subcommands and environment variables.
func TestReference(t *testing.T) {
	t.Parallel()
	parser, err := kong.New(&commands{}, listsAsWritten, kong.NamedMapper("word", kong.MapperFunc(wordAsWritten)))
	noError(t, err)
	leaves := parser.Model.Leaves(true)
	pages.Generated(t, referenceDir+"cli.md", subcommandsPage(t, leaves))
	pages.Generated(t, referenceDir+"environment.md", environmentPage(leaves))
}

func subcommandsPage(t *testing.T, leaves []*kong.Node) string {
	t.Helper()
	uses := map[string]int{}
	for _, leaf := range leaves {
		for _, flag := range flagsOf(leaf) {
			if flag.Help == "" {
				t.Errorf("writ %s --%s has no help text", leaf.Path(), flag.Name)
			}
			uses[flagRow(flag)]++
		}
	}
	var page strings.Builder
	page.WriteString("## All subcommands\n\n| Subcommand | Purpose |\n|---|---|\n")
	for _, leaf := range leaves {
		page.WriteString(pages.Row(subcommandLink(leaf), pages.Prose(leaf.Help)))
	}
	page.WriteString("\n## Common flags\n\nEach subcommand below says which of these flags it takes.\n\n" + flagsHeader)
	for _, row := range slices.Sorted(maps.Keys(uses)) {
		if uses[row] >= minShared {
			page.WriteString(row)
		}
	}
	group := ""
	for _, leaf := range leaves {
		if title := leaf.ClosestGroup().Title; title != group {
			group = title
			fmt.Fprintf(&page, "\n## %s\n", title)
		}
		page.WriteString(subcommandSection(leaf, uses))
	}
	return page.String()
}

// subcommandSection describes one subcommand. uses counts the subcommands that have each row of flags.
func subcommandSection(leaf *kong.Node, uses map[string]int) string {
	var s strings.Builder
	fmt.Fprintf(&s, "\n### writ %s\n\n%s", leaf.Path(), pages.Prose(leaf.Help))
	if leaf.Parent.DefaultCmd == leaf {
		fmt.Fprintf(&s, " `writ %s` alone does the same.", leaf.Parent.Path())
	}
	s.WriteString("\n")
	if len(leaf.Positional) > 0 {
		s.WriteString("\n| Argument | Meaning |\n|---|---|\n")
	}
	for _, argument := range leaf.Positional {
		s.WriteString(pages.Row(pages.Code(argument.ShortSummary()), pages.Prose(argument.Help)))
	}
	var own, shared []string
	for _, flag := range flagsOf(leaf) {
		if row := flagRow(flag); uses[row] >= minShared {
			shared = append(shared, "--"+flag.Name)
		} else {
			own = append(own, row)
		}
	}
	if len(own) > 0 {
		s.WriteString("\n" + flagsHeader + strings.Join(own, ""))
	}
	if len(shared) > 0 {
		fmt.Fprintf(&s, "\n[Common flags](#common-flags): %s.\n", pages.Code(shared...))
	}
	return s.String()
}

// flagsOf returns the flags of a subcommand and of its parents, without --help, --version and
// hidden ones.
func flagsOf(leaf *kong.Node) []*kong.Flag {
	var flags []*kong.Flag
	for node := leaf; node.Parent != nil; node = node.Parent {
		flags = append(flags, node.Flags...)
	}
	return slices.DeleteFunc(flags, func(flag *kong.Flag) bool { return flag.Hidden })
}

func flagRow(flag *kong.Flag) string {
	name, short := "--"+flag.Name, ""
	if !flag.IsBool() {
		name += " " + placeholder(flag)
	}
	if flag.Short != 0 {
		short = "-" + string(flag.Short)
	}
	value := pages.Code(flag.Default)
	if flag.Required {
		value = "required"
	}
	return pages.Row(pages.Code(name, short), value, pages.Code(flag.Envs...), pages.Prose(flag.Help))
}

func placeholder(flag *kong.Flag) string {
	switch value := flag.Target; {
	case flag.PlaceHolder != "":
		return flag.PlaceHolder
	case value.Type() == reflect.TypeFor[time.Duration]():
		return "DURATION"
	case value.CanInt() || value.CanUint() || value.CanFloat():
		return "N"
	}
	return strings.ToUpper(flag.Name)
}

func subcommandLink(leaf *kong.Node) string {
	return fmt.Sprintf("[`writ %s`](cli.md#writ-%s)", leaf.Path(), strings.ReplaceAll(leaf.Path(), " ", "-"))
}

func environmentPage(leaves []*kong.Node) string {
	type meaning struct{ variable, flag, help string }
	readers := map[meaning][]string{}
	for _, leaf := range leaves {
		for _, flag := range flagsOf(leaf) {
			for _, variable := range flag.Envs {
				m := meaning{variable, flag.Name, flag.Help}
				readers[m] = append(readers[m], subcommandLink(leaf))
			}
		}
	}
	var rows []string
	for m, links := range readers {
		if len(links) >= minShared {
			links = []string{"[Most subcommands](cli.md#common-flags)"}
		}
		rows = append(rows, pages.Row(pages.Code(m.variable), pages.Code("--"+m.flag), strings.Join(links, ", "), pages.Prose(m.help)))
	}
	slices.Sort(rows)
	return "## Variables that set flags\n\n| Variable | Flag | Subcommands | Meaning |\n|---|---|---|---|\n" + strings.Join(rows, "")
}
