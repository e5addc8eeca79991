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

	"writ/internal/platform/durable"
	"writ/internal/protoref"
	"writ/internal/verify"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

// maxUnflushed bounds the memory of all stores while the log is applied.
const maxUnflushed = 128 << 20

// ShardPath is where Materialise puts a shard's file.
func ShardPath(dir string, shard uint32) string {
	return filepath.Join(dir, fmt.Sprintf("shard-%04d.db", shard))
}

// Materialise writes the shard files of a cut into a directory, and checks that they are what the
// cluster had: by checksums and the leaders' state hashes. It does not recount them, or no
// backup of a cluster that failed its audit could be restored. After an error the directory is
// the caller's to clear.
func (a *Archive) Materialise(ctx context.Context, p Point, dir string, tell func(Progress)) (*Cut, error) {
	c, _, err := a.unpack(ctx, p, dir, tell, false)
	return c, err
}

// Content is what a recount of a cut has found.
type Content struct {
	Entities uint64 `json:"entities"`
	Keys     uint64 `json:"keys"`
	Lanes    uint64 `json:"lanes"`
	// Pending events are not confirmed yet.
	Pending uint64 `json:"pending"`
}

// Verify is Materialise with a recount, and a look at both ends of every lane.
func (a *Archive) Verify(ctx context.Context, p Point, dir string, tell func(Progress)) (*Cut, Content, error) {
	return a.unpack(ctx, p, dir, tell, true)
}

func (a *Archive) unpack(ctx context.Context, p Point, dir string, tell func(Progress), recount bool) (*Cut, Content, error) {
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
		return nil, Content{}, damage{fmt.Errorf("backup %s needs files that are missing or of another size: %s", c.ID, strings.Join(missing, ", "))}
	}
	r := a.newRebuild(c, c.Shards, tell)
	if c.Meta, err = a.readMeta(ctx, c); err == nil {
		err = r.fill(ctx, dir)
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

// rebuild brings some shards of a cut to its indexes.
type rebuild struct {
	archive *Archive
	cut     *Cut
	shards  []ShardCut
	tell    func(Progress)
	// By shard. The stores of the other shards are nil.
	stores  []*persistence.Store
	reached []uint64
	content Content
}

func (a *Archive) newRebuild(c *Cut, shards []ShardCut, tell func(Progress)) *rebuild {
	return &rebuild{archive: a, cut: c, shards: shards, tell: tell, stores: make([]*persistence.Store, len(c.Shards)), reached: make([]uint64, len(c.Shards))}
}

func (r *rebuild) close() (err error) {
	for _, store := range r.stores {
		if store != nil {
			err = errors.Join(err, store.Close())
		}
	}
	return err
}

func (r *rebuild) fill(ctx context.Context, dir string) error {
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for _, s := range r.shards {
		r.tell(Progress{"reading shards", float64(s.Shard), len(r.cut.Shards)})
		if err := r.open(ctx, s, ShardPath(dir, s.Shard)); err != nil {
			return err
		}
	}
	for i, l := range r.cut.Logs {
		wanted := slices.DeleteFunc(slices.Clone(l.Shards), func(shard uint32) bool { return r.stores[shard] == nil })
		if len(wanted) == 0 {
			continue
		}
		r.tell(Progress{"applying logs", float64(i), len(r.cut.Logs)})
		if err := r.archive.get(ctx, l.File, entries(func(e *nodev1.LogEntry) error {
			if !slices.Contains(wanted, e.GetShard()) {
				return nil
			}
			return r.apply(ctx, e)
		})); err != nil {
			return err
		}
	}
	for _, s := range r.shards {
		if r.reached[s.Shard] != s.Index {
			return damage{fmt.Errorf("shard %d ends at entry %d, the cut is at %d", s.Shard, r.reached[s.Shard], s.Index)}
		}
	}
	return nil
}

func (r *rebuild) open(ctx context.Context, s ShardCut, path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = f.Close() })() // ends a long copy
	err = r.archive.get(ctx, s.File, func(plain io.Reader) error {
		_, err := io.Copy(f, plain)
		return errors.Join(err, f.Sync())
	})
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	head, err := persistence.Peek(path)
	if err != nil {
		return err
	}
	store, err := persistence.Open(persistence.Config{
		Path: path, ClusterID: r.cut.Cluster, Shard: s.Shard, Epoch: s.Epoch,
		Range: sharding.Range{First: head.GetRangeFirst(), Last: head.GetRangeLast()}, Generation: head.GetReplicaGeneration(),
	})
	if err != nil {
		return err
	}
	r.stores[s.Shard], r.reached[s.Shard] = store, head.GetIndex()
	return r.compare(s.Shard)
}

func (r *rebuild) apply(ctx context.Context, e *nodev1.LogEntry) error {
	shard := e.GetShard()
	if e.GetIndex() != r.reached[shard]+1 {
		return damage{fmt.Errorf("shard %d: entry %d follows entry %d", shard, e.GetIndex(), r.reached[shard])}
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
	return errors.Join(err, ctx.Err(), r.compare(shard))
}

// compare looks whether a shard has what its leader had, if it stands where that was noted.
func (r *rebuild) compare(shard uint32) error {
	if s := r.cut.Shards[shard]; r.reached[shard] == s.HashIndex {
		if _, hash := r.stores[shard].StateHash(); !bytes.Equal(hash, s.Hash) {
			return damage{fmt.Errorf("shard %d has the state hash %x at entry %d, its leader had %x", shard, hash, s.HashIndex, s.Hash)}
		}
	}
	return nil
}

func (r *rebuild) check(ctx context.Context) error {
	for i, store := range r.stores {
		r.tell(Progress{"checking shards", float64(i), len(r.stores)})
		found, err := store.Audit(ctx)
		if err != nil {
			return err
		}
		if len(found.Findings) > 0 {
			return fmt.Errorf("shard %d: %s", i, strings.Join(found.Findings, "; "))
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
	from, to := protoref.Entity(end.GetSource()), protoref.Entity(end.GetDestination())
	mark, err := r.stores[sharding.Locate(uint32(len(r.stores)), to)].Applied(to, from)
	if err == nil && end.GetConfirmed() > mark.GetLaneSequence() {
		err = fmt.Errorf("lane %q → %q is confirmed up to %d, but applied only up to %d", from, to, end.GetConfirmed(), mark.GetLaneSequence())
	}
	return err
}

func (r *rebuild) checkDestination(end *nodev1.AuditLane) error {
	from, to := protoref.Entity(end.GetSource()), protoref.Entity(end.GetDestination())
	lane, err := r.stores[sharding.Locate(uint32(len(r.stores)), from)].Lane(from, to)
	if err == nil && end.GetApplied() > lane.GetNumbered() {
		err = fmt.Errorf("lane %q → %q is applied up to %d, but numbered only up to %d", from, to, end.GetApplied(), lane.GetNumbered())
	}
	return err
}
