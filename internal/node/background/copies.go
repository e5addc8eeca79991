package background

import (
	"os"
	"path/filepath"
	"strings"

	"writ/base/problem"
	"writ/internal/node/localnode"
	"writ/persistence/replica"
	writv1 "writ/proto/writ/v1"
)

// copyProblems lists what this node knows about copies of data directories.
func (w *Watcher) copyProblems(p *localnode.Parts) (list []*writv1.Problem) {
	n, here := w.node, &writv1.Subject{Node: w.node.ID}
	if twin, met := n.Gossip.Twin(); met {
		list = append(list, problem.New(problem.NameConflict, here, "another process has started under its name, at %s. It may be a clone of this machine", twin))
	}
	if forked := p.Host.Forked(); len(forked) > 0 {
		list = append(list, problem.New(problem.HistoryForked, here,
			"its history has forked from that of %s, because one side runs on a copy of a data directory. Both keep their data, and ignore each other", strings.Join(forked, ", ")))
	}
	if reasons := w.Survey().possibleLosses; len(reasons) > 0 {
		list = append(list, problem.New(problem.CommandsMayBeLost, here, "%s. See %s", reasons[0], filepath.Join(n.Dir, replica.PossibleLossFile)))
	}
	return list
}

func readPossibleLosses(dir string) []string {
	reasons, err := replica.PossibleLosses(dir)
	if err != nil {
		if _, statErr := os.Stat(filepath.Join(dir, replica.PossibleLossFile)); statErr == nil {
			return []string{"it has recorded a possible loss, which cannot be read: " + err.Error()}
		}
	}
	return reasons
}
