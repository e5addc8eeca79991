package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v5"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"writ/base/format"
	"writ/base/syncutil"
	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	// callTimeout limits one call, and retryTimeout limits all attempts at one step. retryTimeout is long
	// enough for an election, or for a node that is busy with other shard copies to accept a new one.
	callTimeout  = 10 * time.Second
	retryTimeout = 2 * time.Minute
	// maxTimeoutResets limits how often retryTimeout restarts for a step that makes progress and then fails
	// again.
	maxTimeoutResets = 5
	// keepInterval is how often the backup asks the nodes to retain their Raft logs. It is much shorter than
	// keepTimeout, after which such a request expires. At each request, a node also measures its own load,
	// which determines how much it throttles the copying of its shards for the backup.
	keepInterval = 2 * time.Second
	// maxParallelShards is the number of shards that are called at the same time.
	maxParallelShards = 32
)

// gapError reports that the backup cannot go on archiving a shard's Raft log, because an entry that it needs
// is gone or differs from the archived one.
type gapError struct {
	shard uint32
	index uint64
	// silent lists the nodes that did not answer. If there are any, the entry may still exist.
	silent []string
}

func (e *gapError) Error() string {
	if len(e.silent) > 0 {
		return fmt.Sprintf("no node that answers has entry %d of shard %d, and there is no answer from %s", e.index, e.shard, strings.Join(e.silent, ", "))
	}
	return fmt.Sprintf("the cluster no longer has entry %d of shard %d", e.index, e.shard)
}

// client extends a backup to later points in time, by archiving the cluster's Raft logs and advancing the
// backup's cut. While the client is on its way to the next cut, a shard's Index in c.cut is only the last log
// entry that has been archived so far. Only one goroutine may advance the cut.
type client struct {
	Options
	archive *Archive
	cut     *Cut
	holder  string
	wanted  atomic.Pointer[wanted]
	// leaderOnly makes the client read log entries only from leaders. If a leader lacks an entry, the client
	// reports a gapError without asking the other replicas.
	leaderOnly bool
}

// wanted holds what a backup needs in order to ask the nodes to retain their Raft logs (KeepLog): the nodes
// to ask, and the first log index that must be retained for each shard.
type wanted struct {
	nodes           map[string]*nodev1.NodeEntry
	first           []uint64
	firstOfChildren map[uint32]uint64
}

func (a *Archive) newClient(o Options, from Cut) *client {
	from.Shards, from.Sealed, from.Logs = slices.Clone(from.Shards), slices.Clone(from.Sealed), slices.Clone(from.Logs)
	t := &client{Options: o, archive: a, cut: &from, holder: rand.Text()}
	t.want()
	return t
}

func (c *client) want() {
	w := &wanted{c.cut.Meta.GetNodes(), make([]uint64, c.cut.tree()), map[uint32]uint64{}}
	keep := func(shard uint32, first uint64) {
		if int(shard) < len(w.first) {
			w.first[shard] = first
		} else {
			w.firstOfChildren[shard] = first
		}
	}
	tree := c.cut.tree()
	for _, s := range c.cut.Shards {
		// Tell the nodes that the logs of this shard's ancestors are no longer needed, by sending index 0.
		// Leaving them out would not be enough: a node goes on retaining the log of a shard that the request
		// omits.
		for above, ok := tree.Parent(s.Shard); ok; above, ok = tree.Parent(above) {
			keep(above, 0)
		}
		// A shard that a split created has no log entry at its initial index: its log begins at the next one.
		// s.Index is still that initial index if none of the shard's log has been archived yet.
		if s.Parent != nil && s.LogBytes == 0 {
			s.Index++
		}
		// Retain the log even if the shard's file has not been copied yet (s.Index is 0). If the shard splits
		// right after the copy, the backup needs its log up to the split.
		keep(s.Shard, max(s.Index, 1))
	}
	c.wanted.Store(w)
}

// keep asks all nodes to retain the Raft log entries that the backup still needs. If a node misses the
// request, at worst a shard has to be copied again.
func (c *client) keep(ctx context.Context) { c.sendKeepLog(ctx, c.wanted.Load()) }

// release tells all nodes that the backup no longer needs their Raft logs, so that they may trim them. A node
// that misses the request retains its log until keepTimeout has passed.
func (c *client) release(ctx context.Context) {
	c.sendKeepLog(ctx, &wanted{nodes: c.wanted.Load().nodes})
}

