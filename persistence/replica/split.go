package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"

	"writ/base/fault"
	"writ/base/syncutil"
	"writ/base/task"
	"writ/persistence"
	"writ/persistence/consensus"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

const (
	// These are the flush intervals during a split: readyFlush applies once the children's files are ready,
	// and sealingFlush shortly before the Seal record ends the parent shard. They are short so that little
	// data is unflushed at the seal, because commands must wait while that data is written.
	readyFlush   = 250 * time.Millisecond
	sealingFlush = 25 * time.Millisecond
	// sealNotice is how long a leader waits before it proposes the Seal record. That gives its followers time
	// to learn that the shard is about to be sealed, and to flush more often.
	sealNotice = 100 * time.Millisecond
	// A failed step is retried after a pause that doubles from minSplitRetry to maxSplitRetry.
	minSplitRetry = 20 * time.Millisecond
	maxSplitRetry = 5 * time.Second
)

var errSplitCancelled = errors.New("the split was cancelled")

// Split describes a running split.
type Split struct {
	Parent uint32
	Epoch  uint64
	// Children are in the order of their ranges.
	Children [2]Child
	// Seal is set once the split can no longer be cancelled. The leader then proposes the Seal record, which
	// ends the parent shard, as soon as it has copied its own file for the children.
	Seal bool
}

// Child is one of the two shards that a split creates.
type Child struct {
	Shard uint32
	Range sharding.Range
	// Members are the child's first voters.
	Members []Server
}

func (s *Split) children() (children [2]persistence.Child) {
	for i, c := range s.Children {
		children[i] = persistence.Child{Shard: c.Shard, Range: c.Range, Configuration: consensus.Members{Voters: c.Members}.Encode()}
	}
	return children
}

// SplitPhase is one replica's progress in the split of its shard.
type SplitPhase string

// These are the phases, in order. A replica that loses the children's files before the seal copies them
// again.
const (
	NotSplitting SplitPhase = ""
	SplitCopying SplitPhase = "copying"
	SplitReady   SplitPhase = "ready"
	SplitSealed  SplitPhase = "sealed"
	// SplitCreated means that this node's replicas of the children exist.
	SplitCreated SplitPhase = "created"
)

// SplitStatus describes a replica's part in the split of its shard.
type SplitStatus struct {
	Phase SplitPhase
	// Percent estimates how much of the shard file has been copied into the children's files.
	Percent uint32
	// Problem is the error of the replica's last attempt at its current step of the split, or "". The replica
	// keeps retrying.
	Problem string
}

// SplitStatus returns this replica's progress in the split of its shard.
func (r *Replica) SplitStatus() SplitStatus {
	r.splitter.mu.Lock()
	defer r.splitter.mu.Unlock()
	return r.splitter.status
}

// SetSplits gives the host the list of all running splits. It is idempotent, and does not wait for shard
// files to be copied. A split that is no longer listed is cancelled, unless its shard is sealed. SetSplits
// also reopens the child replicas that this node created before a restart. Nothing else may open them until
// the split has finished.
func (h *Host) SetSplits(splits []Split) error {
	var errs []error
	wanted := make(map[uint32]*Split, len(splits))
	for _, s := range splits {
		if err := s.validate(); err != nil {
			errs = append(errs, fmt.Errorf("split shard %d: %w", s.Parent, err))
			continue
		}
		wanted[s.Parent] = &s
		errs = append(errs, h.reopenChildren(&s))
	}
	for _, r := range h.Replicas() {
		if s := wanted[r.key.Shard]; r.Store() != nil && (s == nil || s.Epoch == r.key.Epoch) {
			r.splitter.want(s)
		}
	}
	return errors.Join(errs...)
}

// validate checks that each child shard has a valid, non-empty list of members. Sealing the parent cannot be
// undone, so a child without members would lose its part of the data.
func (s *Split) validate() error {
	for _, c := range s.Children {
		if len(c.Members) == 0 {
			return fmt.Errorf("shard %d has no members", c.Shard)
		}
		if err := validateBootstrap(c.Members, c.Members[0]); err != nil {
			return fmt.Errorf("shard %d: %w", c.Shard, err)
		}
	}
	return nil
}

