package cli

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"

	"writ/base/syncutil"
)

// hangUpWithin is the longest time between the loss of a terminal and the SIGHUP that belongs to it. Either can
// come first, depending on the terminal emulator and the shell.
const hangUpWithin = 3 * time.Second

// untilTerminalCloses returns a context that ends when the process both gets SIGHUP and loses its terminal. The
// signal alone asks for a reload, and a job that its shell has disowned loses the terminal without a signal.
func untilTerminalCloses(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	underNohup := signal.Ignored(syscall.SIGHUP)
	if ctx.Value(ownsProcess{}) == nil || underNohup || !hasTerminal() {
		return ctx, cancel
	}
	hangUps := make(chan os.Signal, 1)
	signal.Notify(hangUps, syscall.SIGHUP) // never stopped, so that a second signal cannot cut the shutdown short
	go func() {
		var hungUp time.Time
		for syncutil.Sleep(ctx, 200*time.Millisecond) && hasTerminal() {
			select {
			case <-hangUps:
				hungUp = time.Now()
			default:
			}
		}
		if time.Since(hungUp) < hangUpWithin {
			cancel()
			return
		}
		select {
		case <-hangUps:
			cancel()
		case <-time.After(hangUpWithin):
		}
	}()
	return ctx, cancel
}

// hasTerminal reports whether the process has a controlling terminal.
func hasTerminal() bool {
	terminal, err := os.Open("/dev/tty")
	return err == nil && terminal.Close() == nil
}
