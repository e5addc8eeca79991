package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"time"

	"writ/base/credential"
	"writ/base/syncutil"
	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding/shardmap"
)

const (
	// defaultShare is the default of Options.Share. With this value, copying shards, archiving the log and
	// the backup process itself together use at most a tenth of a machine with two CPUs.
	defaultShare = 10
	// fetchInterval is how often the logs are archived while shard files are being copied.
	fetchInterval = 15 * time.Second
	// A backup copies a shard again, instead of reusing its archived file, if the shard's archived log is
	// larger than both that file and minLogBytes. If the previous backup has more than maxLogs log files,
	// every shard with an archived log is copied again. Otherwise restores would take longer and longer.
	minLogBytes = 1 << 20
	maxLogs     = 1000
	// maxGaps limits how many times one backup restarts the copy of a shard. A restart is needed when the
	// cluster no longer has the log entries that follow the copied file.
	maxGaps = 3
)

// Options say how backups are made. Only Cluster must be set.
type Options struct {
	Cluster nodev1.BackupServiceClient
	// Tokens supplies the tokens with which the copy of a shard outlasts the one that began it. It may be nil.
	Tokens *credential.Token
	// Full copies all shards, instead of reusing the files of earlier backups.
	Full bool
	// Retention is the policy by which backups will be pruned. A shard is copied again once its file is older
	// than the policy allows, because deleted data would otherwise stay in the archive for ever.
	Retention Retention
	// Share is the percentage of one CPU that copying may use on a busy node. The default is 10.
	Share uint32
	// Progress receives frequent progress updates, and Remark receives messages for the operator. Any
	// goroutine may call them.
	Progress func(Progress)
	Remark   func(string)
}

// Progress reports how much of a step is done. A Total of 0 is unknown. The zero value follows the last step.
type Progress struct {
	Step  string
	Done  float64
	Total int
}

func (o Options) withDefaults() Options {
	o.Share = cmp.Or(o.Share, defaultShare)
	if o.Progress == nil {
		o.Progress = func(Progress) {}
	}
	if o.Remark == nil {
		o.Remark = func(string) {}
	}
	return o
}

// Create makes a backup. Its cut is taken at the end, when all files are copied.
func (a *Archive) Create(ctx context.Context, o Options) (*Cut, error) {
	t, err := a.create(ctx, o.withDefaults())
	if err != nil {
		return nil, err
	}
	t.release(ctx)
	return t.cut, nil
}

// create makes a backup, and returns a client that can extend it with recovery points: later cuts that can be
// restored too. Those need the log entries that follow the backup's cut, so the nodes retain these entries.
func (a *Archive) create(ctx context.Context, o Options) (_ *client, err error) {
	meta, err := o.readMeta(ctx, 0)
	if err != nil {
		return nil, err
	}
	id := newID(time.Now())
	end, err := a.begin(ctx, id)
	if err != nil {
		return nil, fmt.Errorf("write to %q: %w", a.url, err)
	}
	defer end()
	listing, before, related, err := a.newest(ctx, o, meta, a.relates)
	if err != nil {
		return nil, err
	}
	if !related {
		o.Remark(fmt.Sprintf("warning: the cluster has neither the log nor a note of the newest backup in %q, so it may be a clone, or that backup may be a clone's: no backups are removed this time", a.url))
	}
	from := Cut{ID: id, Backup: id, Cluster: meta.GetClusterId(), Key: a.keys.public, Meta: meta, Unrelated: !related}
	if before != nil && !o.Full {
		from.InitialShards, from.Shards, from.Sealed, from.Logs = before.InitialShards, before.Shards, before.Sealed, before.Logs
	} else {
		for _, s := range meta.GetShards() {
			from.Shards = append(from.Shards, ShardCut{Shard: s.GetShard(), Epoch: s.GetEpoch()})
		}
		sortByNumber(from.Shards)
		if initial := uint32(shardmap.Tree(meta)); int(initial) != len(from.Shards) {
			from.InitialShards = initial
		}
	}
	c := &creation{client: a.newClient(o, from), fetched: time.Now(), gaps: map[uint32]int{}}
	for _, s := range c.cut.Shards {
		if s.File.Name != "" && !o.Retention.mayReuse(listing, path.Dir(s.File.Name)) {
			c.cut.forget(s.Shard)
		}
	}
	stopKeeping := repeat(ctx, keepInterval, c.keep)
	defer func() {
		stopKeeping()
		if err != nil {
			c.release(ctx)
		}
	}()
	for _, step := range []func(context.Context) error{c.reuseShards, c.complete, c.check} {
		if err := step(ctx); err != nil {
			a.discard(ctx, id)
			return nil, err
		}
	}
	// Do not discard the backup's files after this point, because the manifest may have been stored even if
	// the write returns an error.
	if err := a.writeManifest(ctx, c.cut); err != nil {
		return nil, err
	}
	c.announce(ctx, &nodev1.BackupTimes{Backup: c.cut.Time.UnixNano()})
	return c.client, nil
}

