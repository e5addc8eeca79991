//go:build unix

package system

import (
	"context"
	"os/exec"
	"syscall"
	"time"

	"writ/base/syncutil"
)

// RunGroup runs cmd in a new process group and signals the whole group, because a wrapper such as "go run" or
// npm does not pass signals on. The group gets SIGTERM when cmd's context ends or cmd exits. Once cmd has
// exited, the group's other processes have cmd.WaitDelay to exit too, and are then killed.
func RunGroup(ctx context.Context, cmd *exec.Cmd) error {
	// Start a shell as the leader of the process group. The shell sends SIGTERM to the group when its
	// standard input, a pipe from this process, is closed. The pipe also closes if this process is killed or
	// loses its terminal. So cmd stops in those cases too, even though signals from the terminal do not reach
	// the new group.
	ctx = context.WithoutCancel(ctx)
	leader := exec.CommandContext(ctx, "/bin/sh", "-c", "read -r line; kill -TERM 0")
	leader.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	input, err := leader.StdinPipe()
	if err != nil {
		return err
	}
	if leader.Start() != nil { // an image without a shell
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
		return cmd.Run()
	}
	group := leader.Process.Pid
	cmd.SysProcAttr, cmd.Cancel = &syscall.SysProcAttr{Setpgid: true, Pgid: group}, input.Close
	err = cmd.Run()
	_, _ = input.Close(), leader.Wait() // the leader dies of its own signal

	ctx, cancel := context.WithTimeout(ctx, cmd.WaitDelay)
	defer cancel()
	for syscall.Kill(-group, 0) == nil {
		if !syncutil.Sleep(ctx, 10*time.Millisecond) {
			_ = syscall.Kill(-group, syscall.SIGKILL) // fails only if the group has just ended
			break
		}
	}
	return err
}
