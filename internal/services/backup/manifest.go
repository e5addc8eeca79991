package backup

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"sync"
	"time"

	"writ/base/format"
	"writ/internal/services/backup/objectstore"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding/shardmap"
)

// Cut describes a state of a cluster that can be restored. An archive stores it as a JSON file, the manifest,
// so its JSON encoding must stay compatible.
type Cut struct {
	Format uint32 `json:"format"`
	// ID identifies the cut. A cut is either a backup or a recovery point, which extends a backup with later
	// log entries. In a backup, the field Backup equals ID. In a recovery point, Backup is the id of the
	// backup that it extends, and the field After is the id of the previous cut.
	ID      string `json:"id"`
	Backup  string `json:"backup"`
	After   string `json:"after,omitempty"`
	Cluster string `json:"cluster"`
	// The cut contains every command that was answered before Time, and none that was sent after Until. Both
	// times are from the clock of the backup process.
	Time  time.Time `json:"time"`
	Until time.Time `json:"until"`
	// Key is the public key with which the cut's files are encrypted.
	Key string `json:"key,omitempty"`
	// InitialShards is the number of shards that the cluster started with, or 0 if no shard has split.
	InitialShards uint32 `json:"initial_shards,omitempty"`
	// Shards lists the cut's shards, whose ranges together cover every hash exactly once. A shard that came
	// from a split may have no file of its own. A restore recreates such a shard by splitting its ancestors
	// again, and the field Sealed lists those ancestors. Both lists are sorted by shard number.
	Shards   []ShardCut `json:"shards"`
	Sealed   []ShardCut `json:"sealed,omitempty"`
	Logs     []Log      `json:"logs,omitempty"`
	MetaFile File       `json:"meta"`
	// Meta is the content of MetaFile. Create and Materialise set it.
	Meta *nodev1.MetaState `json:"-"`
	// Unrelated is set in a new backup if the previous one is not known to belong to the same history. The caller
	// must not prune after it.
	Unrelated bool `json:"-"`
}

// ShardCut is one shard's part of a cut.
type ShardCut struct {
	Shard uint32 `json:"shard"`
	Epoch uint64 `json:"epoch"`
	Index uint64 `json:"index"`
	// Entry is the checksum of the log entry at Index. If the cluster's log now has a different entry at that
	// index, the log has diverged from this cut and cannot be used to extend it. A log can diverge if a node
	// is restarted from an old copy of its data directory.
	Entry []byte `json:"entry"`
	// HashIndex is the log index at which the leader computed Hash, the hash of the shard's state. It is
	// Index or shortly before it.
	HashIndex uint64 `json:"hash_index"`
	Hash      []byte `json:"hash"`
	File      File   `json:"file,omitzero"`
	// Parent is set if the shard has no File of its own. A restore then creates the shard by splitting that
	// parent.
	Parent *uint32 `json:"parent,omitempty"`
	// LogBytes is the size of the shard's archived log entries that are newer than its file.
	LogBytes int64 `json:"log_bytes"`
}

// File is a file of the archive, as it is stored.
type File struct {
	Name   string `json:"name"`
	Bytes  int64  `json:"bytes"`
	SHA256 string `json:"sha256"`
}

// Log is an archived file of Raft log entries. Only the entries of the shards in Log.Shards belong to the
// cut, although the file may also hold entries of other shards.
type Log struct {
	File
	Shards []uint32 `json:"shards"`
}

// Files returns all files that the cut refers to.
func (c *Cut) Files() []File {
	files := []File{c.MetaFile}
	for _, s := range slices.Concat(c.Sealed, c.Shards) {
		if s.File.Name != "" {
			files = append(files, s.File)
		}
	}
	for _, l := range c.Logs {
		files = append(files, l.File)
	}
	return files
}

