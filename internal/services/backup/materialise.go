package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/system"
	"writ/internal/services/verify"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

// maxUnflushed limits the unflushed bytes of all shards together, while their archived logs are applied.
const maxUnflushed = 128 << 20

// maxFilters limits the memory for the filters and indexes of all shards together.
const maxFilters = 128 << 20

// ShardPath returns the path at which Materialise writes a shard's file.
func ShardPath(dir string, shard uint32) string {
	return filepath.Join(dir, fmt.Sprintf("shard-%04d.db", shard))
}

// Materialise writes the shard files of a cut into a directory, and verifies them against the checksums and
// the leaders' state hashes. It does not audit their content, so that a backup of a cluster that fails its
// audit can still be restored. After an error, the caller must clear the directory.
func (a *Archive) Materialise(ctx context.Context, p Point, dir string, progress func(Progress)) (*Cut, error) {
	c, _, err := a.unpack(ctx, p, dir, progress, false)
	return c, err
}

// Content holds the totals that an audit of a cut has counted.
type Content struct {
	Entities uint64 `json:"entities"`
	Keys     uint64 `json:"keys"`
	Lanes    uint64 `json:"lanes"`
	// Pending counts the events that are not acknowledged yet.
	Pending uint64 `json:"pending"`
}

// Verify does what Materialise does, and also audits each shard and compares both ends of every lane.
func (a *Archive) Verify(ctx context.Context, p Point, dir string, progress func(Progress)) (*Cut, Content, error) {
	return a.unpack(ctx, p, dir, progress, true)
}

func (a *Archive) unpack(ctx context.Context, p Point, dir string, progress func(Progress), recount bool) (*Cut, Content, error) {
	defer progress(Progress{})
	l, m, err := a.choose(ctx, p)
	if err != nil {
		return nil, Content{}, err
	}
	c, err := a.resolve(ctx, l, m.backup, m.id)
	if err == nil {
		err = a.checkKey(c)
	}
	if err != nil {
		return nil, Content{}, err
	}
	if missing := l.missing(c); len(missing) > 0 {
		return nil, Content{}, corruption{fmt.Errorf("backup %s needs files that are missing or of another size: %s", c.ID, strings.Join(missing, ", "))}
	}
	r := a.newRebuild(c, c.Shards, dir, progress)
	if c.Meta, err = a.readMeta(ctx, c); err == nil {
		err = r.fill(ctx)
	}
	if err == nil && recount {
		err = r.check(ctx)
	}
	if err = errors.Join(err, r.close()); err != nil {
		return nil, Content{}, fmt.Errorf("backup %s: %w", c.ID, err)
	}
	return c, r.content, nil
}

func (a *Archive) choose(ctx context.Context, p Point) (*Listing, moment, error) {
	l, err := a.List(ctx)
	if err != nil {
		return nil, moment{}, err
	}
	m, err := l.find(p)
	if err != nil {
		return nil, moment{}, fmt.Errorf("%q: %w", a.url, err)
	}
	return l, m, nil
}

func (a *Archive) checkKey(c *Cut) error {
	if c.Key == "" || a.keys.secret[c.Key] != nil {
		return nil
	}
	how := "encrypted"
	if len(a.keys.secret) > 0 {
		how = "encrypted with another key"
	}
	return fmt.Errorf("backup %s is %s: give --key-file with the secret key of %q", c.ID, how, c.Key)
}

func (a *Archive) readMeta(ctx context.Context, c *Cut) (*nodev1.MetaState, error) {
	meta := &nodev1.MetaState{}
	return meta, a.get(ctx, c.MetaFile, func(plain io.Reader) error {
		encoded, err := io.ReadAll(plain)
		return errors.Join(err, proto.Unmarshal(encoded, meta))
	})
}

// rebuild recreates the files of some of the shards in a backup's cut. It downloads the archived copy of each
// file, and applies the archived log to it.
type rebuild struct {
	archive  *Archive
	cut      *Cut
	shards   []ShardCut // the wanted shards and their ancestors
	progress func(Progress)
	dir      string
	// These maps hold each shard's open store and the index of its last applied log entry. When the log shows
	// that a shard has split, its store is replaced by the stores of its children.
	stores  map[uint32]*persistence.Store
	reached map[uint32]uint64
	owners  sharding.Map // set by check
	content Content
}

