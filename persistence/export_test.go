package persistence

import (
	"context"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/system"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/memtable"
	"writ/persistence/internal/shardfile"
	recordv1 "writ/proto/writ/record/v1"
)

// Abandon ends a store as a crash would: nothing more is flushed.
func (s *Store) Abandon() {
	s.mu.Lock()
	s.state.failure = errAbandoned
	s.mu.Unlock()
	_ = s.Close()
}

var errAbandoned = fmt.Errorf("%w: abandoned", ErrFailed)

// LimitFile lets every commit fail that needs the file to grow.
func (s *Store) LimitFile() { s.file.DB().MaxSize = 1 }

// Dump is everything that two stores must agree on which have applied the same
// log: content, index and configuration.
func (s *Store) Dump() string { return s.dump(true) }

// DumpContent leaves out what belongs to Raft.
func (s *Store) DumpContent() string { return s.dump(false) }

func (s *Store) dump(raft bool) string {
	var b strings.Builder
	c, err := s.beginScan(context.Background())
	if err != nil {
		return err.Error()
	}
	defer c.close()
	for _, bucket := range codec.Buckets {
		pairs := memtable.NewLevel().Sorted(bucket)
		keep := func(key string, value []byte) error {
			pairs.Set(key, &memtable.Item{Value: value})
			return nil
		}
		if bucket != codec.IdemBucket {
			_ = c.Each(bucket, "", keep)
		}
		for _, n := range c.Numbers {
			if bucket != codec.IdemBucket {
				break
			}
			_ = c.Each(bucket, codec.IdemKey(n, nil), keep)
		}
		pairs.Scan(func(key string, it *memtable.Item) bool {
			fmt.Fprintf(&b, "%s %q %x\n", codec.BucketNames[bucket], key, it.Value)
			return true
		})
	}
	for _, n := range c.Numbers {
		g := c.Generations[n]
		fmt.Fprintf(&b, "generation %d keys %d hash %x last %d\n", n, g.Keys, g.Hash, g.AcceptedLast)
	}
	m := proto.CloneOf(c.Header)
	m.ReplicaGeneration = 0
	if !raft {
		m.Index, m.Term, m.Configuration, m.ConfigurationIndex = 0, 0, nil, 0
	}
	text, _ := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	fmt.Fprintf(&b, "meta %x\n", text)
	return b.String()
}

// FilePairs counts the pairs in the named buckets of the file, without the unflushed levels.
func (s *Store) FilePairs(tb testing.TB, names ...string) (n int) {
	tb.Helper()
	s.mu.RLock()
	defer s.mu.RUnlock()
	v := shardfile.NewView(s.file, nil, nil)
	defer v.Close()
	for _, name := range names {
		if b := codec.Bucket(slices.Index(codec.BucketNames[:], name)); b != codec.IdemBucket {
			c := v.Cursor(b, "")
			for ok := c.First(); ok; ok = c.Next() {
				n++
			}
		} else {
			for generation := range s.file.Keys() {
				c := v.Cursor(b, codec.IdemKey(generation, nil))
				for ok := c.First(); ok; ok = c.Next() {
					n++
				}
			}
		}
	}
	return n
}

// News is closed when something has been flushed, or the like.
func (s *Store) News() <-chan struct{} {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.updated
}

// HoldFlush keeps the flusher busy until release is called.
func (s *Store) HoldFlush() (release func()) {
	released := make(chan struct{})
	s.flusher.tasks <- func() { <-released }
	return func() { close(released) }
}

// RewriteHead changes the header of a file that is not open.
func RewriteHead(tb testing.TB, path string, change func(*recordv1.ShardMeta)) {
	tb.Helper()
	if err := shardfile.RewriteHeaders(path, func(m *recordv1.ShardMeta, _ map[uint64]*recordv1.Generation) { change(m) }); err != nil {
		tb.Fatal(err)
	}
}

// RewriteGenerations changes the headers of all key generations of a file that is not open.
func RewriteGenerations(tb testing.TB, path string, change func(*recordv1.Generation)) {
	tb.Helper()
	if err := shardfile.RewriteHeaders(path, func(_ *recordv1.ShardMeta, all map[uint64]*recordv1.Generation) {
		for _, g := range all {
			change(g)
		}
	}); err != nil {
		tb.Fatal(err)
	}
}

// EachLane yields every lane with the number of its rows, until yield returns false.
func (s *Store) EachLane(yield func(source, destination model.Ref, lane *recordv1.Lane, pending uint64) bool) error {
	lanes, err := s.LanesOf(EveryLane, LaneName{}, math.MaxInt)
	for _, l := range lanes {
		if !yield(l.Source, l.Destination, l.Lane, l.Lane.GetNumbered()-l.Lane.GetConfirmed()) {
			break
		}
	}
	return err
}

