package replica

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"writ/base/syncutil"
	"writ/base/system"
	"writ/persistence"
	"writ/persistence/replica/internal/raftlog"
)

// A replica has diverged if it has committed entries that its leader lacks, because an older copy of a data directory
// has voted. It may be the only record of acknowledged commands, so its file and log are kept.
//
// The replica cannot leave its group, because the copy's node needs its vote to return. It stays a voter under the same
// generation, and fetches the leader's data.

const (
	// divergedDirs names the directories of kept replicas. Each looks like a data directory, so that [Salvage] reads it.
	divergedDirs = "quarantine/diverged-%d"
	// identityFile belongs to package cluster.
	identityFile = "node.json"
)

// diverge stops a group whose leader of the given term contradicts it. The group is emptied when it is next opened.
// For the meta group, that needs a restart, because the node relies on a meta state that only moves forward.
func (g *group) diverge(term uint64) {
	g.spawn(func() {
		g.log.MarkDiverged(term)
		err := fmt.Errorf("its log contradicts that of the leader of term %d, so an older copy of a data directory has voted", term)
		g.machine.fail(err)
		if g.key.Shard == metaShard {
			g.host.exit(fmt.Errorf("restart the node, so that it sets its replica of the meta group aside: %w", err))
		}
	})
}

// openEmptied keeps a diverged replica's file and log, and replaces them with empty ones. It can be repeated after a
// crash at any step.
func (r *Replica) openEmptied() (err error) {
	if path := r.path(); !isMissing(path) {
		if err := r.keep(filepath.Join(shardsDir, filepath.Base(path)), fmt.Sprint("shard ", r.key.Shard)); err != nil {
			return err
		}
	}
	if r.store, err = persistence.Create(r.storeConfig()); err != nil {
		return wrap("create", err)
	}
	r.log.Empty()
	return nil
}

// empty is like openEmptied for the meta group.
func (m *Meta) empty() error {
	if !isMissing(m.dir) {
		if err := m.keep(m.relativeDir(), "the meta group"); err != nil {
			return err
		}
	}
	m.log.Empty()
	return nil
}

func (m *Meta) relativeDir() string {
	return filepath.Join(metaDir, fmt.Sprint(m.key.Generation), filepath.Base(m.dir))
}

// keep copies the group's log, and moves its state, to the first directory of kept replicas that does not have that
// state yet. The path of the state is relative to the data directory.
func (g *group) keep(state, name string) error {
	h := g.host
	h.keeping.Lock()
	defer h.keeping.Unlock()
	var dir string
	for n := 1; dir == "" || fileExists(filepath.Join(dir, state)); n++ {
		dir = filepath.Join(h.config.Dir, fmt.Sprintf(divergedDirs, n))
	}
	err := cmp.Or(system.MkdirAllSynced(filepath.Join(dir, logDir), 0o750), system.MkdirAllSynced(filepath.Join(dir, shardsDir), 0o750))
	if err == nil {
		err = h.keepLogs(g.log, dir)
	}
	if err == nil {
		err = h.notePossibleLoss("it had committed entries that the cluster lacks, because an older copy of a data directory has voted. They are kept in " + dir)
	}
	if err == nil {
		err = move(filepath.Join(h.config.Dir, state), filepath.Join(dir, state))
	}
	if err != nil {
		// Do not wrap the error, which would make a missing file pass for damage to the replica.
		return fmt.Errorf("keep the diverged replica of %s in %s: %s", name, dir, err.Error())
	}
	g.logger.Error("a diverged replica was set aside, and fetches its leader's data", slog.String("folder", dir))
	return nil
}

func fileExists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// keepLogs copies a log into a directory of kept replicas. It adds the node's identity and the meta group, without
// which a recovery cannot use the directory.
func (h *Host) keepLogs(log *raftlog.Log, dir string) error {
	logs := []*raftlog.Log{log}
	if m := h.openedMeta(); m != nil && isMissing(filepath.Join(dir, m.relativeDir())) {
		if err := idleHost(Config{Dir: dir}).idleMeta(m.key.Generation).save(m.state.Load()); err != nil {
			return err
		}
		logs = append(logs, m.log)
	}
	if identity, err := os.ReadFile(filepath.Join(h.config.Dir, identityFile)); err == nil {
		if err := system.WriteFileSynced(filepath.Join(dir, identityFile), identity, 0o640); err != nil {
			return err
		}
	}
	store, err := raftlog.Open(filepath.Join(dir, logDir), nil, h.logger)
	if err != nil {
		return err
	}
	err = syncutil.Isolate(func() error {
		for _, l := range logs {
			l.CopyTo(store)
		}
		return nil
	})
	return errors.Join(err, store.Close())
}

// move renames a file or a directory durably. It copies what is on another file system.
func move(from, to string) error {
	if err := system.MkdirAllSynced(filepath.Dir(to), 0o750); err != nil {
		return err
	}
	if os.Rename(from, to) != nil {
		if err := copyDurably(from, to); err != nil {
			return errors.Join(err, os.RemoveAll(to))
		}
	}
	if err := system.SyncDir(filepath.Dir(to)); err != nil {
		return err
	}
	return cmp.Or(system.RemoveAll(from), system.SyncDir(filepath.Dir(from)))
}

func copyDurably(from, to string) error {
	entries, err := os.ReadDir(from)
	if err != nil { // it is a file
		if err := duplicate(from, to); err != nil {
			return err
		}
		file, err := os.OpenFile(to, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		return errors.Join(file.Sync(), file.Close())
	}
	err = system.MkdirAllSynced(to, 0o750)
	for _, e := range entries {
		if err == nil {
			err = copyDurably(filepath.Join(from, e.Name()), filepath.Join(to, e.Name()))
		}
	}
	return cmp.Or(err, system.SyncDir(to))
}
