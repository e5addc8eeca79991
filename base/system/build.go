package system

import (
	"crypto/sha256"
	"encoding/hex"
	"io"
	"os"
	"runtime/debug"
	"sync"
)

const (
	buildDigits = 12
	// buildHeadBytes covers the start of a binary, where the linker writes a hash of all its inputs.
	buildHeadBytes = 64 << 10
)

// Build identifies this process's binary. It is the Git commit, which is the same for all architectures, if
// the binary was built from an unmodified checkout. Otherwise it is a hash of the binary.
func Build() string { return build() }

var build = sync.OnceValue(func() string { //nolint:gochecknoglobals // the file may be replaced while the process runs
	settings := map[string]string{}
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			settings[s.Key] = s.Value
		}
	}
	if commit := settings["vcs.revision"]; len(commit) >= buildDigits && settings["vcs.modified"] == "false" {
		return commit[:buildDigits]
	}
	head, err := readHead()
	if err != nil {
		return "unknown"
	}
	sum := sha256.Sum256(head)
	return hex.EncodeToString(sum[:])[:buildDigits]
})

func readHead() ([]byte, error) {
	path, err := os.Executable()
	if err != nil {
		return nil, err
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }() // it was only read
	return io.ReadAll(io.LimitReader(file, buildHeadBytes))
}
