package replica

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/format"
	"writ/base/metastate"
	"writ/base/syncutil"
	"writ/base/system"
	"writ/persistence/consensus"
	"writ/persistence/replica/internal/raftlog"
	"writ/persistence/replica/internal/transport"
	nodev1 "writ/proto/writ/node/v1"
)

// This file implements the meta group's state machine. Each command names the version of the state that it
// was computed from, and is applied only if that version is still current.

var _ machine = (*Meta)(nil)

// metaState is the meta group's state as of one Raft log entry. It is immutable.
type metaState struct {
	consensus.Snapshot
	content *nodev1.MetaState
}

func (m *Meta) apply(e consensus.Entry) (results []error, err error) {
	next := &metaState{consensus.Snapshot{Index: e.Index, Term: e.Term, Configuration: *m.members.Load()}, m.State()}
	if e.Kind == consensus.KindCommand {
		next.content, err = metastate.ApplyChange(next.content, e.Data)
		if errors.Is(err, metastate.ErrOutdated) {
			results, err = []error{err}, nil
		}
		if err = cmp.Or(err, formatOf(next.content)); err != nil {
			return nil, fmt.Errorf("entry %d of the meta group: %w", e.Index, err)
		}
	}
	m.set(next)
	return results, nil
}

func (m *Meta) set(s *metaState) {
	m.host.rollbackDetector.retire(replacedBetween(m.State(), s.content)...)
	m.state.Store(s)
	m.applied.Store(s.Index) // set before signalling, so that a woken goroutine sees it in Meta.Ready
	syncutil.Signal(m.changed)
}

// formatOf returns an error if the state's active format is newer than this binary supports.
func formatOf(s *nodev1.MetaState) error {
	return format.Check("what this cluster writes", s.GetActiveFormat())
}

// prefetch does nothing, because the whole meta state is in memory.
func (m *Meta) prefetch([]consensus.Committed) {}

func (m *Meta) persist() error { return m.save(m.state.Load()) }

func (m *Meta) size() int64 { return int64(proto.Size(m.State())) }

func (m *Meta) floor() uint64 { return m.saved.Load() }

func (m *Meta) snapshot() (transport.SnapshotHeader, io.ReadCloser, error) {
	s := m.state.Load()
	encoded, err := proto.Marshal(s.content)
	return transport.SnapshotHeader{Snapshot: s.Snapshot, Size: int64(len(encoded)), CRC: checksum(encoded)}, io.NopCloser(bytes.NewReader(encoded)), err
}

func (m *Meta) verify(path string, announced transport.SnapshotHeader) error {
	_, err := m.readState(path, announced.CRC)
	return err
}

func (m *Meta) install(path string, at consensus.Snapshot) error {
	content, err := m.readState(path, nil)
	if err != nil {
		return err
	}
	s := &metaState{at, content}
	if err := m.save(s); err != nil {
		return err
	}
	m.members.Store(&at.Configuration)
	m.set(s)
	return nil
}

// A snapshot of the meta group is a directory named TERM-INDEX-MILLISECONDS with two files.
// This is a disk format.
const (
	metaSnapshots = 2 // the number of snapshots that are kept
	stateFile     = "state.bin"
	headerFile    = "meta.json"
	unfinished    = ".tmp"
)

// metaHeader is the content of headerFile.
type metaHeader struct {
	Index, Term        uint64
	Configuration      consensus.StoredMembers
	ConfigurationIndex uint64
	CRC                []byte // the checksum of stateFile
}

func checksum(b []byte) []byte {
	return binary.BigEndian.AppendUint64(nil, crc64.Checksum(b, crc64.MakeTable(crc64.ECMA)))
}

// save writes a snapshot, unless an equally new one exists, and removes old snapshots.
func (m *Meta) save(s *metaState) error {
	m.saving.Lock()
	defer m.saving.Unlock()
	if s.Index <= m.floor() {
		return nil
	}
	encoded, err := proto.Marshal(s.content)
	if err != nil {
		return err
	}
	header, err := json.Marshal(metaHeader{s.Index, s.Term, s.Configuration.Stored(), s.Configuration.Index, checksum(encoded)})
	if err != nil {
		return err
	}
	dir := filepath.Join(m.dir, fmt.Sprintf("%d-%d-%d", s.Term, s.Index, time.Now().UnixMilli()))
	temp := dir + unfinished
	if err := cmp.Or(
		system.MkdirAllSynced(temp, 0o750), writeSynced(filepath.Join(temp, stateFile), encoded), writeSynced(filepath.Join(temp, headerFile), header), system.SyncDir(temp),
	); err != nil {
		return errors.Join(err, os.RemoveAll(temp))
	}
	if err := cmp.Or(system.Rename(temp, dir), system.SyncDir(m.dir)); err != nil {
		return err
	}
	m.saved.Store(s.Index)
	all, err := m.listSnapshots()
	for _, old := range all[min(len(all), slices.Index(all, dir)+metaSnapshots):] {
		err = errors.Join(err, system.RemoveAll(old))
	}
	return err
}

