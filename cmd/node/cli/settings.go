package cli

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"reflect"
	"slices"
	"strings"
	"syscall"

	"github.com/alecthomas/kong"

	"writ/base/credential"
	"writ/base/textutil"
	"writ/cmd/node/node"
)

// This file makes settings tolerant of how people write them in shells, env files and Compose files. An empty
// variable counts as unset, and spaces around names and addresses are ignored.

// readSettings unsets Writ's and OpenTelemetry's environment variables if they are empty, and loads secrets
// from their files. It runs before the flags are parsed. It returns the source that follows WRIT_TOKEN_FILE, or nil.
func readSettings(warnings io.Writer) (tokens *credential.Token, _ error) {
	for _, variable := range os.Environ() {
		name, value, _ := strings.Cut(variable, "=")
		if value == "" && (strings.HasPrefix(name, "WRIT_") || strings.HasPrefix(name, "OTEL_")) {
			if err := os.Unsetenv(name); err != nil {
				return nil, err
			}
		}
	}
	err := loadSecret("WRIT_TOKEN", func(path string) (string, error) {
		// A malformed token fails only the subcommands that send it, so that it cannot keep a node from starting.
		token, err := readSecret(path)
		if err != nil {
			return "", err
		}
		if strings.ContainsRune(token, 0) { // no variable can hold it
			return credential.CleanToken(path, token)
		}
		tokens, err = credential.FollowToken(path, token, slog.New(slog.NewTextHandler(warnings, nil)))
		return token, err
	})
	if err != nil {
		return nil, err
	}
	return tokens, loadSecret("WRIT_MIRROR_URL", readSecret)
}

// loadSecret sets an environment variable from a file, if one is named in the variable with the suffix _FILE. A file
// is safer, because anyone who can inspect a container can see its environment. Child processes get only the value.
func loadSecret(name string, read func(path string) (string, error)) error {
	path := os.Getenv(name + "_FILE")
	if path == "" {
		return nil
	}
	if os.Getenv(name) != "" {
		return usage("%s and %s_FILE are both set: leave one out", name, name)
	}
	value, err := read(path)
	if err != nil {
		return usage("%s_FILE: %w", name, err)
	}
	if err := errors.Join(os.Setenv(name, value), os.Unsetenv(name+"_FILE")); err != nil {
		return usage("%s_FILE: %s: %w", name, path, err)
	}
	return nil
}

func readSecret(path string) (string, error) {
	text, err := textutil.ReadFile(path)
	value := strings.TrimSpace(string(text))
	if err == nil && value == "" {
		err = fmt.Errorf("%s is empty", path)
	}
	return value, err
}

// createsTokens reports whether the selected subcommand creates tokens, so that WRIT_TOKEN_FILE may not exist yet.
func createsTokens(parsed *kong.Context) bool {
	switch parsed.Selected().Target.Addr().Interface().(type) {
	case *securityInitCommand, *tokenCommand:
		return true
	default:
		return false
	}
}

// tokenFollower is a subcommand that uses the later contents of WRIT_TOKEN_FILE.
type tokenFollower interface {
	followToken(*credential.Token)
}

// checkKeyFile refuses a gossip key file that is missing or empty, or that is given together with a key.
func (c clusterFlags) checkKeyFile() error {
	const flag = "--gossip-key-file (WRIT_GOSSIP_KEY_FILE)"
	switch info, err := os.Stat(c.GossipKeyFile); {
	case c.GossipKeyFile == "":
	case c.GossipKey != "":
		return usage("--gossip-key (WRIT_GOSSIP_KEY) and %s are both set: leave one out", flag)
	case err != nil:
		return usage("%s: %w", flag, err)
	case info.Mode().IsRegular() && info.Size() <= int64(len("\r\n")):
		return usage("%s: %s is empty", flag, c.GossipKeyFile)
	}
	return nil
}

// wordAsWritten parses a string flag, and trims the spaces around it.
func wordAsWritten(ctx *kong.DecodeContext, target reflect.Value) error {
	var text string
	if err := ctx.Scan.PopValueInto("string", &text); err != nil {
		return err
	}
	target.SetString(strings.TrimSpace(text))
	return nil
}

// listsAsWritten parses lists of names and addresses, and tolerates spaces and empty items, as in "n1, n2,".
var listsAsWritten = kong.TypeMapper(reflect.TypeFor[[]string](), kong.MapperFunc(func(ctx *kong.DecodeContext, target reflect.Value) error { //nolint:gochecknoglobals // an option of the parser
	var text string
	if err := ctx.Scan.PopValueInto("list", &text); err != nil {
		return err
	}
	list, _ := reflect.TypeAssert[[]string](target)
	for _, item := range strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ';' || r == '\n' }) {
		item = strings.TrimSpace(item)
		if item != "" {
			list = append(list, item)
		}
	}
	target.Set(reflect.ValueOf(list))
	return nil
}))

// givenOnce refuses a single-valued flag that is given twice, because one of the values would be ignored
// silently.
func givenOnce(parsed *kong.Context) error {
	var seen []*kong.Flag
	for _, part := range parsed.Path {
		flag := part.Flag
		if flag == nil || flag.IsCumulative() || flag.Target.Type() == reflect.TypeFor[jsonFlag]() {
			continue
		}
		if slices.Contains(seen, flag) {
			return usage("--%s is given twice: give it once", flag.Name)
		}
		seen = append(seen, flag)
	}
	return nil
}

// givenWithValues refuses an empty value for a flag or an argument with the tag "nonempty". It probably comes from an unset
// shell variable, and might otherwise select everything.
func givenWithValues(parsed *kong.Context) error {
	for _, part := range parsed.Path {
		value := part.Positional
		if part.Flag != nil {
			value = part.Flag.Value
		}
		switch {
		case value == nil || !value.Tag.Has("nonempty") || !value.Target.IsZero():
		case value.Required:
			return usage("%s is empty", value.ShortSummary())
		default:
			return usage("%s is empty: give a value, or leave the flag out", value.ShortSummary())
		}
	}
	return nil
}

// givenTogether refuses a flag that would be ignored, because a flag that its tag "requires" names is not given.
func givenTogether(parsed *kong.Context) error {
	given := map[string]bool{}
	for _, flag := range parsed.Flags() {
		given[flag.Name] = !flag.Target.IsZero()
	}
	for _, flag := range parsed.Flags() {
		for other := range strings.FieldsSeq(flag.Tag.Get("requires")) {
			if given[flag.Name] && !given[other] {
				return usage("--%s requires --%s", flag.Name, other)
			}
		}
	}
	return nil
}

// onHangUp makes SIGHUP reload the nodes' tokens, keys and certificates, until stop is called.
func onHangUp(nodes ...*node.Node) (stop func()) {
	hangUps := make(chan os.Signal, 1)
	signal.Notify(hangUps, syscall.SIGHUP)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for range hangUps {
			for _, n := range nodes {
				_ = n.ReloadTokens() // the node logs any error
			}
		}
	}()
	return func() {
		signal.Stop(hangUps)
		close(hangUps)
		<-done
	}
}