// splitter takes one replica through a split. Its goroutine runs only during a split. It needs no durable
// state of its own: the children's files can be copied again, and the seal is in the store.
type splitter struct {
	replica *Replica
	wake    chan struct{}
	// unsealed is a context that lasts until the shard is sealed or the replica stops.
	unsealed context.Context //nolint:containedctx // a part of the replica's life
	sealed   context.CancelFunc

	mu      sync.Mutex
	wanted  *Split
	sealAt  time.Time // the earliest time at which a leader may propose the seal
	running bool
	status  SplitStatus
	// retiring is the time at which Host.Retire first postponed deleting this replica of the parent shard,
	// because a backup still needed its log.
	retiring time.Time

	childFiles *persistence.Split // used only by the splitter's goroutine; nil until the files are ready
}

func newSplitter(r *Replica) *splitter {
	s := &splitter{replica: r, wake: make(chan struct{}, 1)}
	s.unsealed, s.sealed = context.WithCancel(r.ctx)
	return s
}

func (s *splitter) want(split *Split) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.wanted
	s.wanted = split
	if (before == nil) == (split == nil) && (split == nil || before.Seal == split.Seal) {
		return
	}
	s.sealAt = time.Now().Add(sealNotice)
	s.start()
}

// noticeSeal checks whether the store has just applied a Seal record. If so, it ends the leadership and
// starts creating the child shards.
func (s *splitter) noticeSeal() {
	r := s.replica
	if r.store.Seal() == nil || s.unsealed.Err() != nil {
		return
	}
	if l := r.leadership.Load(); l != nil {
		l.end(errSealed)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sealed()
	s.start()
}

// start wakes the splitter's goroutine, or starts it if it is not running. The caller holds mu.
func (s *splitter) start() {
	syncutil.Signal(s.wake)
	if !s.running && s.status.Phase != SplitCreated {
		s.running = true
		s.replica.spawn(s.run)
	}
}

func (s *splitter) order() (wanted *Split, sealAt time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.wanted, s.sealAt
}

func (s *splitter) report(change func(*SplitStatus)) {
	s.mu.Lock()
	before := s.status.Phase
	change(&s.status)
	moved := s.status.Phase != before
	s.mu.Unlock()
	if moved {
		s.replica.host.config.OnSplitChange(s.replica.key.Shard)
	}
}

func (s *splitter) run() {
	r := s.replica
	retry := backoff.ExponentialBackOff{InitialInterval: minSplitRetry, Multiplier: 2, MaxInterval: maxSplitRetry}
	for r.ctx.Err() == nil {
		rest, err := s.step()
		switch {
		case err == nil:
			retry.Reset()
		case errors.Is(err, errSplitCancelled) || r.ctx.Err() != nil:
		default:
			if r.SplitStatus().Problem != err.Error() {
				r.logger.Warn("a step of the split has failed; retrying", slog.Any("error", err))
			}
			s.report(func(st *SplitStatus) { st.Problem = err.Error() })
			rest = retry.NextBackOff()
		}
		if s.ends() {
			return
		}
		select {
		case <-time.After(rest):
		case <-s.wake:
		case <-r.ctx.Done():
		}
	}
}

// ends reports whether the split has no work left. If so, the splitter's goroutine must return.
func (s *splitter) ends() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = s.status.Phase != SplitCreated && (s.status.Phase != NotSplitting || s.wanted != nil || s.unsealed.Err() != nil)
	return !s.running
}

// step does the next piece of work of the split, and returns how long to pause after it.
func (s *splitter) step() (rest time.Duration, err error) {
	wanted, sealAt := s.order()
	switch seal := s.replica.store.Seal(); {
	case seal != nil:
		return 0, s.createChildren(seal)
	case wanted == nil:
		s.discard()
		s.report(func(st *SplitStatus) { *st = SplitStatus{} })
		return 0, nil
	case s.childFiles == nil:
		s.report(func(st *SplitStatus) { st.Phase, st.Percent = SplitCopying, 0 })
		if err := s.prepare(wanted.children()); err != nil {
			return 0, err
		}
		s.report(func(st *SplitStatus) { *st = SplitStatus{Phase: SplitReady, Percent: 100} })
		return 0, nil
	case !wanted.Seal:
		return readyFlush, s.stayReady()
	}
	if l := s.replica.Leadership(); l != nil && !time.Now().Before(sealAt) {
		return 0, s.seal(l, wanted)
	}
	return sealingFlush, s.flush()
}

