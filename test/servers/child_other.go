//go:build !linux

package servers

import (
	"os/exec"
	"syscall"
)

// endWithParent does nothing: only Linux can tie a process to its parent.
func endWithParent(*exec.Cmd, syscall.Signal) {}
