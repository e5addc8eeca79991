package secured

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	nodev1 "writ/proto/writ/node/v1"
)

// Refusals collects the lines in which nodes log a refused call. It is safe for concurrent use.
type Refusals struct {
	mu       sync.Mutex
	lines    []string
	expected []string
}

// Write takes whole lines of a node's log.
func (r *Refusals) Write(log []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for line := range strings.Lines(string(log)) {
		if strings.Contains(line, "call refused") && !aboutMembership(line) {
			r.lines = append(r.lines, line)
		}
	}
	return len(log), nil
}

// aboutMembership reports whether a line is the answer to a node that has proved itself, but may not found or join
// the cluster, for example because it was removed. Open clusters log the same.
func aboutMembership(line string) bool {
	registry := strings.Contains(line, nodev1.NodeService_Register_FullMethodName) || strings.Contains(line, nodev1.NodeService_Promise_FullMethodName)
	return registry && !strings.Contains(line, "only nodes of this cluster")
}

// CheckLogs looks for refusals in the files *.log of a directory when the test ends.
func (c *Credentials) CheckLogs(tb testing.TB, dir string) {
	tb.Helper()
	if c == nil {
		return
	}
	tb.Cleanup(func() {
		files, _ := filepath.Glob(filepath.Join(dir, "*.log")) // a wrong pattern finds no file
		for _, file := range files {
			log, err := os.ReadFile(file)
			if err != nil {
				tb.Error(err)
			}
			_, _ = c.Write(log) // it never fails
		}
	})
}

// Expect allows the refusals whose lines contain a text, such as the name of a method.
func (r *Refusals) Expect(text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expected = append(r.expected, text)
}

// Unexpected returns an error that quotes the refusals so far that are not expected, or nil if there are none.
func (r *Refusals) Unexpected() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	lines := slices.DeleteFunc(slices.Clone(r.lines), func(line string) bool {
		return slices.ContainsFunc(r.expected, func(text string) bool { return strings.Contains(line, text) })
	})
	if len(lines) == 0 {
		return nil
	}
	return fmt.Errorf("the nodes have refused calls:\n%s", strings.Join(lines, ""))
}