// ScanApplied does the same with marks.
func (s *Store) ScanApplied(yield func(destination, source model.Ref, applied *recordv1.Applied) bool) error {
	marks, err := s.MarksAfter(LaneName{}, math.MaxInt)
	for _, m := range marks {
		if !yield(m.Destination, m.Source, m.Mark) {
			break
		}
	}
	return err
}

// Runs is the number of runs in each key generation of the file.
func (s *Store) Runs() (runs []int) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, n := range slices.Sorted(maps.Keys(s.file.Keys())) {
		runs = append(runs, s.file.Runs(codec.IdemBucket, n))
	}
	return runs
}

// StateRuns is the number of runs that hold the states.
func (s *Store) StateRuns() int {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.file.Runs(codec.StateBucket, 0)
}

// WithDisk returns a configuration whose store reads its file through a wrapper.
func (c Config) WithDisk(wrap func(layout.Disk) layout.Disk) Config {
	c.disk = func(f *os.File) layout.Disk { return wrap(system.NewDisk(f)) }
	return c
}

// WithPageSize returns a configuration whose new files have pages of the given size.
func (c Config) WithPageSize(size int) Config {
	c.pageSize = size
	return c
}

// WithMapSize returns a configuration whose files begin with a memory map of the given size.
func (c Config) WithMapSize(size int) Config {
	c.mapSize = size
	return c
}

// ClosingFirst returns a configuration whose store replaces its file as on Windows.
func (c Config) ClosingFirst() Config {
	c.closesFirst = true
	return c
}

// CompactInSteps is Compact with steps of so many bytes.
func (s *Store) CompactInSteps(ctx context.Context, step int64, pause Pause) error {
	return s.flusher.compact(ctx, step, pause)
}

// Bolt returns the open database.
func (s *Store) Bolt() *bolt.DB {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.file.DB()
}

// BeginSplitInSteps is BeginSplit with steps of so many bytes.
func (s *Store) BeginSplitInSteps(children [2]Child, step int64) (*Split, error) {
	return s.flusher.beginSplit(children, step)
}

// FileWrites returns the number of the file's commits, and the size of the pages that they have
// written since it was opened.
func (s *Store) FileWrites() (commits int, bytes int64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	stats := s.file.DB().Stats()
	_ = s.file.DB().View(func(tx *bolt.Tx) error {
		commits = tx.ID()
		return nil
	})
	return commits, stats.TxStats.GetPageAlloc()
}

// AwaitSweep waits until the file holds no garbage, and no merge is due.
func (s *Store) AwaitSweep() {
	for {
		s.mu.RLock()
		garbage, updated := (s.file.Status().Garbage || s.file.Status().MergeBytes > 0) && s.usable() == nil, s.updated
		s.mu.RUnlock()
		if !garbage {
			return
		}
		<-updated
	}
}

// LaneFloorReads returns the result of LaneFloor, and the number of bytes that it reads from the file.
func (s *Store) LaneFloorReads(source model.Ref) (floor uint64, bytes int) {
	_ = s.read(func(v *shardfile.View) error {
		floor, bytes = v.LaneFloor(codec.StateKey(source)), v.BytesRead()
		return nil
	})
	return floor, bytes
}

// AwaitMerges waits until no merge is due.
func (s *Store) AwaitMerges() {
	for {
		s.mu.RLock()
		due, updated := s.file.Status().MergeBytes > 0 && s.usable() == nil, s.updated
		s.mu.RUnlock()
		if !due {
			return
		}
		<-updated
	}
}

// probing keeps one call of Unlocked from seeing another.
var probing sync.Mutex

// Unlocked reports whether nobody holds the store's lock.
func (s *Store) Unlocked() bool {
	probing.Lock()
	defer probing.Unlock()
	if !s.mu.TryLock() {
		return false
	}
	s.mu.Unlock()
	return true
}

// FirstEntryReads returns the result of FirstEntry, and the number of bytes that it reads from the file.
func (s *Store) FirstEntryReads(ref model.Ref, from, to string) (e *model.Entry, bytes int) {
	_ = s.readLocked(layout.Blocking, func(v *shardfile.View) (err error) {
		e, err = firstEntry(v, string(codec.AppendRef(nil, ref)), from, to)
		bytes = v.BytesRead()
		return err
	})
	return e, bytes
}

// HoldLock imitates an Apply that hangs.
func (s *Store) HoldLock() (release func()) {
	s.mu.Lock()
	return s.mu.Unlock
}
