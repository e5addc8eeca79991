package cli

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"

	"writ/base/format"
	"writ/cmd/node/node"
)

// versionCommand prints the binary's version.
type versionCommand struct{}

// Run implements the subcommand.
func (versionCommand) Run(std streams) error {
	// An earlier chart's guard runs this subcommand, and would otherwise pass without having checked anything.
	if os.Getenv("WRIT_HELM_GUARD") != "" {
		return errors.New("the guard of an earlier Helm chart cannot check this image: upgrade the chart together with the image")
	}
	_, err := fmt.Fprintln(std.out, versionText())
	return err
}

// formatRange returns the range of data formats that a binary can read, such as "1 to 4", given the newest of
// them.
func formatRange(newest uint32) string {
	if newest <= format.Base {
		return fmt.Sprint(format.Base)
	}
	return fmt.Sprintf("%d to %d", format.Base, newest)
}

// versionText describes the binary. The commit is on a separate line, because scripts parse the first line.
func versionText() string {
	build, _ := debug.ReadBuildInfo()
	return fmt.Sprintf("writ %s (%s, %s/%s), formats %s\ncommit %s",
		node.Version, runtime.Version(), runtime.GOOS, runtime.GOARCH, formatRange(format.Max), commitOf(commit, build))
}

// commit is the Git commit from which the binary was built. "make build" and scripts/release set it through
// the linker.
var commit string //nolint:gochecknoglobals // the linker can set only a variable

// commitOf returns the Git commit from which the binary was built. It prefers the value that was set at link
// time, and falls back to Go's build information. The parameter "build" may be nil.
func commitOf(linked string, build *debug.BuildInfo) string {
	if linked != "" || build == nil {
		return cmp.Or(linked, "unknown")
	}
	revision, suffix := "unknown", ""
	for _, setting := range build.Settings {
		switch {
		case setting.Key == "vcs.revision":
			revision = setting.Value[:min(len(setting.Value), 12)]
		case setting.Key == "vcs.modified" && setting.Value == "true":
			suffix = "-modified"
		}
	}
	return revision + suffix
}