// sendKeepLog sends a KeepLog request to all nodes. It waits for the answers even if ctx is cancelled. An
// abandoned request could otherwise arrive after [client.release], and make a node keep its log again.
func (c *client) sendKeepLog(ctx context.Context, w *wanted) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), keepInterval)
	defer cancel()
	var wg sync.WaitGroup
	for name, node := range w.nodes {
		if node.GetState() != nodev1.NodeEntry_REMOVED {
			wg.Go(func() {
				_, _ = c.Cluster.KeepLog(ctx, &nodev1.KeepLogRequest{Node: name, Holder: c.holder, First: w.first, FirstOfChildren: w.firstOfChildren})
			})
		}
	}
	wg.Wait()
}

// repeat calls do in a goroutine, immediately and then after each interval. stop ends the goroutine and waits
// for it.
func repeat(ctx context.Context, interval time.Duration, do func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for do(ctx); syncutil.Sleep(ctx, interval); {
			do(ctx)
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}

// retry repeats a step after transient failures of the cluster, for up to retryTimeout. The timeout starts at
// the first failure, which may come hours into copying a shard. The timeout restarts if an attempt ran for
// more than twice callTimeout, because such an attempt made progress before it failed.
func (o Options) retry(ctx context.Context, step func() error) error {
	pauses := backoff.ExponentialBackOff{InitialInterval: 50 * time.Millisecond, Multiplier: 2, MaxInterval: time.Second}
	var since time.Time
	for warned, resets := false, 0; ; {
		began := time.Now()
		err := step()
		switch {
		case route.IsSealed(err), !transient(err):
			return err
		case since.IsZero():
			since = time.Now()
		case time.Since(began) > 2*callTimeout && resets < maxTimeoutResets:
			since, warned, resets = time.Now(), false, resets+1
		case time.Since(since) > retryTimeout:
			return err
		case time.Since(since) > callTimeout/2 && !warned:
			warned = true
			o.Remark(fmt.Sprintf("trying for up to %v: %v", retryTimeout, err))
		}
		if !syncutil.Sleep(ctx, pauses.NextBackOff()) {
			return ctx.Err()
		}
	}
}

// transient reports whether a step has failed because a part of the cluster is unavailable, or because
// it found no consistent cut.
func transient(err error) bool {
	code := status.Code(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded || code == codes.Canceled || errors.Is(err, errUnproven)
}

// readMeta returns the meta state. It retries until the state has at least the given version.
func (o Options) readMeta(ctx context.Context, version uint64) (meta *nodev1.MetaState, err error) {
	var clockErr error
	err = o.retry(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		res, err := o.Cluster.ReadMeta(ctx, &nodev1.ReadMetaRequest{})
		clockErr = checkClock(res.GetTime())
		meta = res.GetMeta()
		if err == nil && (meta.GetVersion() < version || len(meta.GetShards()) == 0) {
			return status.Error(codes.Unavailable, "the leader of the meta group is behind")
		}
		return err
	})
	if meta.GetActiveFormat() > format.Max {
		err = fmt.Errorf("the cluster writes format %d and this program reads formats up to %d: use the version of the nodes", meta.GetActiveFormat(), format.Max)
	}
	return meta, cmp.Or(err, clockErr)
}

// maxClockLead is how far this machine's clock may be ahead of the cluster's.
const maxClockLead = 5 * time.Minute

// checkClock fails if this machine's clock is far ahead of clusterTime, which is 0 if unknown. A backup dated
// in the future would make all other backups look expired, and a restore would prefer it to backups that were
// made later.
func checkClock(clusterTime int64) error {
	if lead := time.Since(time.Unix(0, clusterTime)); clusterTime != 0 && lead > maxClockLead {
		return fmt.Errorf("this machine's clock is %v ahead of the cluster's, so no backup is made: correct the clock that is wrong", lead.Round(time.Second))
	}
	return nil
}

func (c *client) history(shard uint32) *nodev1.ShardHistory {
	return &nodev1.ShardHistory{ClusterId: c.cut.Cluster, Shard: shard, Epoch: c.cut.shard(shard).Epoch}
}

// parallel calls do for 0 to n-1, at most maxParallelShards at a time, and stops at the first error.
func parallel(ctx context.Context, n int, do func(ctx context.Context, i int) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxParallelShards)
	for i := range n {
		group.Go(func() error {
			if err := ctx.Err(); err != nil {
				return err
			}
			return do(ctx, i)
		})
	}
	return group.Wait()
}

