// Package process starts nodes and other child processes for "writ chaos", the tests and the benchmarks. It reserves
// their ports, builds a node's flags, and waits for its readiness. No child of [Start] outlives its parent, even if the
// parent is killed.
package process

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// Command describes a process.
type Command struct {
	Args []string
	// Env is added to this process's environment.
	Env []string
	// Dir is the working directory. The default is that of this process.
	Dir string
	// Input is the standard input.
	Input io.Reader
	// Log is the file to which [Start] appends the output.
	Log string
	// Files become the file descriptors from 3 on.
	Files []*os.File
	// Unprivileged is for servers that refuse to run as root. It lets root run them as "nobody", who then owns Dir.
	Unprivileged bool
}

func (c Command) prepare(ctx context.Context) (*exec.Cmd, error) {
	cmd := exec.CommandContext(ctx, c.Args[0], c.Args[1:]...)
	cmd.Dir, cmd.Env, cmd.Stdin, cmd.ExtraFiles = c.Dir, append(os.Environ(), c.Env...), c.Input, c.Files
	cmd.SysProcAttr = &syscall.SysProcAttr{}
	if c.Unprivileged && os.Getuid() == 0 {
		return cmd, dropPrivileges(cmd)
	}
	return cmd, nil
}

// Run runs a short command to its end, and returns its standard output. An error quotes the command and its output.
func Run(ctx context.Context, c Command) (string, error) {
	cmd, err := c.prepare(ctx)
	if err != nil {
		return "", err
	}
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%q: %w: %.10000s%s", c.Args, err, out, bytes.TrimSpace(exit.Stderr))
	}
	return string(out), err
}

// Process is a started command. When it exits, the processes that it has started are killed.
type Process struct {
	cmd   *exec.Cmd
	log   string
	group *group
	ended chan struct{}
}

// Start starts a command in a process group of its own, so that the terminal's signals do not reach it.
func Start(c Command) (*Process, error) {
	cmd, err := c.prepare(context.Background())
	if err != nil {
		return nil, err
	}
	log, err := os.OpenFile(c.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	note(log, "start", fmt.Sprintf("%q", c.Args))
	cmd.Stdout, cmd.Stderr = log, log
	p := &Process{cmd: cmd, log: c.Log, ended: make(chan struct{})}
	if p.group, err = startGroup(p.cmd); err != nil {
		return nil, errors.Join(err, log.Close())
	}
	go func() {
		_ = p.cmd.Wait() // Wait returns the state
		p.group.kill()
		note(log, "ended", p.cmd.ProcessState.String())
		_ = log.Close()
		close(p.ended)
	}()
	return p, nil
}

// note adds a line to a process's log. A log that cannot be written is no reason to stop.
func note(log io.Writer, what, text string) {
	_, _ = fmt.Fprintf(log, "--- %s %s %s\n", what, time.Now().Format(time.RFC3339Nano), text)
}

// PID returns the process id.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Ended is closed when the process has exited.
func (p *Process) Ended() <-chan struct{} { return p.ended }

// Wait returns how the process has exited.
func (p *Process) Wait() *os.ProcessState {
	<-p.ended
	return p.cmd.ProcessState
}

// Running reports whether the process has not exited yet. It is false for nil.
func (p *Process) Running() bool {
	if p == nil {
		return false
	}
	select {
	case <-p.ended:
		return false
	default:
		return true
	}
}

// Err returns nil while the process runs. After that, it describes the exit and quotes the last output.
func (p *Process) Err() error {
	if p.Running() {
		return nil
	}
	return fmt.Errorf("the process has exited (%v); %s ends with:\n%s", p.Wait(), filepath.Base(p.log), Output(p.log, 20))
}

// Await calls check at an interval until it succeeds. It fails if the process exits or ctx ends first.
func (p *Process) Await(ctx context.Context, interval time.Duration, check func(context.Context) error) error {
	for err := check(ctx); err != nil; err = check(ctx) {
		select {
		case <-ctx.Done():
			return errors.Join(ctx.Err(), err)
		case <-p.ended:
			return p.Err()
		case <-time.After(interval):
		}
	}
	return nil
}

// Signal sends a signal to the process, but not to its children. It does nothing after the exit.
func (p *Process) Signal(signal os.Signal) error {
	if err := p.cmd.Process.Signal(signal); !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	return nil
}

// Kill sends SIGKILL to the process and its children, and waits for its exit. It does nothing for nil.
func (p *Process) Kill() {
	if p != nil {
		p.group.kill()
		_ = p.cmd.Process.Kill() // it may have left the group
		<-p.ended
	}
}

// Stop sends a signal, and returns how the process has exited. It kills the process after the grace period.
func (p *Process) Stop(signal os.Signal, grace time.Duration) *os.ProcessState {
	_ = p.Signal(signal) // if that fails, the process is killed
	defer time.AfterFunc(grace, p.Kill).Stop()
	return p.Wait()
}

// Suspend stops the process and its children until resume is called.
func (p *Process) Suspend() (resume func()) { return p.group.suspend() }

// Tail returns the last lines of a log, or the reason why it cannot be read.
func Tail(log string, lines int) string {
	const maxBytes = 256 << 10
	f, err := os.Open(log)
	if err != nil {
		return err.Error()
	}
	defer func() { _ = f.Close() }()
	_, _ = f.Seek(-maxBytes, io.SeekEnd) // a shorter file is read from its start
	text, err := io.ReadAll(f)
	if err != nil {
		return err.Error()
	}
	all := bytes.Split(bytes.TrimRight(text, "\n"), []byte("\n"))
	return string(bytes.Join(all[max(0, len(all)-lines):], []byte("\n")))
}

// Output returns the last lines that the latest process has written to a log.
func Output(log string, lines int) string {
	text := Tail(log, lines+1)
	if at := strings.LastIndex(text, "--- start "); at >= 0 {
		_, text, _ = strings.Cut(text[at:], "\n")
	}
	text, _, _ = strings.Cut(text, "--- ended ")
	return strings.TrimRight(text, "\n")
}
