//go:build !unix && !windows

package processgroup

import (
	"context"
	"os/exec"
)

// Run runs cmd. Unlike on Unix, it does not put cmd in a process group, because this system has none.
func Run(_ context.Context, cmd *exec.Cmd) error { return cmd.Run() }
