package replica

import (
	"fmt"
	"strings"

	"writ/persistence/replica/internal/raftlog"
)

const (
	// stableOwner names the value that says whose log this is.
	stableOwner = "writ/owner"
	// takenOver ends that value. A program with the first replication protocol finds an
	// owner that is not its own, refuses the directory and prints this. It is a disk format:
	// if one word changes, the data directories of earlier releases no longer open.
	takenOver = " under a newer version of the program (replication protocol 2: start that version, or restore the copies of all data folders from before the upgrade)"
	// takeOverBytes is the disk space that a log needs for the first elections.
	takeOverBytes = raftlog.MemTableBytes
)

// checkOwner refuses the log of another node, incarnation or cluster: their votes
// and acknowledgements are not this node's, and the numbers of replicas are alike
// everywhere. It returns what makes the log this program's, to be called when it has
// passed all checks.
//
// A log of the first replication protocol is taken over by that one write. Entries,
// votes, configurations and snapshots are stored as they were and mean what they meant,
// so for Raft the upgrade is a restart of all nodes, in whatever state each of them was.
func (h *Host) checkOwner(log *raftlog.Store, dir string) (claim func(), err error) {
	self := fmt.Sprintf("node %s, incarnation %s, of cluster %s", h.config.Node, h.config.Incarnation, h.config.ClusterID)
	l := log.NodeValues()
	write := func() { l.Put(stableOwner, []byte(self+takenOver)) }
	switch owner := string(l.Value(stableOwner)); owner {
	case self + takenOver:
		return func() {}, nil
	case "":
		return write, nil
	case self:
		if err := h.config.CheckSpace(takeOverBytes); err != nil {
			return nil, fmt.Errorf("data directory %s is of an older version of Writ, and there is not enough free space to convert it: %s; free some space, or start the older version again", h.config.Dir, err.Error())
		}
		return func() {
			write()
			h.logger.Info("converting the data directory of an older version: that version can no longer open it")
		}, nil
	default:
		return nil, fmt.Errorf("the log in %s belongs to %s, and this is %s: bring this node's own log back", dir, strings.TrimSuffix(owner, takenOver), self)
	}
}