func (a *Archive) newRebuild(c *Cut, shards []ShardCut, dir string, progress func(Progress)) *rebuild {
	return &rebuild{archive: a, cut: c, shards: c.withAncestors(shards), progress: progress, dir: dir, stores: map[uint32]*persistence.Store{}, reached: map[uint32]uint64{}}
}

func (r *rebuild) close() (err error) {
	for _, store := range r.stores {
		err = errors.Join(err, store.Close())
	}
	return err
}

func (r *rebuild) wants(shard uint32) bool {
	_, ok := slices.BinarySearchFunc(r.shards, shard, byNumber)
	return ok
}

func (r *rebuild) fill(ctx context.Context) error {
	if err := system.MkdirAllSynced(r.dir, 0o700); err != nil {
		return err
	}
	for i, s := range r.shards {
		if s.Parent != nil {
			continue
		}
		r.progress(Progress{"reading shards", float64(i), len(r.shards)})
		if err := r.download(ctx, s); err != nil {
			return err
		}
		if err := r.open(ctx, s.Shard); err != nil {
			return err
		}
	}
	if err := r.applyLogs(ctx); err != nil {
		return err
	}
	for _, s := range r.shards {
		if _, sealed := slices.BinarySearchFunc(r.cut.Sealed, s.Shard, byNumber); sealed != (r.stores[s.Shard] == nil) {
			return corruption{fmt.Errorf("the archived log of shard %d, which ends at entry %d, and the cut disagree on whether it has split", s.Shard, r.reached[s.Shard])}
		}
		if r.reached[s.Shard] != s.Index {
			return corruption{fmt.Errorf("shard %d ends at entry %d, the cut is at %d", s.Shard, r.reached[s.Shard], s.Index)}
		}
	}
	return nil
}

func (r *rebuild) applyLogs(ctx context.Context) error {
	logs := slices.DeleteFunc(slices.Clone(r.cut.Logs), func(l Log) bool { return !slices.ContainsFunc(l.Shards, r.wants) })
	var files []File
	for _, l := range logs {
		files = append(files, l.File)
	}
	return r.archive.getEach(ctx, files, maxPrefetchBytes, func(i int, plain io.Reader) error {
		r.progress(Progress{"applying logs", float64(i), len(logs)})
		return entries(func(e *nodev1.LogEntry) error {
			if !r.wants(e.GetShard()) || !slices.Contains(logs[i].Shards, e.GetShard()) {
				return nil
			}
			return r.apply(ctx, e)
		})(plain)
	})
}

func (r *rebuild) download(ctx context.Context, s ShardCut) error {
	f, err := os.OpenFile(ShardPath(r.dir, s.Shard), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = f.Close() })() // cancellation interrupts a long download
	err = r.archive.get(ctx, s.File, func(plain io.Reader) error {
		_, err := io.Copy(system.NewUncachedWriter(f), plain)
		return errors.Join(err, f.Sync())
	})
	return errors.Join(err, f.Close())
}

func (r *rebuild) open(ctx context.Context, shard uint32) error {
	path := ShardPath(r.dir, shard)
	header, err := persistence.Peek(path)
	if err != nil {
		return err
	}
	store, err := persistence.Open(persistence.Config{
		Path: path, ClusterID: r.cut.Cluster, Shard: shard, Epoch: r.cut.shard(shard).Epoch,
		Range: persistence.RangeOf(header), Generation: header.GetReplicaGeneration(),
		FilterBytes: func() int64 { return maxFilters / int64(len(r.cut.Shards)) },
	})
	if err != nil {
		return err
	}
	r.stores[shard], r.reached[shard] = store, header.GetIndex()
	return r.checkReached(ctx, shard)
}

func (r *rebuild) apply(ctx context.Context, e *nodev1.LogEntry) error {
	shard := e.GetShard()
	if e.GetIndex() != r.reached[shard]+1 || r.stores[shard] == nil {
		return corruption{fmt.Errorf("shard %d: entry %d follows entry %d", shard, e.GetIndex(), r.reached[shard])}
	}
	r.reached[shard]++
	if len(e.GetData()) == 0 {
		return nil
	}
	store := r.stores[shard]
	_, err := store.Apply(e.GetIndex(), e.GetTerm(), e.GetData())
	if err == nil && store.UnflushedBytes() > int64(maxUnflushed/len(r.stores)) {
		err = store.WaitFlushed(ctx, e.GetIndex())
	}
	if err = errors.Join(err, ctx.Err()); err != nil {
		return err
	}
	return r.checkReached(ctx, shard)
}

