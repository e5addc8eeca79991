package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"writ/base/system"
)

// ownsProcess is a context key. It is set if the subcommand is all that the process runs, and so may handle signals.
type ownsProcess struct{}

// cleanUpOnSignals lets the caller remove decrypted files before the process exits. Until stop is called, the
// signals that would end the process at once cancel the context instead, and a write to a closed pipe fails.
func cleanUpOnSignals(ctx context.Context) (_ context.Context, stop func()) {
	if ctx.Value(ownsProcess{}) == nil {
		return ctx, func() {}
	}
	signals := []os.Signal{syscall.SIGQUIT}
	if !signal.Ignored(syscall.SIGHUP) { // nohup ignores it
		signals = append(signals, syscall.SIGHUP)
	}
	ctx, cancel := signal.NotifyContext(ctx, signals...)
	// SIGPIPE must not cancel the context, because any broken network connection raises it too.
	pipes := make(chan os.Signal, 1)
	signal.Notify(pipes, syscall.SIGPIPE)
	return ctx, func() {
		signal.Stop(pipes)
		cancel()
	}
}

// inScratch calls work with a new directory below parent, or below the system's temporary directory. It
// removes the directory when work returns or is interrupted.
func inScratch(ctx context.Context, parent, prefix string, work func(ctx context.Context, dir string) error) (err error) {
	ctx, stop := cleanUpOnSignals(ctx)
	defer stop()
	dir, err := os.MkdirTemp(parent, prefix)
	if err != nil {
		return fmt.Errorf("--scratch must name a directory with enough free space for all shards: %w", err)
	}
	defer func() { err = errors.Join(err, system.RemoveAll(dir)) }()
	// Do not wait for work, which may be blocked on a full pipe until someone kills the process.
	defer context.AfterFunc(ctx, func() { _ = os.RemoveAll(dir) })()
	return work(ctx, dir)
}
