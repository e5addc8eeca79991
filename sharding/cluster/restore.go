package cluster

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofrs/flock"

	"writ/base/system"
)

// restoringDir is a subdirectory that exists in a data directory for the duration of a restore.
const restoringDir = "restoring"

// workDir holds the temporary files of a restore. It is on the disk of the shard files, which they become. A node deletes
// whatever has this suffix there when it starts.
const workDir = "shards/restore.new"

// checkRestored refuses a directory whose restore did not finish. A node would otherwise treat it as empty,
// and form a cluster without the data.
func checkRestored(dir string) error {
	if _, err := os.Stat(filepath.Join(dir, restoringDir)); err == nil {
		return fmt.Errorf("data directory %s holds a restore that did not finish: run the restore again, or clear the directory", dir)
	}
	return nil
}

// Restoring is a data directory into which a restore is writing the first node of a new cluster. No node can
// start on that directory until Finish has been called.
type Restoring struct {
	// Self is the node's replica of the meta group.
	Self Server
	// Work is the path of an empty scratch directory inside the data directory, for the restore's temporary
	// files.
	Work string

	id         *Identity
	again      bool // an earlier restore did not finish
	madeShards bool // the directory that holds Work did not exist before
}

// BeginRestore locks a data directory for a restore. It refuses a directory that already holds a node's data,
// unless that data is left from an unfinished restore, in which case it deletes the data.
func BeginRestore(dir, name string) (*Restoring, error) {
	id, err := lockDir(dir)
	if err != nil {
		return nil, err
	}
	r := &Restoring{id: id, Work: filepath.Join(dir, workDir), again: checkRestored(dir) != nil}
	r.Self = Server{Node: name, Generation: MetaGeneration}
	if r.Self.Incarnation, err = randomHex(); err == nil {
		err = r.clear()
	}
	if err != nil {
		return nil, errors.Join(err, id.Close())
	}
	return r, nil
}

func (r *Restoring) clear() error {
	dir := r.id.dir
	var found []string
	if _, err := os.Lstat(filepath.Join(dir, identityFile)); err == nil {
		found = append(found, identityFile)
	}
	for _, name := range append(dataDirs(), restoringDir) { // keep the directories themselves, which may be mount points
		entries, err := os.ReadDir(filepath.Join(dir, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return dirError(dir, err)
		}
		for _, e := range slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return e.Name() == "lost+found" }) {
			found = append(found, filepath.Join(name, e.Name()))
		}
	}
	if len(found) > 0 && !r.again {
		return fmt.Errorf("data directory %s already holds a node (%s) and will not be overwritten: give an empty directory", dir, found[0])
	}
	for _, name := range found {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			return dirError(dir, err)
		}
	}
	if err := system.MkdirAllSynced(filepath.Join(dir, restoringDir), 0o750); err != nil {
		return err
	}
	r.madeShards = os.Mkdir(filepath.Dir(r.Work), 0o750) == nil
	return os.Mkdir(r.Work, 0o750)
}

// Finish completes the restore by writing the node's identity as a member of the new cluster.
func (r *Restoring) Finish(clusterID string, activeFormat uint32) error {
	if err := r.id.write(identityRecord{
		Format: identityFormat, Name: r.Self.Node, Incarnation: r.Self.Incarnation,
		ClusterID: clusterID, Member: true, ActiveFormat: activeFormat, HeldData: true,
	}); err != nil {
		return err
	}
	return r.unmark()
}

// Withdraw cleans up after a preview of a restore, which writes only temporary files. It removes
// restoringDir, the directory that marks a restore as unfinished. It keeps that directory if an earlier,
// unfinished restore had created it.
func (r *Restoring) Withdraw() error {
	if r.again {
		return nil
	}
	made := r.Work
	if r.madeShards {
		made = filepath.Dir(r.Work)
	}
	if err := errors.Join(os.RemoveAll(made), system.SyncDir(filepath.Dir(made))); err != nil {
		return err
	}
	return r.unmark()
}

func (r *Restoring) unmark() error {
	return errors.Join(os.RemoveAll(filepath.Join(r.id.dir, restoringDir)), system.SyncDir(r.id.dir))
}

// Close deletes Work and unlocks the data directory.
func (r *Restoring) Close() error { return errors.Join(os.RemoveAll(r.Work), r.id.Close()) }

// OpenStopped reads the identity of a stopped node from its data directory, without changing anything. It
// locks the directory, so that the node cannot start until Close is called.
func OpenStopped(dir string) (*Identity, error) {
	record, err := readIdentity(filepath.Join(dir, identityFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s is not a node's data directory: it has no %s", dir, identityFile)
	} else if err != nil {
		return nil, err
	}
	lock := flock.New(filepath.Join(dir, identityLock), flock.SetFlag(os.O_RDONLY))
	switch locked, err := system.AwaitLock(lock.TryRLock); {
	case errors.Is(err, fs.ErrNotExist): // a quarantine directory has no lock file
	case err != nil:
		return nil, dirError(dir, err)
	case !locked:
		return nil, fmt.Errorf("data directory %s is in use: stop node %s first", dir, record.Name)
	}
	return &Identity{dir: dir, lock: lock, record: record}, nil
}

// NoteReplaced records that a restored cluster has replaced this node's cluster, so that the node does not
// start again. It always returns an error, with which the node must exit.
func (id *Identity) NoteReplaced(by string) error {
	record := id.snapshot()
	record.ReplacedBy = by
	return errors.Join(errReplaced(id.dir, record), id.change(func(r *identityRecord) error {
		r.ReplacedBy = by
		return nil
	}))
}

func errReplaced(dir string, r identityRecord) error {
	return fmt.Errorf(`data directory %s belongs to cluster %s, which a restore or a forced recovery has replaced by cluster %s: keep the directory, since it may hold data that the new cluster lacks, and start this node on an empty one. To go back to its data, run "writ cluster recover"`,
		dir, r.ClusterID, r.ReplacedBy)
}

// NewRestoredID generates the id of a restored or recovered cluster. Its second half is a hash of the first, by which
// other clusters recognize it from its first gossip message on.
func NewRestoredID() (string, error) {
	id, err := randomHex()
	if err != nil {
		return "", err
	}
	return markRestored(id), nil
}

func markRestored(id string) string {
	sum := sha256.Sum256([]byte(id[:8] + "restored"))
	return id[:8] + hex.EncodeToString(sum[:4])
}

// IsRestoredID reports whether a cluster's id is from [NewRestoredID].
func IsRestoredID(id string) bool { return len(id) > 8 && id == markRestored(id) }