func writeSynced(path string, content []byte) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	return errors.Join(err, f.Sync(), f.Close())
}

// listSnapshots returns the directories of all snapshots, the newest first.
func (m *Meta) listSnapshots() (dirs []string, err error) {
	entries, err := os.ReadDir(m.dir)
	indexes := map[string]uint64{}
	for _, e := range entries {
		var term, index uint64
		if _, err := fmt.Sscanf(e.Name(), "%d-%d-", &term, &index); err == nil && !strings.HasSuffix(e.Name(), unfinished) {
			indexes[filepath.Join(m.dir, e.Name())] = index
		}
	}
	return slices.SortedFunc(maps.Keys(indexes), func(a, b string) int { return cmp.Compare(indexes[b], indexes[a]) }), err
}

// newestSnapshot returns the newest intact snapshot, or the empty state if there is none. It skips corrupt
// snapshots. That is harmless if the log still has all entries after the snapshot that it returns, which
// group.start checks. It fails on any other read error, because the unreadable snapshot may be intact.
func (m *Meta) newestSnapshot() (*metaState, error) {
	dirs, err := m.listSnapshots()
	for _, dir := range dirs {
		s, err := m.readSnapshot(dir)
		if !raftlog.IsCorruptAtOpen(err) {
			return s, wrap("snapshot "+dir, err)
		}
		m.logger.Warn("a snapshot of the meta group is corrupt", slog.String("dir", dir), slog.Any("error", err))
	}
	if len(dirs) > 0 && !m.logIsComplete() {
		return nil, raftlog.Quarantinef("no snapshot of the meta group can be read")
	}
	return &metaState{content: &nodev1.MetaState{}}, err
}

func (m *Meta) readSnapshot(dir string) (*metaState, error) {
	encoded, err := os.ReadFile(filepath.Join(dir, headerFile))
	if err != nil {
		return nil, err
	}
	var header metaHeader
	unreadable := json.Unmarshal(encoded, &header)
	members, err := header.Configuration.Members()
	if unreadable != nil || err != nil || header.CRC == nil || !strings.HasPrefix(filepath.Base(dir), fmt.Sprintf("%d-%d-", header.Term, header.Index)) {
		return nil, raftlog.Quarantinef("%s is invalid", headerFile)
	}
	content, err := m.readState(filepath.Join(dir, stateFile), header.CRC)
	configuration := consensus.Configuration{Index: header.ConfigurationIndex, Members: members}
	return &metaState{consensus.Snapshot{Index: header.Index, Term: header.Term, Configuration: configuration}, content}, err
}

// readState reads a state file, and verifies its checksum unless sum is nil.
func (m *Meta) readState(path string, sum []byte) (*nodev1.MetaState, error) {
	encoded, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	if sum != nil && !bytes.Equal(sum, checksum(encoded)) {
		return nil, raftlog.Quarantinef("the checksum of the state is wrong")
	}
	s := &nodev1.MetaState{}
	if err := proto.Unmarshal(encoded, s); err != nil {
		return nil, err
	}
	if own := m.host.config.ClusterID; cmp.Or(s.GetClusterId(), own) != own {
		return nil, fmt.Errorf("it belongs to cluster %s, and this node to %s: bring this node's own directory back", s.GetClusterId(), own)
	}
	return s, formatOf(s)
}

// logIsComplete reports whether the meta group's log begins at the first entry, so that the state can be
// rebuilt without a snapshot. During a forced recovery, the log is not open yet and logIsComplete returns
// true. [Salvage] then detects any missing entries when it replays the log.
func (m *Meta) logIsComplete() bool {
	if m.log == nil {
		return true
	}
	first, _ := m.log.Bounds()
	return first == 1
}
