package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"google.golang.org/protobuf/proto"

	"writ/base/syncutil"
	"writ/persistence"
	"writ/persistence/consensus"
	"writ/persistence/replica/internal/raftlog"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// End is the term and index of a replica's last log entry. Ends are compared as in a Raft election: the
// replica with the later End has every committed entry that the other replica has.
type End struct{ Term, Index uint64 }

// After reports whether e is later in a Raft log than other, comparing terms first and then indexes.
func (e End) After(other End) bool {
	return cmp.Or(cmp.Compare(e.Term, other.Term), cmp.Compare(e.Index, other.Index)) > 0
}

// Remains is the data that [Salvage] has recovered from a node's directory.
type Remains struct {
	// Meta is nil if it cannot be read.
	Meta    *nodev1.MetaState
	MetaEnd End
	Shards  []ShardRemains
	// Damage lists the files that could not be used, with the reasons.
	Damage []string
}

// ShardRemains describes what Salvage has recovered of one shard: a copy of the shard file, to which the
// shard's Raft log has been applied.
type ShardRemains struct {
	Shard uint32
	File  string
	End   End
	// Uncommitted lists, in log order, the Commit records that Salvage has applied although Raft might never
	// have committed them.
	Uncommitted []Uncommitted
	// LastCommitted is when the shard accepted the last key that is known to be committed, in Unix nanoseconds. It is
	// nil if all entries are. A deposed leader's later entries can be newer than commands that it lacks.
	LastCommitted *int64
}

// Uncommitted describes a Commit record that Raft might never have committed. Key is nil unless a command or
// a timer caused the record.
type Uncommitted struct {
	Entity *recordv1.Ref
	Key    *recordv1.Key
	Events int
}

// Salvage recovers the data in the directory of a stopped node. It changes nothing there, and works on copies
// in the directory "work", which must be empty.
//
// It applies each log to its end, including the entries beyond the known commit index, because a client may
// have been told that they were committed. But it is also possible that they never were: a leader on the lost
// nodes may have overwritten them. Salvage therefore lists the Commit records of those entries in
// [ShardRemains.Uncommitted], and marks their events as salvaged.
func Salvage(ctx context.Context, dir, work, clusterID string, metaGeneration uint64) (r *Remains, err error) {
	r = &Remains{}
	h := idleHost(Config{Dir: dir, ClusterID: clusterID})
	// Skip data only if it is corrupt, and fail on any other error. Data that is unreadable because of a full
	// disk or missing permissions may be intact.
	note := func(what string, err error) error {
		if raftlog.IsCorruptAtOpen(err) {
			r.Damage, err = append(r.Damage, fmt.Sprintf("%s: %v", what, err)), nil
		}
		return wrap(what, err)
	}
	log := filepath.Join(dir, logDir)
	if err = duplicateFiles(log, filepath.Join(work, logDir)); err == nil {
		h.log, err = raftlog.Open(filepath.Join(work, logDir), nil, h.logger)
	}
	if err := note(log, err); err != nil {
		return nil, err
	}
	if h.log != nil {
		defer func() { _ = h.log.Close() }() // the log is only a copy, so the error does not matter
	}
	if err := note(filepath.Join(dir, metaDir), h.salvageMeta(r, metaGeneration)); err != nil {
		return nil, err
	}
	files, err := os.ReadDir(filepath.Join(dir, shardsDir))
	if err := note(dir, err); err != nil {
		return nil, err
	}
	for _, f := range files {
		if path := filepath.Join(dir, shardsDir, f.Name()); filepath.Ext(path) == ".db" {
			if err := cmp.Or(note(path, h.salvageShard(r, path, filepath.Join(work, f.Name()))), ctx.Err()); err != nil {
				return nil, err
			}
		}
	}
	return r, nil
}

func (h *Host) salvageMeta(r *Remains, generation uint64) error {
	m := h.idleMeta(generation)
	s, err := m.newestSnapshot()
	if err != nil {
		return err
	}
	m.state.Store(s)
	r.MetaEnd, err = h.replay(m.key, s.Snapshot, func(e consensus.Entry, _ bool) error {
		_, err := m.apply(e)
		return err
	})
	r.Meta = m.State()
	return err
}

