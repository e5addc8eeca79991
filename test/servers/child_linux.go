package servers

import (
	"cmp"
	"os/exec"
	"syscall"
)

// endWithParent has the system end a server even if the test is killed.
func endWithParent(cmd *exec.Cmd, stop syscall.Signal) {
	cmd.SysProcAttr = cmp.Or(cmd.SysProcAttr, &syscall.SysProcAttr{})
	cmd.SysProcAttr.Pdeathsig = stop
}
