package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"time"

	"writ/base/system"
)

// loss records that an incarnation has lost its log, and with it the knowledge of its votes and
// acknowledgements. Recovery has three steps: the loss is recorded, the data is moved to quarantine and a new
// incarnation is generated, and the cluster admits that incarnation. Each step is atomic and is never undone.
type loss struct {
	Reason string `json:"reason"`
	// Directory is the path of the quarantined data, relative to the data directory.
	Directory string `json:"folder"`
	// Former is the incarnation that lost its log. It must never vote again.
	Former string `json:"former"`
	// Promised is true if the node lost its log after it had agreed to form a cluster, but before it became a
	// member. That cluster may never have been formed.
	Promised    bool `json:"promised,omitempty"`
	Quarantined bool `json:"set_aside,omitempty"`
}

// quarantineDir is the subdirectory of the data directory that holds quarantined data, with one directory for
// each time that the node lost its Raft log. They are named NUMBER-TIME-INCARNATION. The number comes first,
// so that they sort correctly even if the clock is wrong.
const quarantineDir = "quarantine"

// quarantineName matches the directories that Writ creates in the quarantine. Other entries are left alone.
var quarantineName = regexp.MustCompile(`^(\d{6})-\d{8}T\d{6}Z-[0-9a-f]{16}$`)

// nextQuarantineName returns the name for a new quarantine directory, given the existing ones.
func nextQuarantineName(existing []string, incarnation string) string {
	number := 1
	if len(existing) > 0 {
		last, _ := strconv.Atoi(quarantineName.FindStringSubmatch(filepath.Base(existing[len(existing)-1]))[1]) // the pattern guarantees six digits
		number = last + 1
	}
	return fmt.Sprintf("%06d-%s-%s", number, time.Now().UTC().Format("20060102T150405Z"), incarnation)
}

// dataDirs returns the subdirectories that hold an incarnation's data. The log is listed first so that it is
// moved to quarantine first. A crash during the move then leaves data without a log, and every version of Writ
// refuses to start on such a data directory.
func dataDirs() []string { return []string{"log", "shards", "meta"} }

// reasonFile is the file in a quarantine directory that explains why the data is there.
const reasonFile = "REASON.txt"

// NoteLoss permanently records that this incarnation has lost its log. The next OpenIdentity moves the data
// to quarantine, unless the directory is a clone. In that case both return an error.
func (id *Identity) NoteLoss(reason string) error {
	if err := id.InPlace(); err != nil {
		return err
	}
	err := id.change(func(r *identityRecord) error {
		switch {
		case r.Loss != nil && !r.Loss.Quarantined:
			return nil // the loss is already recorded
		case r.ClusterID == "":
			return errors.New("the node belongs to no cluster that it could rejoin")
		case r.rejoins():
			return fmt.Errorf("the data directory %s was damaged again before the node had rejoined its cluster: check the disk for faults", id.dir)
		}
		existing, err := id.Quarantine()
		if err != nil {
			return fmt.Errorf("the quarantine cannot be read: %w", err)
		}
		name := nextQuarantineName(existing, r.Incarnation)
		r.Loss = &loss{Reason: reason, Directory: filepath.Join(quarantineDir, name), Former: r.Incarnation, Promised: !r.Member}
		return nil
	})
	return cmp.Or(err, checkClone(id.dir, id.snapshot()))
}

// Loss returns why the node's data was moved to quarantine, and the directory that now holds that data. The
// result ok is true only while the node is waiting to rejoin its cluster.
func (id *Identity) Loss() (reason, directory string, ok bool) {
	r := id.snapshot()
	if !r.rejoins() {
		return "", "", false
	}
	return r.Loss.Reason, filepath.Join(id.dir, r.Loss.Directory), true
}

// rejoins reports whether the node has lost its log and has not been admitted by its cluster since.
func (r identityRecord) rejoins() bool { return r.Loss != nil && r.Loss.Quarantined }

// moveToQuarantine moves the node's data to quarantine and generates a new incarnation. It does nothing
// unless NoteLoss has recorded that the node lost its Raft log. A crash at any point is safe: the identity
// file names the old incarnation until the last step, and a node refuses to run as that incarnation without
// its log.
func (id *Identity) moveToQuarantine() error {
	r := id.record
	if r.Loss == nil || r.Loss.Quarantined {
		return nil
	}
	to := filepath.Join(id.dir, r.Loss.Directory)
	if err := system.MkdirAllSynced(to, 0o750); err != nil {
		return dirError(id.dir, err)
	}
	if err := id.explain(to, r); err != nil {
		return dirError(id.dir, err)
	}
	for _, name := range dataDirs() {
		if err := id.move(name, to); err != nil {
			return err
		}
	}
	if err := errors.Join(system.SyncDir(to), system.SyncDir(id.dir)); err != nil {
		return dirError(id.dir, err)
	}
	incarnation, err := randomHex()
	if err != nil {
		return err
	}
	moved := *r.Loss
	moved.Quarantined = true
	// Mark the new incarnation as a member of its cluster (r.Member), so that the node never takes part in
	// forming a new one.
	r.Incarnation, r.HeldData, r.Member, r.Bootstrap, r.Loss = incarnation, false, true, nil, &moved
	return id.write(r)
}

