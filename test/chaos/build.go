package chaos

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"writ/internal/tools/process"
)

// Build builds a program of the module, named by its directory, with a build tag, and
// returns its path. All tests share the results, which lie in dist/test: Go does not
// link again what is up to date.
func Build(directory, tag string) (path string, err error) {
	root, err := filepath.Abs(filepath.Join("..", ".."))
	if err != nil {
		return "", err
	}
	dir := filepath.Join(root, "dist", "test")
	path = filepath.Join(dir, filepath.Base(directory)+tag)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", fmt.Errorf("build: %w", err)
	}
	// Else a test could start a program that another one is still writing.
	lock, err := os.OpenFile(path+".lock", os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return "", fmt.Errorf("build: %w", err)
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", fmt.Errorf("build: %w", err)
	}
	build := process.Command{Args: []string{"go", "build", "-tags", tag, "-o", path, "./" + directory}, Dir: root, Env: []string{"CGO_ENABLED=0"}}
	if _, err := process.Run(context.Background(), build); err != nil {
		return "", err
	}
	return path, nil
}