// salvageShard copies a shard file and applies the shard's Raft log to the copy. If the log is corrupt, it
// keeps the copy with the entries applied so far.
func (h *Host) salvageShard(r *Remains, path, to string) error {
	if err := duplicate(path, to); err != nil {
		return err
	}
	store, err := persistence.OpenOrphan(to)
	if err != nil {
		return err
	}
	header := store.Meta()
	if header.GetClusterId() != h.config.ClusterID {
		return errors.Join(raftlog.Quarantinef("it belongs to cluster %s", header.GetClusterId()), store.Close())
	}
	key := raftlog.Key{Shard: header.GetShard(), Epoch: header.GetEpoch(), Generation: header.GetReplicaGeneration()}
	found := ShardRemains{Shard: key.Shard, File: to}
	found.End, err = h.replay(key, consensus.Snapshot{Index: header.GetIndex(), Term: header.GetTerm()}, func(e consensus.Entry, committed bool) (err error) {
		switch {
		case e.Kind != consensus.KindCommand:
		case committed:
			_, err = store.Apply(e.Index, e.Term, e.Data)
		default:
			err = found.applyUncommitted(store, e)
		}
		return err
	})
	if err := store.Close(); err != nil {
		return err
	}
	if found.End.Index > 0 { // leave out a learner that never received data
		r.Shards = append(r.Shards, found)
	}
	return err
}

// applyUncommitted applies a log entry that Raft might never have committed. It marks the entry's events as
// salvaged, and adds the Commit records that take effect to s.Uncommitted.
func (s *ShardRemains) applyUncommitted(store persistence.Orphan, e consensus.Entry) error {
	if s.LastCommitted == nil {
		s.LastCommitted = new(store.LastAccepted())
	}
	entry := &recordv1.Entry{}
	if proto.Unmarshal(e.Data, entry) != nil {
		_, err := store.Apply(e.Index, e.Term, e.Data) // let Apply report whether the entry is corrupt or has a newer format
		return err
	}
	for _, record := range entry.GetRecords() {
		for _, event := range record.GetCommit().GetRows() {
			event.Salvaged = recordv1.Row_ITSELF
		}
	}
	marked, err := proto.MarshalOptions{Deterministic: true}.Marshal(entry)
	if err != nil {
		return err
	}
	refusals, err := store.Apply(e.Index, e.Term, marked)
	for i, record := range entry.GetRecords() {
		if commit := record.GetCommit(); commit != nil && err == nil && refusals[i] == nil {
			s.Uncommitted = append(s.Uncommitted, Uncommitted{commit.GetEntity(), commandKey(commit), len(commit.GetRows())})
			for _, done := range commit.GetCompleted() {
				s.Uncommitted = append(s.Uncommitted, Uncommitted{commit.GetEntity(), done.GetKey(), 0})
			}
		}
	}
	return err
}

// commandKey returns the key of the command that caused a commit. If the reply was deferred, the key is
// stored in a timer.
func commandKey(commit *recordv1.Commit) *recordv1.Key {
	for _, m := range commit.GetMutations() {
		timer := &recordv1.Timer{}
		if m.GetBucket() == recordv1.Bucket_TIMERS && proto.Unmarshal(m.GetValue().GetData(), timer) == nil && timer.GetReply() != nil {
			return timer.GetReply().GetKey()
		}
	}
	return commit.GetKey()
}

// replay applies the entries of a group's log that follow a snapshot.
func (h *Host) replay(key raftlog.Key, at consensus.Snapshot, apply func(e consensus.Entry, committed bool) error) (End, error) {
	end := End{at.Term, at.Index}
	if h.log == nil {
		return end, nil
	}
	err := syncutil.Isolate(func() (failed error) {
		l := h.log.Log(key, 0)
		if _, err := l.Load(at); err != nil {
			return err
		}
		_, last := l.Bounds()
		committed := l.Committed()
		err := l.Scan(at.Index+1, max(last, at.Index)+1, func(e consensus.Entry) bool {
			failed = apply(e, e.Index <= committed)
			if failed == nil {
				end = End{e.Term, e.Index}
			}
			return failed == nil
		})
		return cmp.Or(failed, err)
	})
	if failure := h.log.Err(); failure != nil {
		err = failure
	}
	return end, err
}

// duplicateFiles copies a directory without its subdirectories. A disk of its own has lost+found, which only root may read.
func duplicateFiles(from, to string) error {
	entries, err := os.ReadDir(from)
	err = cmp.Or(err, os.MkdirAll(to, 0o750))
	for _, e := range entries {
		if err == nil && !e.IsDir() {
			err = duplicate(filepath.Join(from, e.Name()), filepath.Join(to, e.Name()))
		}
	}
	return err
}

func duplicate(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err == nil {
		_, err = io.Copy(out, in)
		err = errors.Join(err, out.Close())
	}
	return errors.Join(err, in.Close())
}
