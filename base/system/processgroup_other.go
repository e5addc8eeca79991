//go:build !unix && !windows

package system

import (
	"context"
	"os/exec"
)

// RunGroup runs cmd. Unlike on Unix, it does not put cmd in a process group, because this system has none.
func RunGroup(_ context.Context, cmd *exec.Cmd) error { return cmd.Run() }