func (s *splitter) discard() {
	if s.childFiles != nil {
		s.childFiles.Abort()
		s.childFiles = nil
	}
}

// stayReady is like flush, but gives the files up if they have grown too large for the disk.
func (s *splitter) stayReady() error {
	if _, err := s.replica.host.diskSpace.reserve(0); err != nil {
		s.discard()
		s.report(func(st *SplitStatus) { *st = SplitStatus{Phase: SplitCopying} })
		return err
	}
	return s.flush()
}

// flush brings the children's files up to date. If that fails, they must be copied again.
func (s *splitter) flush() error {
	err := s.childFiles.Sync()
	if err != nil {
		s.childFiles = nil
		s.report(func(st *SplitStatus) { st.Phase, st.Percent = SplitCopying, 0 })
	}
	return err
}

func (s *splitter) childPath(child uint32) string {
	return filepath.Join(s.replica.host.shardDir(), fmt.Sprintf("half-%d-%d%s", child, s.replica.key.Generation, persistence.TempSuffix))
}

// reserve reserves space for the children's files. A sealed shard serves nothing without them, so it takes what there is.
func (s *splitter) reserve() (*reservation, error) {
	r := s.replica
	space := r.host.diskSpace
	if r.store.Seal() == nil {
		return space.reserve(r.rewriteBytes())
	}
	_, live := r.store.FileBytes()
	return space.reserveBy(space.fits, live)
}

// prepare copies the shard into the children's files. It throttles the copy while the shard still serves.
// Once the shard is sealed it runs at full speed, because commands are then waiting for the children.
func (s *splitter) prepare(children [2]persistence.Child) error {
	r := s.replica
	reserved, err := s.reserve()
	if err != nil {
		return err
	}
	defer r.endRewrite(reserved)
	for i := range children {
		children[i].Path = s.childPath(children[i].Shard)
	}
	childFiles, err := r.store.BeginSplit(children)
	if err != nil {
		return err
	}
	const share = 0.125 // more than other bulk work, because a split relieves the load
	yield := r.host.config.Tasks.Pacer(s.unsealed, "split", task.Result{Class: task.Bulk, Share: share})
	if err := childFiles.Copy(r.ctx, func() error {
		written := childFiles.Bytes()
		if err := reserved.progress(written); err != nil && r.store.Seal() == nil {
			return err
		}
		_, grown := r.store.FileBytes()
		s.report(func(st *SplitStatus) { st.Percent = max(st.Percent, uint32(99*min(written, grown)/max(grown, 1))) })
		// Ignore the error. Once the shard is sealed, yield returns an error without waiting, and the copy
		// is meant to continue at full speed.
		_ = yield()
		if wanted, _ := s.order(); wanted == nil && r.store.Seal() == nil {
			return errSplitCancelled
		}
		return nil
	}); err != nil {
		return err
	}
	s.childFiles = childFiles
	return nil
}

// seal proposes the Seal record that ends the parent shard. If leadership is lost meanwhile, the record may
// or may not commit, and the next leader proposes it again if necessary.
func (s *splitter) seal(l *Leadership, wanted *Split) error {
	r := s.replica
	defer r.host.config.BeforeSeal(l.ctx, r.key.Shard)()
	if err := s.flush(); err != nil {
		return err
	}
	if err := r.host.config.splitPoint(fault.BeforeSeal); err != nil {
		return err
	}
	r.do((*consensus.Core).BeEager) // tell followers of the commit at once, not with the next heartbeat
	result := make(chan error, 1)
	l.Propose(&recordv1.Record{Body: &recordv1.Record_Seal{Seal: persistence.SealOf(wanted.children())}}, func(err error) { result <- err })
	select {
	case <-s.unsealed.Done():
		return nil
	case err := <-result:
		if l.ctx.Err() != nil {
			return nil
		}
		return wrap("seal", err)
	}
}
