package replica

import (
	"fmt"
	"strings"

	"writ/persistence/replica/internal/raftlog"
)

const (
	// stableOwner is the name of the value in the shared log that records which node, incarnation and cluster
	// the log belongs to.
	stableOwner = "writ/owner"
	// takenOver is appended to the owner that the log records (see stableOwner), to lock out old binaries that
	// speak the first replication protocol. Such a binary takes the longer text for another node's name, so it
	// refuses the directory and prints the text, which tells the operator what to do. The text is a disk
	// format: if one word changes, the data directories of earlier releases no longer open.
	takenOver = " under a newer version of the program (replication protocol 2: start that version, or restore the copies of all data folders from before the upgrade)"
	// takeOverBytes is the free disk space that is required to convert the log of an older version. It is
	// enough for the first elections after the upgrade.
	takeOverBytes = raftlog.MemTableBytes
)

// checkOwner refuses a log that belongs to another node, incarnation or cluster, because this node must not
// take over the votes and acknowledgements in it. It returns a function that records this node as the owner.
// The caller must call that function after all other checks have passed.
//
// Recording the owner is also all that is needed to convert a log of the first replication protocol. The
// stored entries, votes and snapshots keep their meaning, so for Raft the upgrade is only a restart of all
// nodes.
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