func (id *Identity) move(name, to string) error {
	if err := id.injectFault("move " + name); err != nil {
		return err
	}
	from, to := filepath.Join(id.dir, name), filepath.Join(to, name)
	info, err := os.Lstat(from)
	switch {
	case errors.Is(err, fs.ErrNotExist): // already moved before a crash
		return nil
	case err != nil:
		return dirError(id.dir, err)
	case info.Mode()&fs.ModeSymlink != 0:
		// Do not move a symbolic link. The node would create a plain directory in its place, and so silently
		// put the new data on a different disk.
		return id.leave(from, to)
	}
	switch err := system.Rename(from, to); {
	// EBUSY and EXDEV mean that the directory is a mount point. ErrExist means that the target already exists,
	// because an operator is moving the data to quarantine by hand.
	case errors.Is(err, syscall.EBUSY), errors.Is(err, syscall.EXDEV), errors.Is(err, fs.ErrExist):
		return id.leave(from, to)
	case err != nil:
		return dirError(id.dir, fmt.Errorf("move the damaged data to quarantine: %w", err))
	}
	return nil
}

// leave handles a data subdirectory that cannot be moved to quarantine because it is a mount point or a
// symbolic link. It leaves the directory in place, and returns an error until an operator has emptied it.
func (id *Identity) leave(from, to string) error {
	empty, err := isEmpty(from)
	switch {
	case err != nil:
		return dirError(id.dir, fmt.Errorf("move the damaged data to quarantine: %w", err))
	case !empty:
		return fmt.Errorf("data directory %s: the content of %s is damaged and cannot be moved to quarantine, because that is a mount point or a link: move all its content to %s or elsewhere, keep the directory or link itself, and restart the node", id.dir, from, to)
	}
	// Sync the directory to make the operator's deletions durable. Otherwise the old log could reappear after
	// a power failure, and be mistaken for the new incarnation's log.
	if err := system.SyncDir(from); err != nil {
		return dirError(id.dir, err)
	}
	return nil
}

// isEmpty reports whether a directory is empty. It ignores lost+found, which many file systems have.
func isEmpty(dir string) (bool, error) {
	entries, err := os.ReadDir(dir)
	return !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != "lost+found" }), err
}

// explain writes two files into the quarantine directory "to": one with the reason for the quarantine, and a
// copy of the identity that the node had when it wrote the data.
func (id *Identity) explain(to string, r identityRecord) error {
	text := fmt.Sprintf("Moved to quarantine by node %s of cluster %s, incarnation %s, for this reason:\n\n%s\n\nThe node rejoins its cluster and replicates from the other nodes. Keep this directory until that\nhas finished. See docs/operate/troubleshooting.md#the-log-is-damaged.\n",
		r.Name, r.ClusterID, r.Loss.Former, r.Loss.Reason)
	r.Loss = nil
	identity, err := encodeIdentity(r)
	if err != nil {
		return err
	}
	return errors.Join(system.WriteFileSynced(filepath.Join(to, reasonFile), []byte(text), 0o640), system.WriteFileSynced(filepath.Join(to, identityFile), identity, 0o640))
}

// rejoined records that the cluster has admitted this node again, after the node lost its Raft log and became
// a new incarnation.
func (id *Identity) rejoined() error {
	return id.change(func(r *identityRecord) error {
		r.Loss = nil
		return nil
	})
}

// Quarantine returns the directories of quarantined data, oldest first.
func (id *Identity) Quarantine() ([]string, error) {
	entries, err := os.ReadDir(filepath.Join(id.dir, quarantineDir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var list []string
	for _, e := range entries {
		if e.IsDir() && quarantineName.MatchString(e.Name()) {
			list = append(list, filepath.Join(id.dir, quarantineDir, e.Name()))
		}
	}
	slices.Sort(list)
	return list, nil
}

// Prune deletes quarantine directories, so that a faulty disk does not fill up with corrupt copies. It keeps
// the newest one, and the oldest, which usually holds the most data. If the node is still recovering from the
// loss of its log, it also keeps the directory that was created for that loss.
func (id *Identity) Prune() error {
	list, err := id.Quarantine()
	if err != nil {
		return err
	}
	_, present, _ := id.Loss()
	for i, directory := range list {
		if i == 0 || i == len(list)-1 || directory == present {
			continue
		}
		if err := system.RemoveAll(directory); err != nil {
			return err
		}
	}
	return nil
}
