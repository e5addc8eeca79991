package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"writ/internal/tools/process"
	nodev1 "writ/proto/writ/node/v1"
)

// run is one measurement, with new processes and an empty directory.
type run struct {
	options
	server      string // the binary of Writ's nodes
	checkout    string // the directory with the workers and their libraries
	nodeFlags   []string
	credentials *credentials // nil for an open cluster
	log         string       // the file with the output of all servers
	processes   []*process.Process
	postgres    *process.Process
	nodes       []*process.Process        // those of Writ
	admin       nodev1.AdminServiceClient // nil for other systems
	grpc, http  []string                  // the addresses of Writ's nodes
	further     map[string]figures        // of the loads after the first, by the suffix of their names
}

// runOnce returns the figures of a row's loads, by the suffix of their names.
func runOnce(ctx context.Context, o options, row row) (f map[string]figures, err error) {
	r := &run{options: o, server: o.writ, checkout: ".", further: map[string]figures{}}
	if r.dir, err = os.MkdirTemp(o.dir, "writ-peers-"); err != nil {
		return f, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(r.dir)) }()
	r.log = filepath.Join(r.dir, "log")
	defer r.stop()
	ctx, cancel := context.WithTimeout(ctx, 16*(o.warmup+o.duration)+5*time.Minute)
	defer cancel()
	first, err := row.measure(ctx, r)
	if err != nil {
		return f, fmt.Errorf("%w\n%s", err, process.Tail(r.log, 20))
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

// start runs a server until the run ends.
func (r *run) start(c process.Command) (*process.Process, error) {
	c.Log = r.log
	p, err := process.Start(c)
	if err == nil {
		r.processes = append(r.processes, p)
	}
	return p, err
}

func ownBinary() string { return fmt.Sprintf("/proc/%d/exe", os.Getpid()) }

// startChild runs one of this program's own servers. The wrapper is nil for one that runs where the clients do.
func (r *run) startChild(wrapper []string, args ...string) error {
	_, err := r.start(process.Command{Args: slices.Concat(wrapper, []string{ownBinary(), "child"}, args), Env: []string{entitiesEnv + "=" + strconv.Itoa(r.entities)}})
	return err
}

// startThree starts a cluster of a server that is linked in.
func startThree(role string) func(*run) ([]string, error) {
	return func(r *run) (endpoints []string, err error) {
		members := []string{r.addressOn(0), r.addressOn(1), r.addressOn(2)}
		for i, member := range members {
			endpoints = append(endpoints, r.addressOn(i))
			err = errors.Join(err, r.startChild(r.on(i), append([]string{role, filepath.Join(r.dir, fmt.Sprint("n", i+1)), endpoints[i], member}, members...)...))
		}
		return endpoints, err
	}
}

// memberIndex returns the position of a node of Writ or of a member of a peer, whose names count from "n1".
func memberIndex(name string) (i int, err error) {
	if _, err = fmt.Sscanf(name, "n%d", &i); err != nil {
		return 0, fmt.Errorf("the leader %q: %w", name, err)
	}
	return i - 1, nil
}

func (r *run) stop() {
	if r.postgres != nil {
		r.postgres.Stop(syscall.SIGQUIT, time.Minute) // it frees its shared memory
	}
	for _, p := range r.processes {
		p.Kill()
	}
}

// processorSeconds is what the servers and their children have used so far.
func (r *run) processorSeconds() float64 { return processorSeconds(r.processes) }

// workerSeconds is the part of that which Writ's nodes have not used.
func (r *run) workerSeconds() float64 {
	return processorSeconds(slices.DeleteFunc(slices.Clone(r.processes), func(p *process.Process) bool { return slices.Contains(r.nodes, p) }))
}

func processorSeconds(processes []*process.Process) (seconds float64) {
	own := map[string]bool{}
	for _, p := range processes {
		own[strconv.Itoa(p.PID())] = true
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
