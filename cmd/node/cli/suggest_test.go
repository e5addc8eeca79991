package cli

import (
	"strings"
	"testing"
)

func TestMistypedSubcommands(t *testing.T) {
	t.Parallel()
	for typed, want := range map[string]string{
		"status":         `mean "writ cluster status" or`,
		"Stauts --json":  `mean "writ cluster status" or`,
		"restore":        `mean "writ backup restore"?`,
		"init shop":      `mean "writ cluster init" or "writ new" or "writ security init"?`,
		"cluster health": `mean "writ health"?`,
		"sinks ls":       `mean "writ sinks list"?`,
		"sinks status":   "the subcommands are",
		"clustr status":  `mean "cluster"?`,
		"version status": "unexpected argument status; see",
	} {
		expectOutput(t, call(t, strings.Fields(typed)...), 2, want)
	}
}
