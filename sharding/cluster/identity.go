package cluster

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/gofrs/flock"

	"writ/base/format"
	"writ/base/system"
)

// Identity is a node's persistent identity, which is stored in its data directory. It consists of the node's
// name, its incarnation and its cluster. The incarnation is generated when the directory is first used, so a
// node with a new disk is a new incarnation.
//
// A node starts without a cluster. It then either joins an existing cluster, or promises to form a new one
// with other nodes. Once it is a member, it stays one permanently. While a cluster is being formed, its first
// node also stores the initial members of the meta group. A member that loses its Raft log becomes a new
// incarnation, and waits for its cluster to admit it.
//
// Every change is atomic, and is on disk before the method returns. Identity is safe for concurrent use.
type Identity struct {
	dir  string
	lock *flock.Flock

	mu     sync.Mutex // guards record
	record identityRecord
	fault  func(step string) error // lets tests fail a step of a write
}

// identityRecord is the content of the identity file.
type identityRecord struct {
	Format      int      `json:"format"`
	Name        string   `json:"name"`
	Incarnation string   `json:"incarnation"`
	ClusterName string   `json:"cluster_name,omitempty"`
	ClusterID   string   `json:"cluster_id,omitempty"`
	ListHash    string   `json:"list_hash,omitempty"` // in hex, the hash of the list of nodes that are to form the cluster
	Member      bool     `json:"member,omitempty"`
	Bootstrap   []Server `json:"bootstrap,omitempty"`
	// ActiveFormat is the newest active format that the node has seen. The directory may hold data of this
	// format.
	ActiveFormat uint32 `json:"active_format,omitempty"`
	HeldData     bool   `json:"held_data,omitempty"`
	Loss         *loss  `json:"loss,omitempty"` // replaced as a whole, never modified
	// ReplacedBy is set if this node's cluster has been replaced by a restored cluster. It is the id of the
	// restored cluster.
	ReplacedBy string `json:"replaced_by,omitempty"`
	// MetTwin is described at [Identity.NoteTwin].
	MetTwin bool `json:"met_twin,omitempty"`
}

const (
	identityFile   = "node.json"
	identityLock   = "lock"
	identityFormat = 1
)

// OpenIdentity locks the data directory and reads its identity. It creates the directory and the identity if
// they do not exist. It fails if the directory is in use by another process, belongs to a node of another
// name, was written by a newer binary, is not writable, or holds data but no identity.
func OpenIdentity(dir, name string) (*Identity, error) {
	id, err := lockDir(dir)
	if err != nil {
		return nil, err
	}
	if err := id.load(name); err != nil {
		return nil, errors.Join(err, id.Close())
	}
	return id, nil
}

func lockDir(dir string) (*Identity, error) {
	if err := system.MkdirAllSynced(dir, 0o750); err != nil {
		return nil, dirError(dir, err)
	}
	lock := flock.New(filepath.Join(dir, identityLock))
	switch locked, err := system.AwaitLock(lock.TryLock); {
	case err != nil:
		return nil, dirError(dir, err)
	case !locked:
		return nil, fmt.Errorf("data directory %s is in use by another process: stop that process or choose another directory", dir)
	}
	return &Identity{dir: dir, lock: lock}, nil
}

func (id *Identity) load(name string) error {
	if err := checkRestored(id.dir); err != nil {
		return err
	}
	record, err := readIdentity(filepath.Join(id.dir, identityFile))
	switch {
	case errors.Is(err, os.ErrNotExist):
		return id.create(name)
	case err != nil:
		return err
	case record.ReplacedBy != "":
		return errReplaced(id.dir, record)
	case record.Name != name:
		return fmt.Errorf("data directory %s belongs to node %q and this node is %q: give each node a directory of its own", id.dir, record.Name, name)
	}
	if err := cmp.Or(format.Check("data directory "+id.dir, record.ActiveFormat), checkClone(id.dir, record)); err != nil {
		return err
	}
	id.record = record
	// Rewrite the identity file to test that the directory is writable. It is better to fail now than later,
	// while a cluster is being formed.
	if err := id.write(record); err != nil {
		return err
	}
	return id.moveToQuarantine()
}

func (id *Identity) create(name string) error {
	for _, data := range dataDirs() {
		switch empty, err := isEmpty(filepath.Join(id.dir, data)); {
		case errors.Is(err, fs.ErrNotExist), empty && err == nil: // accept an empty directory, which may be the mount point of a separate disk
		case err != nil:
			return dirError(id.dir, err)
		default:
			return fmt.Errorf("data directory %s holds data (%s) but no %s: restore that file, or clear the directory to let the node join again", id.dir, data, identityFile)
		}
	}
	incarnation, err := randomHex()
	if err != nil {
		return err
	}
	return id.write(identityRecord{Format: identityFormat, Name: name, Incarnation: incarnation})
}

func randomHex() (string, error) {
	b := make([]byte, 8)
	if _, err := rand.Read(b); err != nil {
		return "", fmt.Errorf("generate random bytes: %w", err)
	}
	return hex.EncodeToString(b), nil
}

// Name is the node's name.
func (id *Identity) Name() string { return id.snapshot().Name }

// Incarnation returns the 16 hex digits that identify this data directory.
func (id *Identity) Incarnation() string { return id.snapshot().Incarnation }