// begin writes a marker file that tells [Archive.Prune] that a backup is running. It renews the file until
// the returned function is called.
func (a *Archive) begin(ctx context.Context, id string) (end func(), err error) {
	name := id + "/running"
	renew := func(ctx context.Context) error { return a.store.Put(ctx, name, writing([]byte(id+"\n"))) }
	if err := renew(ctx); err != nil {
		return nil, err
	}
	stop := repeat(ctx, 0, func(ctx context.Context) {
		if syncutil.Sleep(ctx, deadAfter/10) {
			// Ignore a failed renewal. If a prune then removes files of this backup, creation.check detects
			// that.
			_ = renew(ctx)
		}
	})
	return func() {
		stop()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
		defer cancel()
		_ = a.store.Remove(ctx, name) // if this fails, the marker file counts as abandoned after deadAfter
	}, nil
}

// discard removes the files of a failed backup, so that repeated attempts do not fill the archive. Prune
// removes any files that remain.
func (a *Archive) discard(ctx context.Context, id string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
	defer cancel()
	files, _ := a.store.List(ctx)
	for _, f := range files {
		if path.Dir(f.Name) == id && ownName.MatchString(f.Name) {
			_ = a.store.Remove(ctx, f.Name)
		}
	}
}

// newest returns the archive's listing, and the latest cut of its newest backup. The cut is nil if the next
// backup cannot build on it. The result "related" is false if that backup is not known to belong to the cluster's
// history. It is an error if the archive belongs to another cluster or history, or if the archive is encrypted and
// this process has no encryption key.
func (a *Archive) newest(ctx context.Context, o Options, meta *nodev1.MetaState, relates comparison) (l *Listing, _ *Cut, related bool, err error) {
	l, err = a.List(ctx)
	if err != nil || len(l.Backups) == 0 {
		return l, nil, true, err
	}
	last := l.Backups[len(l.Backups)-1]
	switch {
	case last.Cluster != meta.GetClusterId():
		return nil, nil, false, a.errOtherCluster(last.Cluster, meta.GetClusterId())
	case last.Key != "" && a.keys.public == "":
		return nil, nil, false, fmt.Errorf("the backups in %q are encrypted: give --key-file, or another directory for plain ones", a.url)
	}
	// Build on the newest backup, even if an older one reaches a later point in time because more of the log
	// was archived for it. The newest backup may have been made precisely to replace the older one's files.
	var m moment
	for _, at := range l.cuts {
		if at.backup == last.ID {
			m = at
		}
	}
	c, damage := a.resolve(ctx, l, m.backup, m.id)
	switch {
	case errors.Is(damage, errCorrupt), errors.Is(damage, fs.ErrNotExist):
		c = last.cut
	case damage != nil:
		return nil, nil, false, damage
	case len(l.missing(c)) > 0:
		damage = fmt.Errorf("%s is missing or has the wrong size", l.missing(c)[0])
	}
	related, err = relates(ctx, o, last, c)
	switch {
	case err != nil:
		return nil, nil, false, err
	case damage != nil:
		o.Remark(fmt.Sprintf("all shards are copied again: %v", damage))
	case c.Key == a.keys.public && c.leadsTo(meta):
		return l, c, related, nil
	}
	return l, nil, related, nil
}

func (a *Archive) errOtherCluster(archived, found string) error {
	return fmt.Errorf("%q holds backups of cluster %q, and this is %q: give each cluster, also a restored one, a directory of its own",
		a.url, archived, found)
}

// leadsTo reports whether an incremental backup of the cluster with the given meta state can build on this
// cut. The cluster must have the same epoch as the cut, and the same shards apart from splits.
func (c *Cut) leadsTo(meta *nodev1.MetaState) bool {
	shards, err := c.shardMap()
	return err == nil && shards.Tree() == shardmap.Tree(meta) && !slices.ContainsFunc(meta.GetShards(), func(p *nodev1.ShardPlacement) bool {
		return c.shard(shards.LocateHash(shards.Tree().Range(p.GetShard()).First)).Epoch != p.GetEpoch()
	})
}

// creation is a backup that is being made.
type creation struct {
	*client
	fetched time.Time
	gaps    map[uint32]int
}