// note asks all shards for their current log index, as one round of the search for a consistent cut (see
// cut.go). It returns their answers, and a list of the shards that have split. It asks concurrently, because
// the longer a round takes, the more entries the cut must include.
func (c *client) note(ctx context.Context) (noted []*nodev1.NoteIndexResponse, sealed []uint32, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	noted, errs := make([]*nodev1.NoteIndexResponse, len(c.cut.Shards)), make([]error, len(c.cut.Shards))
	var wg sync.WaitGroup
	for i, s := range c.cut.Shards {
		wg.Go(func() {
			noted[i], errs[i] = c.Cluster.NoteIndex(ctx, &nodev1.NoteIndexRequest{Of: c.history(s.Shard)})
		})
	}
	wg.Wait()
	for i, s := range c.cut.Shards {
		if route.IsSealed(errs[i]) {
			sealed, errs[i] = append(sealed, s.Shard), nil
		}
	}
	return noted, sealed, cmp.Or(errs...)
}

// readLog copies a range of a shard's log entries to w. It writes each compressed frame with a single call of
// Write.
func (c *client) readLog(ctx context.Context, shard uint32, first, last uint64, w io.Writer) (written int64, err error) {
	for first <= last && err == nil {
		err = c.retry(ctx, func() error {
			res, err := c.readFrame(ctx, &nodev1.ReadLogRequest{Of: c.history(shard), First: first, Last: last})
			if err != nil {
				return err
			}
			n, err := w.Write(res.GetFrame())
			first, written = res.GetLast()+1, written+int64(n)
			return err
		})
	}
	return written, err
}

// sharedWriter lets several shards write their frames to one file concurrently.
type sharedWriter struct {
	mu sync.Mutex
	to io.Writer
}

func (w *sharedWriter) Write(frame []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.to.Write(frame)
}

// visit reads a short range of a shard's log into memory, and visits each entry.
func (c *client) visit(ctx context.Context, shard uint32, first, last uint64, visit func(*nodev1.LogEntry) error) error {
	var frames bytes.Buffer
	if _, err := c.readLog(ctx, shard, first, last, &frames); err != nil {
		return err
	}
	return decompress(&frames, entries(visit))
}

func sumOf(e *nodev1.LogEntry) []byte {
	sum := sha256.Sum256(e.GetData())
	return sum[:12]
}

// continues checks that the shard's Raft log in the cluster continues from where the archive ends, at
// s.Index. It returns a gapError if the log no longer has the entry at that index, or has a different entry
// there.
func (c *client) continues(ctx context.Context, s ShardCut) error {
	return c.visit(ctx, s.Shard, s.Index, s.Index, func(e *nodev1.LogEntry) error {
		if !bytes.Equal(sumOf(e), s.Entry) {
			return &gapError{shard: s.Shard, index: s.Index}
		}
		return nil
	})
}

// fetch archives the log entries of the given shards up to the given indexes, in one file. It skips a shard
// if the backup has not begun to copy its shard file. After an error, the cut is unchanged.
func (c *client) fetch(ctx context.Context, to map[uint32]uint64) (err error) {
	var l Log
	var lagging []*ShardCut
	shards := slices.Clone(c.cut.Shards)
	for i, s := range shards {
		switch last, wanted := to[s.Shard]; {
		case wanted && s.Index > last: // the shard's log is shorter than the archive's
			return &gapError{shard: s.Shard, index: s.Index}
		case s.Index > 0 && s.Index < last:
			l.Shards, lagging = append(l.Shards, s.Shard), append(lagging, &shards[i])
		}
	}
	if len(lagging) == 0 {
		return nil
	}
	if l.File, err = c.archive.put(ctx, c.cut.Backup, "log", func(w io.Writer) error {
		shared := &sharedWriter{to: w}
		return parallel(ctx, len(lagging), func(ctx context.Context, i int) error {
			s := lagging[i]
			n, err := c.readLog(ctx, s.Shard, s.Index+1, to[s.Shard], shared)
			s.Index, s.LogBytes = to[s.Shard], s.LogBytes+n
			return err
		})
	}); err != nil {
		return err
	}
	c.cut.Shards, c.cut.Logs = shards, append(c.cut.Logs, l)
	c.want()
	return nil
}