// checkReached is called after a shard is opened, and after each log entry is applied to it. If the shard has
// reached the record that ends it in a split (the seal), checkReached splits it into its children. Otherwise
// it verifies the shard's state hash.
func (r *rebuild) checkReached(ctx context.Context, shard uint32) error {
	parent := r.stores[shard]
	if parent.Seal() == nil {
		return r.compare(shard)
	}
	children := persistence.ChildrenOf(parent.Seal())
	for i, child := range children {
		// Write the child's file under a temporary name. The archive may have its own copy of this child,
		// which must not be overwritten if it has already been downloaded.
		children[i].Path, children[i].Generation = ShardPath(r.dir, child.Shard)+".child", 1
	}
	delete(r.stores, shard)
	if err := errors.Join(parent.Halve(ctx, children), parent.Close(), system.Remove(ShardPath(r.dir, shard))); err != nil {
		return fmt.Errorf("split shard %d: %w", shard, err)
	}
	for _, child := range children {
		var err error
		if !r.wants(child.Shard) || r.cut.shard(child.Shard).Parent == nil {
			err = system.Remove(child.Path)
		} else if err = system.Rename(child.Path, ShardPath(r.dir, child.Shard)); err == nil {
			err = r.open(ctx, child.Shard)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// compare verifies a rebuilt shard against the state hash that its leader reported during the backup. It does
// nothing unless the shard is at exactly the log index at which that hash was taken.
func (r *rebuild) compare(shard uint32) error {
	if s := r.cut.shard(shard); r.reached[shard] == s.HashIndex {
		if _, hash := r.stores[shard].StateHash(); !bytes.Equal(hash, s.Hash) {
			return corruption{fmt.Errorf("shard %d has the state hash %x at entry %d, its leader had %x", shard, hash, s.HashIndex, s.Hash)}
		}
	}
	return nil
}

func (r *rebuild) check(ctx context.Context) (err error) {
	if r.owners, err = r.cut.shardMap(); err != nil {
		return err
	}
	for i, shard := range r.owners.Shards() {
		store := r.stores[shard]
		r.progress(Progress{"checking shards", float64(i), len(r.stores)})
		found, err := store.Audit(ctx)
		if err != nil {
			return err
		}
		if len(found.Findings) > 0 {
			return fmt.Errorf("shard %d: %s", shard, strings.Join(found.Findings, "; "))
		}
		r.content.Entities += found.Entities
		r.content.Keys += found.KeysLive
		r.content.Pending += found.Pending
		if err := errors.Join(verify.EachEnd(store, false, r.checkSource), verify.EachEnd(store, true, r.checkDestination)); err != nil {
			return err
		}
	}
	return nil
}

func (r *rebuild) checkSource(end *nodev1.AuditLane) error {
	r.content.Lanes++
	from, to := model.RefOf(end.GetSource()), model.RefOf(end.GetDestination())
	mark, err := r.stores[r.owners.Locate(to)].Applied(to, from)
	if err == nil && verify.Required(end, mark.GetLaneSequence()) > mark.GetLaneSequence() {
		err = fmt.Errorf("lane %q → %q is confirmed up to %d, but applied only up to %d", from, to, end.GetConfirmed(), mark.GetLaneSequence())
	}
	return err
}

func (r *rebuild) checkDestination(end *nodev1.AuditLane) error {
	from, to := model.RefOf(end.GetSource()), model.RefOf(end.GetDestination())
	lane, err := verify.SourceEnd(r.stores[r.owners.Locate(from)], persistence.LaneName{Source: from, Destination: to})
	if err == nil && end.GetApplied() > lane.GetNumbered() {
		err = fmt.Errorf("lane %q → %q is applied up to %d, but numbered only up to %d", from, to, end.GetApplied(), lane.GetNumbered())
	}
	return err
}
