package pages_test

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// machine is where a page's reader types: a shell in namespaces of its own, so that
// nothing typed there reaches another process, and all of it ends with the shell.
type machine struct {
	dir   string // /pages on the machine
	shell *exec.Cmd
	in    io.WriteCloser
	out   *bufio.Reader
}

// place says what a machine is made of.
type place struct {
	name        string
	network     []string // the beginning of a command line that enters its network
	alone       bool     // it has a loopback of its own and nothing else
	hosts       string   // its /etc/hosts; empty: the test's own
	directories []string // its own directories below the root
	path        string   // a directory that comes first in its PATH
}

// newMachine starts a machine; it ends with the test.
func newMachine(t *testing.T, program string, p place) *machine {
	t.Helper()
	m := &machine{dir: t.TempDir()}
	if p.hosts != "" {
		write(t, filepath.Join(m.dir, "hosts"), p.hosts)
	}
	script, err := filepath.Abs("machine.sh")
	if err != nil {
		t.Fatal(err)
	}
	line := append(p.network, "bash", script, p.name, m.dir, program)
	line = append(line, p.directories...)
	m.shell = exec.Command(line[0], line[1:]...)
	m.shell.Env = readersEnv()
	if p.path != "" {
		m.shell.Env = append(m.shell.Env, "PATH="+p.path+":"+os.Getenv("PATH"))
	}
	// The first process of a process namespace takes all others with it when it ends.
	m.shell.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWPID | syscall.CLONE_NEWUTS, Pdeathsig: syscall.SIGKILL,
	}
	if p.alone {
		m.shell.SysProcAttr.Cloneflags |= syscall.CLONE_NEWNET
	}
	log, err := os.Create(filepath.Join(m.dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = log.Close() }()
	m.shell.Stderr = log
	if m.in, err = m.shell.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	out, err := m.shell.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	m.out = bufio.NewReader(out)
	if err := m.shell.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = m.shell.Process.Kill() // it may have ended
		_ = m.shell.Wait()
	})
	session, err := os.ReadFile("session.sh")
	if err != nil {
		t.Fatal(err)
	}
	if !m.do(string(session)) {
		t.Fatalf("%s cannot be made: %s", p.name, m.read("log"))
	}
	return m
}

// readersEnv is the test's environment without what make and Writ's tests add to it.
func readersEnv() []string {
	var env []string
	for _, v := range os.Environ() {
		if !strings.HasPrefix(v, "MAKE") && !strings.HasPrefix(v, "MFLAGS") && !strings.HasPrefix(v, "WRIT_") {
			env = append(env, v)
		}
	}
	return env
}

// limit is for what hangs: on a busy machine a build takes minutes.
const limit = 10 * time.Minute

// do has the shell run commands of the test itself. It reports false if one of them
// failed, or took too long: then the shell has ended, and all that ran on the machine.
func (m *machine) do(commands string) bool {
	defer time.AfterFunc(limit, func() { _ = m.shell.Process.Kill() }).Stop()
	if _, err := fmt.Fprintf(m.in, "%s\necho done\n", commands); err != nil {
		return false
	}
	answer, err := m.out.ReadString('\n')
	return err == nil && answer == "done\n"
}

// read is a file that the machine has written; empty if it has not.
func (m *machine) read(name string) string {
	text, err := os.ReadFile(filepath.Join(m.dir, name))
	if err != nil {
		return ""
	}
	return strings.TrimSpace(strings.ReplaceAll(string(text), "/pages/", ""))
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}
