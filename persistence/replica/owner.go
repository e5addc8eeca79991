package replica

import (
	"fmt"
	"strings"

	"writ/persistence/replica/internal/raftlog"
)

const (
	// stableOwner is the key under which the node's Raft log stores its owner: the node, incarnation and
	// cluster that the log belongs to.
	stableOwner = "writ/owner"
	// takenOver is appended to the owner's name in the Raft log (see stableOwner), to lock out old binaries
	// that use replication protocol 1. Such a binary does not recognize the longer name as its own. It
	// refuses the directory and prints the name, whose suffix tells the operator what to do. The text is part
	// of the disk format: if one word changes, the data directories of earlier releases no longer open.
	takenOver = " under a newer version of the program (replication protocol 2: start that version, or restore the copies of all data folders from before the upgrade)"
	// takeOverBytes is the free disk space that is required to convert the log of an older version. It is
	// enough for the first elections after the upgrade.
	takeOverBytes = raftlog.MemTableBytes
)

// checkOwner refuses a Raft log that belongs to another node, incarnation or cluster, because this node must
// not take over the votes and acknowledgements in it. It returns a function that records this node as the
// owner. The caller must call that function after all other checks have passed.
//
// That function also converts a log that an older version of Writ wrote with replication protocol 1, because
// only the record of the owner has to change. The stored entries, votes and snapshots keep their meaning, so
// for Raft the upgrade is only a restart of all nodes.
func (h *Host) checkOwner(log *raftlog.Store, dir string) (takeOwnership func(), err error) {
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