// forget removes a shard's file and log entries from the cut, so that the shard has to be copied again. It
// also removes the shard's ancestors from c.Sealed, except those that are needed to restore another shard.
func (c *Cut) forget(shard uint32) {
	s := c.shard(shard)
	*s = ShardCut{Shard: shard, Epoch: s.Epoch}
	if len(c.Sealed) > 0 {
		needed := c.withAncestors(c.Shards)
		c.Sealed = slices.DeleteFunc(c.Sealed, func(s ShardCut) bool {
			_, ok := slices.BinarySearchFunc(needed, s.Shard, byNumber)
			return !ok
		})
	}
	var logs []Log
	for _, l := range c.Logs {
		l.Shards = slices.DeleteFunc(slices.Clone(l.Shards), func(s uint32) bool { return s == shard || c.shard(s) == nil })
		if len(l.Shards) > 0 {
			logs = append(logs, l)
		}
	}
	c.Logs = logs
}

const (
	idTime    = "20060102T150405.000Z"
	idPattern = `\d{8}T\d{6}\.\d{3}Z-[A-Z2-7]{4}`
	// maxManifest limits the size of a manifest that is read into memory.
	maxManifest = 64 << 20
)

// These patterns match the names of an archive's files. Files with other names are never touched.
var (
	manifestName = regexp.MustCompile(`^(` + idPattern + `)/(?:backup|point-(` + idPattern + `))\.json$`)
	ownName      = regexp.MustCompile(`^` + idPattern + `/(running|(backup|point-` + idPattern + `)\.json|(shard-\d+|log|meta)-[A-Z2-7]{12}\.zst(\.age)?)(` + regexp.QuoteMeta(objectstore.Unfinished) + `)?$`)
)

// newID returns a new id for a cut. The id begins with the given time, which is the start time for a backup,
// and [Cut.Until] for a recovery point.
func newID(at time.Time) string { return at.UTC().Format(idTime) + "-" + rand.Text()[:4] }

func manifestOf(backup, id string) string {
	if id == backup {
		return backup + "/backup.json"
	}
	return backup + "/point-" + id + ".json"
}

// checksummedCut is the stored form of a manifest: the cut and its checksum.
type checksummedCut struct {
	SHA256 string          `json:"sha256"`
	Cut    json.RawMessage `json:"cut"`
}

func encodeManifest(c *Cut) ([]byte, error) {
	text, err := json.Marshal(c)
	if err != nil {
		return nil, err
	}
	return json.Marshal(checksummedCut{fmt.Sprintf("%x", sha256.Sum256(text)), text})
}

// errCorrupt is wrapped by errors about corrupt content, which a retry cannot fix.
var errCorrupt = errors.New("it is damaged")

func decodeManifest(text []byte) (*Cut, error) {
	var s checksummedCut
	var compact bytes.Buffer
	if json.Unmarshal(text, &s) != nil || json.Compact(&compact, s.Cut) != nil || s.SHA256 != fmt.Sprintf("%x", sha256.Sum256(compact.Bytes())) {
		return nil, fmt.Errorf("%w: its checksum is wrong", errCorrupt)
	}
	c := &Cut{}
	valid := json.Unmarshal(s.Cut, c) == nil && len(c.Shards) > 0 && (c.After == "") == (c.ID == c.Backup)
	if c.Format > format.Max {
		return nil, fmt.Errorf("it is of format %d and this program reads formats up to %d: use a newer version", c.Format, format.Max)
	}
	valid = valid && (c.After == "" || manifestName.MatchString(manifestOf(c.Backup, c.After)))
	valid = valid && c.shardsFit()
	for _, f := range c.Files() {
		valid = valid && ownName.MatchString(f.Name)
	}
	if !valid {
		return nil, fmt.Errorf("%w: its content is invalid", errCorrupt)
	}
	return c, nil
}

