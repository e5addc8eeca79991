// Command compat fails if a public Go package of Writ has changed incompatibly since a release.
//
//	go run . RELEASE_DIR CURRENT_DIR
//
// "make compat" runs it. It is a module of its own so that Writ does not depend on its libraries.
package main

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
)

// promise is a part of the release's API that must stay.
type promise struct {
	// pattern is an import path of the release, or a prefix followed by "/...".
	pattern string
	// only limits the promise to these names; nil is the whole package.
	only []string
	// movedTo is where the names are declared today, if the package has moved.
	movedTo string
}

// public lists what docs/reference/compatibility.md promises.
func public() []promise {
	return []promise{
		{pattern: "writ/actors", only: []string{"Limits", "DefaultLimits"}},
		{pattern: "writ/actors/internal/config", only: []string{"Limits"}},
		{pattern: "writ/actors/account"},
		{pattern: "writ/actors/client"},
		{pattern: "writ/actors/entity"},
		{pattern: "writ/actors/entitytest"},
		{pattern: "writ/actors/gateway"},
		{pattern: "writ/actors/worker"},
		{pattern: "writ/internal/base/apilimits", only: []string{"Limits"}},
		{pattern: "writ/internal/api/keys", only: []string{"TLS"}}, // as node.TLSConfig
		{pattern: "writ/cmd/node/cli"},
		{pattern: "writ/cmd/node/node"},
		{pattern: "writ/cmd/node/nodetest"},
		{pattern: "writ/connectors/..."},
		{pattern: "writ/examples/shop/kinds"},
		{pattern: "writ/proto/..."},
		{pattern: "writ/sharding"},
		{pattern: "writ/test/chaos"},
		{pattern: "writ/test/check"},
		{pattern: "writ/test/servers"},
	}
}

// expected matches what apidiff calls incompatible but every release may do: change its version, and
// add a method to a gRPC service, which adds it to the generated client interface.
var expected = regexp.MustCompile(`^writ/cmd/node/node: Version: value changed |^writ/proto/\S+: \w+ServiceClient\.\w+: added$`)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: compat RELEASE_DIR CURRENT_DIR")
		os.Exit(2)
	}
	breaks, err := compare(os.Args[1], os.Args[2], public())
	if err != nil {
		fmt.Fprintln(os.Stderr, "compat:", err)
		os.Exit(2)
	}
	if len(breaks) > 0 {
		fmt.Fprintf(os.Stderr, "incompatible changes to public packages:\n  %s\n", strings.Join(breaks, "\n  "))
		os.Exit(1)
	}
}

// compare returns the incompatible changes between two source trees, one per line.
func compare(releaseDir, currentDir string, promises []promise) (breaks []string, err error) {
	// apidiff identifies a type of another package by its path, so a moved package is checked under
	// the path that it had.
	formerPaths := map[string]string{}
	for _, p := range promises {
		if p.movedTo != "" {
			formerPaths[p.movedTo] = p.pattern
		}
	}
	release, err := load(releaseDir, nil)
	if err != nil {
		return nil, err
	}
	current, err := load(currentDir, formerPaths)
	if err != nil {
		return nil, err
	}
	for _, p := range promises {
		paths := slices.DeleteFunc(slices.Sorted(maps.Keys(release)), func(path string) bool { return !p.covers(path) })
		if len(paths) == 0 {
			return nil, fmt.Errorf("the release has no package %s", p.pattern)
		}
		for _, path := range paths {
			now := current[cmp.Or(p.movedTo, path)]
			if now == nil {
				breaks = append(breaks, path+": package removed")
				continue
			}
			for _, change := range apidiff.Changes(release[path], now).Changes {
				if line := path + ": " + change.Message; !change.Compatible && p.names(change.Message) && !expected.MatchString(line) {
					breaks = append(breaks, line)
				}
			}
		}
	}
	return breaks, nil
}

func (p promise) covers(path string) bool {
	root, tree := strings.CutSuffix(p.pattern, "/...")
	return path == root || tree && strings.HasPrefix(path, root+"/") && !strings.Contains(path+"/", "/internal/")
}

// names reports whether a message of apidiff, such as "(*Limits).Validate: removed", is about a
// promised name.
func (p promise) names(message string) bool {
	words := strings.FieldsFunc(message, func(r rune) bool { return strings.ContainsRune("(*).:, ", r) })
	return p.only == nil || slices.Contains(p.only, words[0])
}
