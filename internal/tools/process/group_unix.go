//go:build unix

package process

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"strconv"
	"sync"
	"syscall"
)

// group is a process group. Its leader is a guard: a shell that kills the group when its standard input ends. The
// system closes that pipe when this process exits, whatever the cause.
type group struct {
	guard *exec.Cmd // nil on a system without a shell

	mu sync.Mutex
	id int // 0 once the group is killed, because the system may reuse its id
}

func startGroup(cmd *exec.Cmd) (*group, error) {
	// The system sends SIGHUP to a suspended group that loses its parent.
	guard := exec.Command("/bin/sh", "-c", "trap '' HUP INT TERM; read -r line; kill -KILL 0")
	guard.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if _, err := guard.StdinPipe(); err != nil { // guard.Wait closes it
		return nil, err
	}
	g := &group{}
	if err := guard.Start(); err == nil {
		g.guard, g.id = guard, guard.Process.Pid
	} else if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	cmd.SysProcAttr.Setpgid, cmd.SysProcAttr.Pgid = true, g.id
	if err := cmd.Start(); err != nil {
		g.kill()
		return nil, err
	}
	if g.guard == nil {
		g.id = cmd.Process.Pid
	}
	return g, nil
}

func (g *group) kill() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.id == 0 {
		return
	}
	_ = syscall.Kill(-g.id, syscall.SIGKILL) // fails only if the group is empty
	g.id = 0
	if g.guard != nil {
		_ = g.guard.Wait()
	}
}

func (g *group) suspend() (resume func()) {
	g.signal(syscall.SIGSTOP)
	if g.guard != nil {
		_ = g.guard.Process.Signal(syscall.SIGCONT) // it must go on watching
	}
	return func() { g.signal(syscall.SIGCONT) }
}

func (g *group) signal(signal syscall.Signal) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.id != 0 {
		_ = syscall.Kill(-g.id, signal)
	}
}

func dropPrivileges(cmd *exec.Cmd) error {
	nobody, err := user.Lookup("nobody")
	if err != nil {
		return err
	}
	uid, _ := strconv.Atoi(nobody.Uid) // both are numbers on Unix
	gid, _ := strconv.Atoi(nobody.Gid)
	cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	return os.Chown(cmd.Dir, uid, gid)
}
