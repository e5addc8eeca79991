//go:build !unix

package cli

import (
	"context"
	"os/exec"
)

// runGroup runs cmd alone, because this system has no process groups.
func runGroup(_ context.Context, cmd *exec.Cmd) error { return cmd.Run() }