// shardsFit reports whether the cut's shards cover every hash exactly once, and each has a file or a parent
// to start from.
func (c *Cut) shardsFit() bool {
	shards, err := c.shardMap()
	if err != nil {
		return false
	}
	for _, list := range [...][]ShardCut{c.Shards, c.Sealed} {
		for i, s := range list {
			parent, isChild := c.tree().Parent(s.Shard)
			switch {
			case i > 0 && list[i-1].Shard >= s.Shard,
				s.Parent == nil && s.File.Name == "" && c.After == "",
				s.Parent != nil && (!isChild || *s.Parent != parent || c.shard(parent) == nil):
				return false
			}
		}
	}
	return !slices.ContainsFunc(c.Sealed, func(s ShardCut) bool { return !shardmap.HasSplit(shards, s.Shard) }) &&
		!slices.ContainsFunc(c.Logs, func(l Log) bool {
			return len(l.Shards) == 0 || slices.ContainsFunc(l.Shards, func(shard uint32) bool { return c.shard(shard) == nil })
		})
}

func (a *Archive) writeManifest(ctx context.Context, c *Cut) error {
	text, err := encodeManifest(c)
	if err != nil {
		return err
	}
	return a.store.Put(ctx, manifestOf(c.Backup, c.ID), writing(text))
}

func (a *Archive) readManifest(ctx context.Context, backup, id string) (c *Cut, err error) {
	name := manifestOf(backup, id)
	r, err := a.store.Get(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	defer r.Close()
	text, err := io.ReadAll(io.LimitReader(r, maxManifest))
	if err == nil {
		c, err = decodeManifest(text)
	}
	if err == nil && (c.Backup != backup || c.ID != id) {
		err = fmt.Errorf("%w: it was written as %q", errCorrupt, manifestOf(c.Backup, c.ID))
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return c, nil
}

// maxParallelReads is the number of manifests that are fetched at once. A day of recovery points has
// thousands, and each request to a bucket is slow.
const maxParallelReads = 32

// backwards returns a function that reads a backup's manifests. Each read also prefetches the preceding
// manifests, because resolve reads them from newest to oldest.
func (a *Archive) backwards(ctx context.Context, l *Listing, backup string) func(id string) (*Cut, error) {
	cuts := slices.DeleteFunc(slices.Clone(l.cuts), func(m moment) bool { return m.backup != backup })
	var prefetched sync.Map
	return func(id string) (*Cut, error) {
		if c, ok := prefetched.LoadAndDelete(id); ok {
			return c.(*Cut), nil
		}
		var wg sync.WaitGroup
		defer wg.Wait()
		end := max(0, slices.IndexFunc(cuts, func(m moment) bool { return m.id == id }))
		for _, m := range cuts[max(0, end+1-maxParallelReads):end] {
			wg.Go(func() {
				if c, err := a.readManifest(ctx, backup, m.id); err == nil { // after an error, the manifest is read again when it is needed
					prefetched.Store(m.id, c)
				}
			})
		}
		return a.readManifest(ctx, backup, id)
	}
}

// resolve reads a cut, and adds the shard files and logs that it inherits from earlier cuts.
func (a *Archive) resolve(ctx context.Context, l *Listing, backup, id string) (*Cut, error) {
	read := a.backwards(ctx, l, backup)
	c, err := read(id)
	if err != nil {
		return nil, err
	}
	logs, seen := [][]Log{c.Logs}, map[string]bool{}
	for at := c; at.After != ""; {
		seen[at.ID] = true
		if at, err = read(at.After); err != nil {
			return nil, fmt.Errorf("the archived log before %s has a gap: %w", id, err)
		}
		earlier := slices.Concat(at.Sealed, at.Shards)
		if seen[at.ID] || at.tree() != c.tree() || slices.ContainsFunc(earlier, func(s ShardCut) bool { return c.shard(s.Shard) == nil }) {
			return nil, fmt.Errorf("%s: %w: it does not follow %s", id, errCorrupt, at.ID)
		}
		logs = append(logs, at.Logs)
		for _, s := range earlier {
			c.shard(s.Shard).File = s.File
		}
	}
	slices.Reverse(logs)
	c.Logs = slices.Concat(logs...)
	return c, nil
}