// advance moves the client's cut forward to the present. It finds a new consistent cut, and archives both the
// meta state and the log entries up to that cut. The caller must then write the backup's manifest.
func (c *client) advance(ctx context.Context) error {
	var to map[uint32]uint64
	var version uint64
	if err := c.retry(ctx, func() (err error) {
		to, version, err = c.find(ctx)
		return err
	}); err != nil {
		return err
	}
	// Read a meta state that is at least as new as the cut. The archived log entries may need a sink
	// definition or a format that an older meta state lacks.
	meta, err := c.readMeta(ctx, version)
	if err != nil {
		return err
	}
	if c.cut.MetaFile.Name == "" || !proto.Equal(meta, c.cut.Meta) {
		encoded, err := proto.Marshal(meta)
		if err == nil {
			c.cut.MetaFile, err = c.archive.put(ctx, c.cut.Backup, "meta", writing(compress(encoded)))
		}
		if err != nil {
			return err
		}
	}
	c.cut.Meta, c.cut.Format = meta, max(format.Oldest, meta.GetActiveFormat())
	return c.fetch(ctx, to)
}

// takeNotes asks all shards for their log index in four rounds, from which a consistent cut is computed (see
// cut.go). It returns the four answers ("notes") of each shard. It starts over whenever a shard has split.
func (c *client) takeNotes(ctx context.Context) (noted [][notes]uint64, metaVersion uint64, err error) {
	for n := 0; n < notes; n++ {
		if n == 0 {
			noted, c.cut.Time = make([][notes]uint64, len(c.cut.Shards)), time.Now().UTC()
		}
		all, sealed, err := c.note(ctx)
		if len(sealed) > 0 {
			all, n, err = nil, -1, c.followSplits(ctx, sealed)
		}
		if err != nil {
			return nil, 0, err
		}
		for i, res := range all {
			noted[i][n], metaVersion = res.GetIndex(), max(metaVersion, res.GetMetaVersion())
			if n == noteStart {
				c.cut.Shards[i].HashIndex, c.cut.Shards[i].Hash = res.GetIndex(), res.GetHash()
			}
		}
	}
	c.cut.Until = time.Now().UTC().Truncate(time.Millisecond).Add(time.Millisecond)
	return noted, metaVersion, nil
}

// find makes one attempt to find a consistent cut, as described in cut.go, and returns the log index at which
// each shard is cut. It also stores the cut's times and checksums in c.cut.
func (c *client) find(ctx context.Context) (to map[uint32]uint64, metaVersion uint64, err error) {
	noted, metaVersion, err := c.takeNotes(ctx)
	if err != nil {
		return nil, 0, err
	}
	var mu sync.Mutex
	found, sums := newCauses(), map[position][]byte{}
	if err := parallel(ctx, len(noted), func(ctx context.Context, i int) error {
		return c.visit(ctx, c.cut.Shards[i].Shard, noted[i][noteSettled], noted[i][noteLast], func(e *nodev1.LogEntry) error {
			mu.Lock()
			defer mu.Unlock()
			sums[position{i, e.GetIndex()}] = sumOf(e)
			return found.add(i, e)
		})
	}); err != nil {
		return nil, 0, err
	}
	indexes, err := found.cut(noted)
	to = map[uint32]uint64{}
	for i, index := range indexes {
		s := &c.cut.Shards[i]
		to[s.Shard], s.Entry = index, sums[position{i, index}]
	}
	return to, metaVersion, err
}

// announce tells the cluster the time of a backup, or of a later point to which the archive can be restored.
// The cluster uses it for its metrics. A failure does not affect the archive.
func (c *client) announce(ctx context.Context, times *nodev1.BackupTimes) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := c.retry(ctx, func() error {
		_, err := c.Cluster.NoteBackup(ctx, &nodev1.NoteBackupRequest{ClusterId: c.cut.Cluster, Times: times})
		return err
	}); err != nil && !errors.Is(err, context.Canceled) {
		c.Remark(fmt.Sprintf("%s is complete, but the cluster's metrics may not show it: %v", c.cut.ID, err))
	}
}
