package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// run is one measurement, with new processes and an empty directory.
type run struct {
	options
	server     string   // the binary of Writ's nodes
	output     *os.File // of all servers
	processes  []*exec.Cmd
	grpc, http []string           // the addresses of Writ's nodes
	further    map[string]figures // of the loads after the first, by the suffix of their names
}

// runOnce returns the figures of a row's loads, by the suffix of their names.
func runOnce(ctx context.Context, o options, row row) (f map[string]figures, err error) {
	r := &run{options: o, server: o.writ, further: map[string]figures{}}
	if r.dir, err = os.MkdirTemp(o.dir, "writ-peers-"); err != nil {
		return f, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(r.dir)) }()
	if r.output, err = os.Create(filepath.Join(r.dir, "output")); err != nil {
		return f, err
	}
	defer r.stop()
	ctx, cancel := context.WithTimeout(ctx, 16*(o.warmup+o.duration)+5*time.Minute)
	defer cancel()
	first, err := row.measure(ctx, r)
	if err != nil {
		said, _ := os.ReadFile(r.output.Name())
		return f, fmt.Errorf("%w\n%s", err, said[max(0, len(said)-2000):])
	}
	if first != (figures{}) {
		r.further[""] = first
	}
	return r.further, nil
}

// address gives out the next port.
func (r *run) address() string {
	r.port++
	return fmt.Sprint("127.0.0.1:", r.port-1)
}

// start runs a server until the run, or this process, ends. Pdeathsig says how to end it.
func (r *run) start(cmd *exec.Cmd) error {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	}
	cmd.Stdout, cmd.Stderr = r.output, r.output
	if err := cmd.Start(); err != nil {
		return err
	}
	r.processes = append(r.processes, cmd)
	return nil
}

// startChild runs one of this program's own servers, with a command that newCommand creates.
func (r *run) startChild(newCommand func(args ...string) *exec.Cmd, args ...string) error {
	cmd := newCommand(append([]string{fmt.Sprintf("/proc/%d/exe", os.Getpid()), "child"}, args...)...)
	cmd.Env = append(os.Environ(), entitiesEnv+"="+strconv.Itoa(r.entities))
	return r.start(cmd)
}

// startThree starts a cluster of a server that is linked in.
func startThree(role string) func(*run) ([]string, error) {
	return func(r *run) (endpoints []string, err error) {
		members := []string{r.addressOn(0), r.addressOn(1), r.addressOn(2)}
		for i, member := range members {
			endpoints = append(endpoints, r.addressOn(i))
			err = errors.Join(err, r.startChild(r.on(i), append([]string{role, filepath.Join(r.dir, fmt.Sprint("n", i)), endpoints[i], member}, members...)...))
		}
		return endpoints, err
	}
}

func (r *run) stop() {
	for _, cmd := range slices.Backward(r.processes) {
		_ = cmd.Process.Signal(cmd.SysProcAttr.Pdeathsig)
		_ = cmd.Wait() // reports the signal
	}
	_ = r.output.Close()
}

// processorSeconds is what the servers and their children have used so far.
func (r *run) processorSeconds() (seconds float64) {
	own := map[string]bool{}
	for _, cmd := range r.processes {
		own[strconv.Itoa(cmd.Process.Pid)] = true
	}
	paths, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, path := range paths {
		stat, _ := os.ReadFile(path) // the process may have ended
		pid, _, _ := strings.Cut(string(stat), " ")
		// After the name: state, parent, ..., and from 11 on four times in hundredths of a second.
		fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
		if len(fields) < 15 || !own[pid] && !own[fields[1]] {
			continue
		}
		for _, field := range fields[11:15] {
			ticks, _ := strconv.ParseFloat(field, 64)
			seconds += ticks / 100
		}
	}
	return seconds
}

// eventually tries until it works or ctx ends.
func eventually(ctx context.Context, try func() error) error {
	for {
		err := try()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(50 * time.Millisecond):
		}
	}
}
