package cli

import (
	"slices"
	"testing"

	"github.com/alecthomas/kong"
)

func TestHelpGroupsEverySubcommand(t *testing.T) {
	t.Parallel()
	var names []string
	for _, command := range kong.Must(&commands{}, kong.NamedMapper("word", kong.MapperFunc(wordAsWritten)), kong.Vars{"version": ""}).Model.Children {
		names = append(names, command.Name)
		if command.Group == nil {
			t.Errorf("%s has no group", command.Name)
		}
	}
	if !slices.Equal(names[:2], []string{"new", "dev"}) {
		t.Errorf("the help starts with %v", names[:2])
	}
}
