package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"writ/test/virtual"
)

func TestHelpFitsAScreenAndFlagsAreUniform(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	parser := kong.Must(&commands{}, kong.NamedMapper("word", kong.MapperFunc(wordAsWritten)), kong.Vars{"version": ""}, kong.Writers(&out, &out))
	noError(t, printHelp(kong.HelpOptions{}, &kong.Context{Kong: parser}))
	if lines := strings.Split(out.String(), "\n"); len(lines) > 24 || slices.ContainsFunc(lines, func(l string) bool { return len(l) > 80 }) || !strings.Contains(lines[4], "new, dev") {
		t.Errorf("the help must begin with new, and fit in 80 by 24:\n%s", &out)
	}
	for _, leaf := range parser.Model.Leaves(true) {
		has := func(name string) bool {
			return slices.ContainsFunc(flagsOf(leaf), func(f *kong.Flag) bool { return f.Name == name })
		}
		previews := has("check") && leaf.Name != "chaos" // whose --check is the user's command
		if (has("yes") || previews || has("if-version")) && !has("dry-run") || has("kind") && has("id") && !has("entity") {
			t.Errorf("writ %s lacks --dry-run or --entity", leaf.Path())
		}
	}
}

func TestDryRunAndEntity(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := operate(t, 1, ownKinds)
		file := filepath.Join(t.TempDir(), "sinks.json")
		noError(t, os.WriteFile(file, []byte(`{"bank": {"http": {"url": "http://127.0.0.1:1", "unknown": "park"}}}`), 0o600))
		for _, step := range []struct {
			args   string
			status int
			says   string
		}{
			{`submit --entity account/a/b --key k --command Deposit --data {"amount_minor":5,"currency":"EUR"} --dry-run`, 2, "requires --file"},
			{`submit --entity account/a/b --key k --command Deposit --data {"amount_minor":5,"currency":"EUR"}`, 0, "executed"},
			{"entities repair --entity account/a/b --state {} --if-version 1 --dry-run", 0, "nothing was changed"},
			{"tenants remove default --yes --dry-run", 0, "would delete"},
			{"read --kind account --id a/b", 0, `"5"`},
			{"entities watch --entity account/a/b --existing --once", 0, "a/b"},
			{"read --entity account", 2, "KIND/ID"},
			{"read --entity account/a --id b", 2, "either"},
			{"sinks set -f " + file + " --yes --dry-run", 0, "would be created"},
			{"sinks show bank", 1, "bank"},
			{"cluster upgrade --dry-run", 0, "nothing to do"},
		} {
			call(t, append(strings.Fields(step.args), "--addr", c.Addresses("n1").GRPC)...).says(t, step.status, step.says)
		}
	})
}
