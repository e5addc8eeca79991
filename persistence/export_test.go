package persistence

import (
	"context"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"testing"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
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
func (s *Store) LimitFile() { s.file.db.MaxSize = 1 }

// Dump is everything that two stores must agree on which have applied the same
// log: content, index and configuration.
func (s *Store) Dump() string { return s.dump(true) }

// DumpContent leaves out what belongs to Raft.
func (s *Store) DumpContent() string { return s.dump(false) }

func (s *Store) dump(raft bool) string {
	var b strings.Builder
	c, err := s.scan(context.Background())
	if err != nil {
		return err.Error()
	}
	defer c.close()
	for _, bucket := range buckets {
		pairs := newLevel().sorted(bucket)
		keep := func(key string, value []byte) error {
			pairs.Set(key, &item{value: value})
			return nil
		}
		if bucket != idemBucket {
			_ = c.each(bucket, "", keep)
		}
		for _, n := range c.numbers {
			if bucket != idemBucket {
				break
			}
			_ = c.each(bucket, idemKeyOf(n, nil), keep)
			for x, block := c.file.index(n), uint32(0); x != nil && block < x.blocks; block++ {
				c.parts(x).outcomes(block, func(tuple, record []byte) bool { return keep(idemKeyOf(n, tuple), record) == nil })
			}
		}
		pairs.Scan(func(key string, it *item) bool {
			fmt.Fprintf(&b, "%s %q %x\n", bucketNames[bucket], key, it.value)
			return true
		})
	}
	for _, n := range c.numbers {
		g := c.generations[n]
		fmt.Fprintf(&b, "generation %d keys %d hash %x last %d\n", n, g.Keys, g.Hash, g.AcceptedLast)
	}
	m := proto.CloneOf(c.meta)
	m.ReplicaGeneration = 0
	if !raft {
		m.Index, m.Term, m.Configuration, m.ConfigurationIndex = 0, 0, nil, 0
	}
	text, _ := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	fmt.Fprintf(&b, "meta %x\n", text)
	return b.String()
}

// FilePairs counts the pairs in buckets of the file, levels aside.
func (s *Store) FilePairs(tb testing.TB, names ...string) (n int) {
	tb.Helper()
	f, err := os.Open(s.cfg.Path)
	if err != nil {
		tb.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	info, err := f.Stat()
	if err != nil {
		tb.Fatal(err)
	}
	p, err := openPages(f, info.Size())
	if err != nil {
		tb.Fatal(err)
	}
	if err := p.walk("meta", func(path []string, key, value []byte) error {
		switch b := bucketNamed(path[0]); {
		case !slices.Contains(names, path[0]):
		case !s.Packed():
			n++
		case b != idemBucket:
			var r blockReader
			for must(r.open(uint32(b), key, value)); r.next(); {
				n++
			}
		case key[0] == outcomePart:
			return readOutcomes(value[crcSize:], func(_, _ []byte) bool { n++; return true })
		}
		return nil
	}); err != nil {
		tb.Fatal(err)
	}
	return n
}

// News is closed when something has been flushed, or the like.
func (s *Store) News() <-chan struct{} {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.news
}

// HoldFlush keeps the flusher busy until release is called.
func (s *Store) HoldFlush() (release func()) {
	released := make(chan struct{})
	s.tasks <- func() { <-released }
	return func() { close(released) }
}

// RewriteHead changes the head of a file that is not open.
func RewriteHead(tb testing.TB, path string, change func(*recordv1.ShardMeta)) {
	tb.Helper()
	rewrite(tb, path, func(tx *bolt.Tx) error {
		head, err := readHead(tx)
		if err != nil {
			return err
		}
		change(head)
		return putHead(tx, head)
	})
}

// RewriteGenerations changes the heads of all key generations of a file that is
// not open.
func RewriteGenerations(tb testing.TB, path string, change func(*recordv1.Generation)) {
	tb.Helper()
	rewrite(tb, path, func(tx *bolt.Tx) error {
		meta := tx.Bucket([]byte(bucketNames[metaBucket]))
		heads := map[string]*recordv1.Generation{}
		c := meta.Cursor()
		for key, value := c.Seek([]byte(generationPrefix)); strings.HasPrefix(string(key), generationPrefix); key, value = c.Next() {
			head := &recordv1.Generation{}
			if err := readSummed(string(key), value, head); err != nil {
				return err
			}
			change(head)
			heads[string(key)] = head
		}
		for key, head := range heads {
			if err := putSummed(tx, []byte(key), head); err != nil {
				return err
			}
		}
		return nil
	})
}

func rewrite(tb testing.TB, path string, change func(*bolt.Tx) error) {
	tb.Helper()
	db, err := bolt.Open(path, fileMode, nil)
	if err != nil {
		tb.Fatal(err)
	}
	if err := db.Update(change); err != nil {
		tb.Fatal(err)
	}
	if err := db.Close(); err != nil {
		tb.Fatal(err)
	}
}

func readHead(tx *bolt.Tx) (*recordv1.ShardMeta, error) {
	head := &recordv1.ShardMeta{}
	value := tx.Bucket([]byte(bucketNames[metaBucket])).Get([]byte(headKey))
	return head, proto.Unmarshal(value, head)
}

// ScanLanes yields every lane with the number of its rows, until yield returns false.
func (s *Store) ScanLanes(yield func(source, destination entity.Ref, lane *recordv1.Lane, pending uint64) bool) error {
	lanes, err := s.LanesOf(EveryLane, LaneName{}, math.MaxInt)
	for _, l := range lanes {
		if !yield(l.Source, l.Destination, l.Lane, l.Lane.GetNumbered()-l.Lane.GetConfirmed()) {
			break
		}
	}
	return err
}

// ScanApplied does the same with marks.
func (s *Store) ScanApplied(yield func(destination, source entity.Ref, applied *recordv1.Applied) bool) error {
	marks, err := s.MarksAfter(LaneName{}, math.MaxInt)
	for _, m := range marks {
		if !yield(m.Destination, m.Source, m.Mark) {
			break
		}
	}
	return err
}

// Packed reports whether the file holds blocks and runs.
func (s *Store) Packed() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.file.packed
}

// Runs is the number of runs in each generation of the file.
func (s *Store) Runs() (runs []int) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, x := range s.file.keys {
		runs = append(runs, len(x.runs))
	}
	return runs
}

// CompactInSteps is Compact with steps of so many bytes.
func (s *Store) CompactInSteps(ctx context.Context, step int64, pause Pause) error {
	return s.compact(ctx, step, pause)
}

// OutgrowMap has the next flush find the file too large for its memory map.
func (s *Store) OutgrowMap() {
	_ = s.inFlusher(func() error {
		s.file.mapped = 1
		return nil
	})
}

// KeyHash is the hash under which runs index an idempotency key.
func KeyHash(ref entity.Ref, commandType, key string) uint64 {
	return keyHash(appendPart(appendPart(appendRef(nil, ref), commandType), key))
}

// BeginHalvingInSteps is BeginHalving with steps of so many bytes.
func (s *Store) BeginHalvingInSteps(children [2]Child, step int64) (*Halving, error) {
	return s.beginHalving(children, step)
}

// OpenReads is the number of read transactions on the file.
func (s *Store) OpenReads() int {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.file.db.Stats().OpenTxN
}