// UseClusterName records the cluster name that the node is configured with. Once the node has joined a
// cluster or promised to form one, a different name is an error. The node would otherwise serve that
// cluster's data under the wrong name.
func (id *Identity) UseClusterName(name string) error {
	return id.change(func(r *identityRecord) error {
		if r.ClusterID != "" && r.ClusterName != "" && r.ClusterName != name {
			return fmt.Errorf("data directory %s belongs to cluster %q but this node is configured for cluster %q: give each cluster its own directories", id.dir, r.ClusterName, name)
		}
		r.ClusterName = name
		return nil
	})
}

// NoteFormat records the cluster's active format, so that a binary that cannot read that format refuses the
// directory before it changes anything.
func (id *Identity) NoteFormat(active uint32) error {
	return id.change(func(r *identityRecord) error {
		r.ActiveFormat = max(r.ActiveFormat, active)
		return nil
	})
}

// ClusterID returns the id of the cluster that the node belongs to, or that it has agreed to form with other
// nodes. It returns "" if there is neither.
func (id *Identity) ClusterID() string { return id.snapshot().ClusterID }

// Member reports whether the node has become a member of its cluster. It is false if the node has agreed to
// form a new cluster with other nodes, but has not joined that cluster yet.
func (id *Identity) Member() bool { return id.snapshot().Member }

// HeldData reports whether the node has created a Raft log since it got its current incarnation. If it
// returns true but the log is missing, the node has forgotten its votes and the entries that it acknowledged.
func (id *Identity) HeldData() bool { return id.snapshot().HeldData }

// NoteData permanently records that this incarnation of the node has a Raft log. Call it after creating the
// log and before writing to it. If it were called earlier, a crash could make a log that never existed look
// lost. If it were called later, the loss of a log with entries could go undetected.
func (id *Identity) NoteData() error {
	return id.change(func(r *identityRecord) error {
		r.HeldData = true
		return nil
	})
}

// InPlace returns an error if the data directory was deleted, moved or replaced after it was opened. Further
// writes would then go to files that the next start cannot find. To detect a replacement, InPlace checks that
// the lock file in the directory is still the one that OpenIdentity opened.
func (id *Identity) InPlace() error {
	opened, err := id.lock.Stat()
	if err != nil {
		return fmt.Errorf("data directory %s: %w", id.dir, err)
	}
	for _, name := range []string{identityLock, identityFile} {
		found, err := os.Stat(filepath.Join(id.dir, name))
		switch {
		case errors.Is(err, os.ErrNotExist):
			return fmt.Errorf("data directory %s was deleted or moved while the node ran (%s is gone): move it back unchanged, or start the node on an empty directory to let it join again", id.dir, name)
		case err != nil:
			return nil // ignore a disk error, which other checks report
		case name == identityLock && !os.SameFile(opened, found):
			return fmt.Errorf("data directory %s was replaced by another one while the node ran: move the original back, or start the node on an empty directory to let it join again", id.dir)
		}
	}
	return nil
}

func (id *Identity) snapshot() identityRecord {
	id.mu.Lock()
	defer id.mu.Unlock()
	r := id.record
	r.Bootstrap = slices.Clone(r.Bootstrap)
	return r
}

// change calls the function "step" to modify a copy of the identity record. If the copy then differs from the
// record, change writes it to disk and makes it the current record.
func (id *Identity) change(step func(*identityRecord) error) error {
	id.mu.Lock()
	defer id.mu.Unlock()
	next := id.record
	next.Bootstrap = slices.Clone(next.Bootstrap)
	if err := step(&next); err != nil {
		return err
	}
	if next.equal(id.record) {
		return nil
	}
	return id.write(next)
}

func (r identityRecord) equal(other identityRecord) bool {
	same := slices.Equal(r.Bootstrap, other.Bootstrap) && r.ClusterName == other.ClusterName &&
		r.ActiveFormat == other.ActiveFormat && r.HeldData == other.HeldData && r.Loss == other.Loss && r.ReplacedBy == other.ReplacedBy
	return same && r.ClusterID == other.ClusterID && r.ListHash == other.ListHash && r.Member == other.Member && r.MetTwin == other.MetTwin
}

// promise records on disk that the node has agreed to form the given cluster, with the list of initial nodes
// whose hash is listHash. It fails if the node has already agreed to a different cluster or list.
func (id *Identity) promise(clusterID, listHash string) error {
	return id.change(func(r *identityRecord) error {
		if r.ClusterID != "" && (r.ClusterID != clusterID || r.ListHash != listHash) {
			return fmt.Errorf("node %s is bound to cluster %s", r.Name, r.ClusterID)
		}
		r.ClusterID, r.ListHash = clusterID, listHash
		return nil
	})
}

// found stores the meta group's first configuration. The node that founds the cluster calls it once all
// initial nodes have promised to take part.
func (id *Identity) found(bootstrap []Server) error {
	return id.change(func(r *identityRecord) error {
		if r.Member || r.ClusterID == "" {
			return errors.New("cannot form a cluster: this node has not agreed to form one")
		}
		r.Bootstrap = bootstrap
		return nil
	})
}

// join records that the node is a member of the given cluster. It also clears the stored bootstrap
// configuration of the meta group, which is no longer needed.
func (id *Identity) join(clusterID string) error {
	return id.change(func(r *identityRecord) error {
		if r.ClusterID != "" && r.ClusterID != clusterID {
			return fmt.Errorf("node %s is bound to cluster %s, not to %s", r.Name, r.ClusterID, clusterID)
		}
		r.ClusterID, r.Member, r.Bootstrap = clusterID, true, nil
		return nil
	})
}

// Close unlocks the data directory.
func (id *Identity) Close() error {
	if err := id.lock.Close(); err != nil {
		return fmt.Errorf("unlock %s: %w", id.dir, err)
	}
	return nil
}
