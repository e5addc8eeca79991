package cli

import (
	"context"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"writ/internal/api/auth"

	"github.com/alecthomas/kong"

	"writ/test/helpers/virtual"
)

func wholeGrammar(out io.Writer) *kong.Kong {
	return kong.Must(&commands{}, kong.NamedMapper("word", kong.MapperFunc(wordAsWritten)), kong.Vars{"version": ""}, kong.Writers(out, out))
}

func TestHelpLeadsWithADozenSubcommands(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	parser := wholeGrammar(&out)
	noError(t, printHelp(kong.HelpOptions{}, &kong.Context{Kong: parser}))
	lines := strings.Split(out.String(), "\n")
	if slices.ContainsFunc(lines, func(l string) bool { return len(l) > 80 }) || lines[17] != "" {
		t.Fatalf("the help must fit in 80 columns, and begin with a dozen subcommands:\n%s", &out)
	}
	for _, line := range lines[5:17] {
		if !slices.ContainsFunc(parser.Model.Leaves(true), func(leaf *kong.Node) bool { return strings.HasPrefix(line, "  "+leaf.Path()+"  ") }) {
			t.Errorf("%q names no subcommand", line)
		}
	}
}

// A new subcommand must embed changeFlags, or be added to one of the lists here.
func TestEveryChangeFollowsTheConvention(t *testing.T) {
	t.Parallel()
	onlyReads := strings.Fields("list show status count check read verify log whoami outcome explain health audit version types watch busiest commands failures nodes shards can-stop")
	others := []string{
		"serve", "dev", "test-runtime", "mirror", "backup run", "cluster rollout", "chaos", "bench", // they run a service or a test
		"new", "export", "backup create", "backup key", "security token", "security init", // they create a file or a secret
		"submit", // it has both flags, but its --json also takes a value
	}
	for _, leaf := range wholeGrammar(io.Discard).Model.Leaves(true) {
		has := func(name string) bool {
			return slices.ContainsFunc(flagsOf(leaf), func(f *kong.Flag) bool { return f.Name == name })
		}
		_, changes := reflect.TypeAssert[changer](leaf.Target.Addr())
		_, shared := reflect.TypeAssert[interface {
			Run(context.Context, *kong.Context, streams) error
			tense(done, preview string) string
		}](leaf.Target.Addr())
		want := !slices.Contains(onlyReads, leaf.Name) && !slices.Contains(others, leaf.Path())
		if changes != want || shared != want || (want && (!has("dry-run") || !has("json"))) || (has("yes") && !want) {
			t.Errorf("writ %s must either embed changeFlags and implement changer, or be listed as no change", leaf.Path())
		}
		_, reports := reflect.TypeAssert[reporter](leaf.Target.Addr())
		_, runsShared := reflect.TypeAssert[interface {
			Run(context.Context, *kong.Context, streams) error
		}](leaf.Target.Addr())
		if runsShared != (reports || changes) {
			t.Errorf("writ %s must both embed reportFlags and implement reporter, or do neither", leaf.Path())
		}
		if _, listed := auth.PermissionOf("/writ." + leaf.Tag.Get("calls")); leaf.Tag.Has("calls") && !listed {
			t.Errorf("writ %s calls an unknown method", leaf.Path())
		}
		if has("kind") && has("id") && !has("entity") {
			t.Errorf("writ %s lacks --entity", leaf.Path())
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
			{"entities repair --entity account/typo --state {}", 0, "account/typo has not received any command"},
			{"tenants remove default --yes --dry-run", 0, "would delete"},
			{"read --kind account --id a/b", 0, `"5"`},
			{"entities watch --entity account/a/b --existing --once", 0, "a/b"},
			{"read --entity account", 2, "KIND/ID"},
			{"read --entity account/a --id b", 2, "either"},
			{"sinks set -f " + file + " --yes --dry-run", 0, "would be created"},
			{"sinks show bank", 1, "bank"},
			{"cluster upgrade --dry-run", 0, "nothing to do"},
			{"cancel --entity account/a/b --key later --command Deposit --dry-run", 0, "nothing was changed"},
			{`submit --entity account/a/b --key later --command Deposit --data {"amount_minor":5,"currency":"EUR"}`, 0, "executed"},
			{"contract set --window 1ms --dry-run", 1, "the minimum is"},
			{"cluster drain n1 --dry-run", 1, "the last active one"},
			{"cluster move 0 --to n9 --dry-run", 1, "no node"},
			{"cluster resume --dry-run", 1, "was not restored"},
			{"crashes forget nothing --dry-run", 1, "no node has such"},
			{`entities send --kind account --name gift --command Deposit --data {"amount_minor":1,"currency":"EUR"}`, 0, "1 executed"},
			{"jobs pause gift --dry-run", 1, "cannot be changed"},
			{"jobs forget gift --dry-run", 0, "would forget this job"},
			{"jobs show gift", 0, "done"},
			{"lanes pause --destination account", 0, "would also pause future lanes to account"},
			{"sinks set -f " + file, 0, "created"},
		} {
			call(t, append(strings.Fields(step.args), "--addr", c.Addresses("n1").GRPC)...).says(t, step.status, step.says)
		}
		before := c.writ("cluster", "nodes", "--json").out // the meta state
		for args, text := range map[string]string{
			"contract set --window 100h": "window 100h", "sinks pause bank": "would be paused", "crashes forget --all": "0 would be forgotten",
			"cluster split 0": "would go from", "cluster split --auto off": "splits are off", "cluster move 0 --to n1": "would move the leadership",
			"cluster compact --purge-log": "would be purged", "cluster drain n1 --undo": "would accept", "jobs retry gift": "would retry",
			"tenants remove default --yes": "would delete",
		} {
			c.writ(strings.Fields(args+" --dry-run")...).says(t, 0, text, "othing was changed")
			if out := c.writ(strings.Fields(args + " --dry-run --json")...).out; !json.Valid([]byte(out)) {
				t.Errorf("writ %s --json prints %q", args, out)
			}
		}
		if after := c.writ("cluster", "nodes", "--json").out; settingsOf(t, after) != settingsOf(t, before) {
			t.Errorf("the previews have changed %s\nto %s", before, after)
		}
	})
}

// settingsOf returns a meta state without the parts that change with every call.
func settingsOf(t *testing.T, meta string) string {
	t.Helper()
	var fields map[string]json.RawMessage
	noError(t, json.Unmarshal([]byte(meta), &fields))
	delete(fields, "version")
	return compactJSON(fields)
}
