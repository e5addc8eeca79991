package cli

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/alecthomas/kong"
)

// maxSuggestions limits the subcommands that an error suggests.
const maxSuggestions = 3

// suggest returns the text of a parse error. For an unknown subcommand, it names those that the user may have
// meant. The parser by itself only compares spellings within one level.
func suggest(err error) string {
	parse, ok := errors.AsType[*kong.ParseError](err)
	rest, unexpected := strings.CutPrefix(err.Error(), "unexpected argument ")
	if !ok || !unexpected || parse.Context == nil {
		return err.Error()
	}
	parent := parse.Context.Selected()
	if parent != nil && parent.Parent.DefaultCmd == parent && !slices.Contains(parse.Context.Args, parent.Name) {
		parent = parent.Parent
	}
	if parent != nil && len(parent.Children) == 0 {
		return err.Error()
	}
	all, broken := kong.New(&commands{}, listsAsWritten, kong.NamedMapper("word", kong.MapperFunc(wordAsWritten)), kong.Name("writ"))
	if broken != nil {
		return err.Error()
	}
	word, _, guessed := strings.Cut(rest, ", did you mean")
	typed := strings.ToLower(word)
	if parent != nil {
		typed = parent.Path() + " " + typed
	}
	if meant := meantBy(typed, all.Model.Leaves(true)); len(meant) > 0 {
		return fmt.Sprintf("unexpected argument %s, did you mean %s?", word, strings.Join(meant, " or "))
	}
	if guessed || parent == nil {
		return err.Error()
	}
	var names []string
	for _, child := range parent.Children {
		names = append(names, child.Name)
	}
	return fmt.Sprintf("unexpected argument %s: the subcommands are %s", word, strings.Join(names, ", "))
}

// meantBy returns the quoted subcommands that match the typed words, with those of the cluster first.
func meantBy(typed string, subcommands []*kong.Node) (meant []string) {
	synonyms := map[string]string{
		"init": "new", "start": "serve", "server": "serve", "up": "dev", "get": "read", "call": "submit", "invoke": "submit",
		"ls": "list", "rm": "remove", "describe": "show", "members": "nodes", "info": "status",
	}
	words := strings.Fields(typed)
	if len(words) == 0 {
		return nil
	}
	last := words[len(words)-1]
	for _, sub := range subcommands {
		named := sub.Name == synonyms[last] || sameLetters(sub.Name, last)
		// Below a subcommand, those of another one are not what was meant.
		near := len(words) == 1 || sub.Depth() == 0 && sub.Name == last || sub.Parent.Name == words[0]
		switch quoted := strconv.Quote(sub.FullPath()); {
		case !named || !near:
		case sub.Parent.Name == "cluster":
			meant = slices.Insert(meant, 0, quoted)
		default:
			meant = append(meant, quoted)
		}
	}
	return meant[:min(len(meant), maxSuggestions)]
}

// sameLetters reports whether two words differ only in the order of their letters, or by a plural's "s".
func sameLetters(a, b string) bool {
	sorted := func(word string) string { return string(slices.Sorted(slices.Values([]byte(word)))) }
	return sorted(a) == sorted(b) || a == b+"s"
}
