package main

import (
	"cmp"
	"context"
	"slices"

	"writ/internal/tools/process"
)

// These name the rows of "make bench STAGES=peers-workers", whose program is test/bench/workerbench.
const (
	compiledKind = "compiled kind"
	goWorker     = "Go worker"
	pythonWorker = "Python worker"
	nodeWorker   = "Node.js worker"
	largeStates  = ", 4 kB states"
)

func workerRows(program string) []row {
	python, node := []string{"python3", "test/bench/workerbench/account.py"}, []string{"node", "test/bench/workerbench/account.mjs"}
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
		addresses, err := startWrit(ctx, r, 1, role, size)
		if err != nil {
			return figures{}, err
		}
		if worker != nil {
			_, startErr := r.start(process.Command{Args: worker, Env: []string{"WRIT_URL=http://" + r.http[0]}})
			_, err := process.Run(ctx, process.Command{Args: slices.Concat([]string{r.writ, role, size, "deploy", "--addr", addresses[0], "--"}, worker)})
			if err := cmp.Or(startErr, err); err != nil {
				return figures{}, err
			}
		}
		return bench(ctx, r, []string{"compiled", size}, addresses, flags)
	}
}
