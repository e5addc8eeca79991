package node

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"

	"writ/persistence/replica"
)

// ErrMemoryLost is wrapped by what Failed yields when the node's log or its replica
// of the meta group turns out to be damaged. That is noted in the data directory: stop
// the node and start it again, in this process or another, and it sets the damaged
// data aside and is taken in again by its cluster.
var ErrMemoryLost = errors.New("the node must start again")

// recordCorruption records log corruption for the next start. Other errors it returns as
// they are.
func (n *Node) recordCorruption(err error) error {
	loss, lost := errors.AsType[*replica.LogCorruptionError](err)
	if !lost {
		return err
	}
	n.log.Error("the log is corrupt, so this node no longer knows its votes and acknowledgements: its data will be moved to quarantine", slog.Any("reason", loss))
	if noteErr := n.local.Identity.NoteLoss(loss.Reason); noteErr != nil {
		return errors.Join(err, noteErr)
	}
	if loss.InUse {
		return fmt.Errorf("restart the process to move the damaged data to quarantine: %w", err)
	}
	return fmt.Errorf("%w: %w", ErrMemoryLost, err)
}

// pruneQuarantine says at the start what was set aside, now or before, and deletes
// what is too much of it. Trouble with it keeps no node from starting.
func (n *Node) pruneQuarantine() {
	pruneErr := n.local.Identity.Prune()
	directories, listErr := n.local.Identity.Quarantine()
	if err := cmp.Or(pruneErr, listErr); err != nil {
		n.log.Warn("cannot clean up the quarantine; check the quarantine directory inside the data directory", slog.Any("error", err))
	}
	for _, directory := range directories {
		n.log.Warn("damaged data was moved to quarantine; delete it once the node is ready and you no longer need it", slog.String("folder", directory))
	}
}
