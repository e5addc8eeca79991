//go:build !unix

package cli

import (
	"context"
	"os/exec"
)

// runGroup runs cmd. Unlike on Unix, it does not put cmd in a process group, because this system has none.
func runGroup(_ context.Context, cmd *exec.Cmd) error { return cmd.Run() }