// reuseShards decides which shard files of the previous backup the new one reuses. It reuses a file if all
// log entries written since that file are available, and they are still small in total. It does not reuse the
// file of a shard that has split: the children are copied instead, so that the parent's file can be pruned.
func (c *creation) reuseShards(ctx context.Context) error {
	placed, err := shardmap.Of(c.cut.Meta)
	if err != nil {
		return err
	}
	// Ask only the leaders for log entries. If a leader lacks an entry, the shard is simply copied again,
	// which is better than waiting for replicas that are down.
	c.leaderOnly = true
	defer func() { c.leaderOnly = false }()
	spread := len(c.cut.Logs) > maxLogs
	for _, s := range c.cut.Shards {
		if s.File.Name == "" || shardmap.HasSplit(placed, s.Shard) || s.LogBytes > max(s.File.Bytes, minLogBytes) || spread && s.LogBytes > 0 {
			c.cut.forget(s.Shard)
			continue
		}
		err := c.continues(ctx, s)
		if _, gap := errors.AsType[*gapError](err); gap {
			c.cut.forget(s.Shard)
		} else if err != nil {
			return err
		}
	}
	c.want()
	return nil
}

// complete copies the shards for which the backup has no file yet, and then takes the cut.
func (c *creation) complete(ctx context.Context) (err error) {
	defer c.Progress(Progress{})
	for {
		if i := slices.IndexFunc(c.cut.Shards, ShardCut.needsCopy); i >= 0 {
			shard := c.cut.Shards[i].Shard
			c.reportCopy(0)
			if err = c.retry(ctx, func() error { return c.copy(ctx, shard) }); route.IsSealed(err) {
				c.cut.replace(shard, 0)
				continue
			}
		} else if err = c.advance(ctx); err == nil {
			return nil
		}
		if gap, ok := errors.AsType[*gapError](err); ok && c.gaps[gap.shard] < maxGaps {
			c.Remark(fmt.Sprintf("%v: the shard is copied again", gap))
			c.gaps[gap.shard]++
			c.cut.forget(gap.shard)
		} else if err != nil {
			return err
		}
	}
}

func (s ShardCut) needsCopy() bool { return s.File.Name == "" && s.Parent == nil }

// reportCopy reports the shards that need no copy or have one, and the copied share of the current one.
func (c *creation) reportCopy(done float64) {
	for _, s := range c.cut.Shards {
		if !s.needsCopy() {
			done++
		}
	}
	c.Progress(Progress{"copying shards", done, len(c.cut.Shards)})
}

func (c *creation) copy(ctx context.Context, shard uint32) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.openCopy(ctx, &nodev1.CopyShardRequest{Of: c.history(shard), Share: c.Share})
	if err != nil {
		return err
	}
	file, err := c.archive.put(ctx, c.cut.Backup, fmt.Sprintf("shard-%04d", shard), func(w io.Writer) error {
		for {
			chunk, err := stream.Recv()
			if errors.Is(err, io.EOF) {
				return nil
			}
			if err != nil {
				return err
			}
			if s := c.cut.shard(shard); s.Index == 0 {
				s.Index = chunk.GetIndex()
				c.want()
			}
			if _, err := w.Write(chunk.GetFrame()); err != nil {
				return err
			}
			c.reportCopy(float64(chunk.GetSent()) / float64(chunk.GetSize()))
			if err := c.fetchLogs(ctx, shard); err != nil {
				return err
			}
		}
	})
	if err != nil {
		c.cut.forget(shard)
		return err
	}
	c.cut.shard(shard).File = file
	return nil
}

// fetchLogs archives the new log entries, so that the nodes need not keep them while shard files are being
// copied. It does so at most once per fetchInterval. The parameter "copying" is the shard whose file is being
// copied.
func (c *creation) fetchLogs(ctx context.Context, copying uint32) error {
	if time.Since(c.fetched) < fetchInterval {
		return nil
	}
	defer func() { c.fetched = time.Now() }()
	// Ignore errors. The log of a shard without a leader is fetched the next time.
	noted, sealed, _ := c.note(ctx)
	to := map[uint32]uint64{}
	for i, s := range c.cut.Shards {
		to[s.Shard] = max(noted[i].GetIndex(), s.Index)
	}
	if err := c.fetch(ctx, to); err != nil {
		return err
	}
	// In the cut, replace each shard that has split by its children. Skip the shard that is being copied: the
	// copy may still fail, so its children cannot be derived from it yet.
	return c.followSplits(ctx, slices.DeleteFunc(sealed, func(shard uint32) bool { return shard == copying }))
}

// check verifies that the archive has all files of the backup.
func (c *creation) check(ctx context.Context) error {
	l, err := c.archive.List(ctx)
	if err != nil {
		return err
	}
	if missing := l.missing(c.cut); len(missing) > 0 {
		return fmt.Errorf("%s was removed while the backup was running: run the backup again", missing[0])
	}
	return nil
}
