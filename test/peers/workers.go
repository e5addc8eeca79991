package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
)

// These name the rows of "make peers-workers", whose program is test/workerbench.
const (
	compiledKind = "compiled kind"
	goWorker     = "Go worker"
	pythonWorker = "Python worker"
	nodeWorker   = "Node.js worker"
	largeStates  = ", 4 kB states"
)

func workerRows(program string) []row {
	python, node := []string{"python3", "test/workerbench/account.py"}, []string{"node", "test/workerbench/account.mjs"}
	return []row{
		{compiledKind, withWorker("small", nil)},
		{goWorker, withWorker("small", []string{program, "worker", "small"})},
		{pythonWorker, withWorker("small", python)},
		{nodeWorker, withWorker("small", node)},
		{onPostgres, peer("postgres", startPostgres)},
		{compiledKind + oneHotEntity, withWorker("small", nil, "--entities=1")},
		{goWorker + oneHotEntity, withWorker("small", []string{program, "worker", "small"}, "--entities=1")},
		{pythonWorker + oneHotEntity, withWorker("small", python, "--entities=1")},
		{compiledKind + largeStates, withWorker("large", nil)},
		{goWorker + largeStates, withWorker("large", []string{program, "worker", "large"})},
	}
}

// withWorker measures one node whose accounts are run by the given worker, or compiled in if that is nil. The
// figure for CPU is that of the node alone.
func withWorker(size string, worker []string, flags ...string) func(context.Context, *run) (figures, error) {
	return func(ctx context.Context, r *run) (figures, error) {
		role := "remote"
		if worker == nil {
			role = "compiled"
		}
		grpc, http, gossip := r.address(), r.address(), r.address()
		if err := r.start(exec.Command(r.writ, role, size, "serve", "--cluster", "peers", "--id", "n1", "--dir", filepath.Join(r.dir, "n1"),
			"--grpc", grpc, "--http", http, "--http-api", "on", "--gossip", gossip, "--raft", r.address(), "--initial-nodes", "n1", "--join", gossip)); err != nil {
			return figures{}, err
		}
		steps := [][]string{{"health", "--http", http, "--wait", "30s"}}
		if worker != nil {
			steps = append(steps, slices.Concat([]string{"deploy", "--addr", grpc, "--"}, worker))
			cmd := exec.Command(worker[0], worker[1:]...)
			cmd.Env = append(os.Environ(), "WRIT_URL=http://"+http)
			if err := r.start(cmd); err != nil {
				return figures{}, err
			}
		}
		for _, step := range steps {
			if out, err := exec.CommandContext(ctx, r.writ, slices.Concat([]string{role, size}, step)...).CombinedOutput(); err != nil {
				return figures{}, fmt.Errorf("writ %s: %w: %s", step[0], err, out)
			}
		}
		return bench(ctx, r, []string{"compiled", size}, []string{grpc}, flags)
	}
}
