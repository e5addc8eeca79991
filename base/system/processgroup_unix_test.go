//go:build unix

package system

import (
	"context"
	"io"
	"os"
	"os/exec"
	"testing"
	"time"
)

func TestRunEndsTheWorkerBehindAWrapper(t *testing.T) {
	for name, test := range map[string]struct {
		trap, want string
		patience   time.Duration
	}{
		"it leaves on SIGTERM": {"echo left; exit", "left\n", 5 * time.Second},
		"it ignores SIGTERM":   {"", "", 100 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			r, w, err := os.Pipe()
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = r.Close() }()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			cmd := exec.CommandContext(ctx, "sh", "-c", `(trap "$0" TERM; echo; for i in $(seq 60); do sleep 1; done; echo survived); exit`, test.trap)
			cmd.Stdout, cmd.WaitDelay = w, test.patience
			go func() { _, _ = RunGroup(ctx, cmd), w.Close() }()
			if _, err := r.Read(make([]byte, 1)); err != nil {
				t.Fatal(err)
			}
			cancel()
			// The pipe ends when the last process of the group has exited.
			if got, err := io.ReadAll(r); err != nil || string(got) != test.want {
				t.Errorf("the worker wrote %q, want %q: %v", got, test.want, err)
			}
		})
	}
}
