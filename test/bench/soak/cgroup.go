package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
)

// cpuPeriod is the period of a CPU limit in µs, as in Kubernetes.
const cpuPeriod = 100_000

// leastCores is the lowest limit that the kernel accepts.
const leastCores = 0.01

// cpuGroup is a cgroup that limits the CPU time of its processes. Within that limit they take precedence over the
// rest of the machine, so that other work disturbs a measurement less.
type cpuGroup struct {
	dir string
	v2  bool
}

func newCPUGroup(name string) (cpuGroup, error) {
	g, weightFile, weight := cpuGroup{dir: "/sys/fs/cgroup/cpu/" + name}, "cpu.shares", "100000"
	if _, err := os.Stat("/sys/fs/cgroup/cgroup.controllers"); err == nil {
		g, weightFile, weight = cpuGroup{dir: "/sys/fs/cgroup/" + name, v2: true}, "cpu.weight", "10000"
	}
	if err := os.Mkdir(g.dir, 0o755); err != nil {
		return g, fmt.Errorf("%w: this row limits CPUs with cgroups, so run it as root", err)
	}
	return g, g.write(weightFile, weight)
}

func (g cpuGroup) write(file, value string) error {
	return os.WriteFile(filepath.Join(g.dir, file), []byte(value), 0o644)
}

func (g cpuGroup) add(pid int) error { return g.write("cgroup.procs", strconv.Itoa(pid)) }

// enter returns a command that runs the rest of its arguments in the group.
func (g cpuGroup) enter() []string {
	return []string{"/bin/sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, g.dir}
}

// limit sets the group's CPU limit. 0 removes it.
func (g cpuGroup) limit(cores float64) error {
	switch {
	case cores == 0 && g.v2:
		return g.write("cpu.max", "max")
	case cores == 0:
		return g.write("cpu.cfs_quota_us", "-1")
	case g.v2:
		return g.write("cpu.max", fmt.Sprint(int(cores*cpuPeriod), " ", cpuPeriod))
	}
	return g.write("cpu.cfs_quota_us", strconv.Itoa(int(cores*cpuPeriod)))
}

// remove deletes the group, whose processes must have exited.
func (g cpuGroup) remove() error {
	if err := os.Remove(g.dir); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}
