package persistence_test

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"writ/base/format/former"
	"writ/base/model"
	"writ/base/testutil"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// childrenOf divides the range of config in a fresh directory.
func childrenOf(tb testing.TB) (children [2]persistence.Child) {
	tb.Helper()
	for i, r := range sharding.Split(2) {
		children[i] = persistence.Child{
			Shard: uint32(8 + i), Range: r, Generation: 9, Configuration: []byte{byte(i)}, Path: filepath.Join(tb.TempDir(), "half"),
		}
	}
	return children
}

// openChildren opens both files, which checks all of them. They are audited at the end of the test.
func openChildren(tb testing.TB, children [2]persistence.Child) (stores [2]*persistence.Store) {
	tb.Helper()
	for i, c := range children {
		cfg := merging(tb)
		cfg.Path, cfg.Shard, cfg.Range, cfg.Generation = c.Path, c.Shard, c.Range, c.Generation
		stores[i] = open(tb, cfg)
	}
	return stores
}

func halve(tb testing.TB, s *persistence.Store) [2]*persistence.Store {
	tb.Helper()
	children := childrenOf(tb)
	noError(tb, s.Halve(tb.Context(), children))
	return openChildren(tb, children)
}

func sealIn(term uint64, children [2]persistence.Child) *recordv1.Record {
	return &recordv1.Record{Epoch: 1, Term: term, Body: &recordv1.Record_Seal{Seal: persistence.SealOf(children)}}
}

// richLog is makeLog with index values, tables, timers and purges. Its first entries are of format 3.
func richLog(t *testing.T, seed uint64, entries, older int) log {
	t.Helper()
	l, dice := makeLog(t, seed, entries), rand.New(rand.NewPCG(seed, 1))
	for i := range l {
		entry := &recordv1.Entry{}
		noError(t, proto.Unmarshal(l[i].bytes, entry))
		if i < older {
			entry.Format = former.Catalog
		}
		for _, r := range entry.Records {
			c := r.GetCommit()
			if c != nil && i >= older {
				c.PurgeAt, c.ExpireAt = entry.LogTime+window, int64(dice.IntN(3))
			}
			for _, m := range c.GetMutations() {
				switch {
				case m.Bucket == recordv1.Bucket_STATE && len(m.Subkey) == 0:
					m.Indexed = indexedAs([]string{"a", "b\x00", "\x00\x00c"}[dice.IntN(3)])
				case m.Bucket == recordv1.Bucket_STATE && dice.IntN(2) == 0:
					m.Bucket = recordv1.Bucket_TABLES
				case m.Bucket == recordv1.Bucket_TIMERS && !m.Delete:
					m.Value = timerPayload(t, &recordv1.Timer{Due: 5, Next: int64(1 + dice.IntN(99))})
				}
			}
			if u := r.GetLane(); u != nil && dice.IntN(4) == 0 {
				entry.Records = append(entry.Records, &recordv1.Record{Epoch: 1, Term: l[i].term, Body: &recordv1.Record_Purge{
					Purge: &recordv1.Purge{Step: recordv1.Purge_QUEUE_LANE, Entity: u.Source, Other: u.Destination},
				}})
			}
		}
		l[i].bytes = encodeAs(t, entry.Format, entry.LogTime, entry.Records...)
	}
	return l
}

// The law of halving: halves that are begun at any index, and copied while the log goes on, equal
// those that are made behind the seal. Together they hold what the parent held, and they answer
// later records as the parent would have.
func TestHalvingLaw(t *testing.T) {
	t.Parallel()
	seeds := testutil.Seeds(6)
	if os.Getenv("WRIT_LONG") != "" {
		seeds = testutil.InTurn(t, testutil.Seeds(60))
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			t.Parallel()
			const sealAt, entries = 150, 190
			dice := rand.New(rand.NewPCG(seed, 2))
			l := richLog(t, seed, entries, []int{0, 0, sealAt, 0, 40}[seed%5])
			parent, other, unsplit := create(t, merging(t)), create(t, merging(t)), create(t, merging(t))
			at := dice.IntN(sealAt)
			l.play(t, parent, 0, at)
			children := childrenOf(t)
			halving, err := parent.BeginSplitInSteps(children, 4<<10)
			noError(t, err)
			goOn := func() error {
				next := min(at+dice.IntN(8), sealAt)
				l.play(t, parent, at, next)
				at = next
				if dice.IntN(2) == 0 {
					return halving.Sync()
				}
				return nil
			}
			for err = halving.Copy(t.Context(), goOn); err == nil && at < sealAt; {
				err = goOn()
			}
			noError(t, err)
			l.play(t, other, 0, sealAt)
			l.play(t, unsplit, 0, sealAt)
			for _, s := range []*persistence.Store{parent, other} {
				term := l[sealAt-1].term
				results, err := s.Apply(indexOf(sealAt)-1, term, encodeAs(t, formatOf(seed), 0, sealIn(term, children)))
				if err = errors.Join(append(results, err)...); err != nil {
					t.Fatal(err)
				}
			}
			l.play(t, other, sealAt, entries) // all refused
			noError(t, halving.Finish(children))
			early, late := openChildren(t, children), halve(t, other)
			for i := range early {
				if early[i].Dump() != late[i].Dump() {
					t.Errorf("child %d depends on when it was begun", i)
				}
			}
			wantDivided(t, unsplit, early)
			wantSameAnswers(t, l[sealAt:], unsplit, early)
		})
	}
}

func wantDivided(t *testing.T, whole *persistence.Store, children [2]*persistence.Store) {
	t.Helper()
	pairs := func(stores ...*persistence.Store) (lines []string) {
		for _, s := range stores {
			lines = append(lines, strings.Split(s.Dump(), "\n")...)
		}
		slices.Sort(lines)
		return slices.DeleteFunc(lines, func(l string) bool { return !strings.Contains(l, `"`) })
	}
	if !slices.Equal(pairs(whole), pairs(children[:]...)) {
		t.Error("the children together do not hold the parent's pairs")
	}
	names := new(generator).names()
	for _, on := range names {
		child := children[sharding.Locate(2, on)]
		same := func(what string, read func(*persistence.Store) (proto.Message, error)) {
			want, err := read(whole)
			got, err2 := read(child)
			if err != nil || err2 != nil || !proto.Equal(got, want) {
				t.Fatalf("%s of %v: %v (%v), want %v (%v)", what, on, got, err2, want, err)
			}
		}
		same("record", func(s *persistence.Store) (proto.Message, error) { return s.Entity(on) })
		for key := range 500 {
			same("key", func(s *persistence.Store) (proto.Message, error) {
				return s.Key(on, "test.Do", fmt.Append(nil, "key", key))
			})
		}
		for _, source := range names {
			same("mark", func(s *persistence.Store) (proto.Message, error) { return s.Applied(on, source) })
		}
	}
	parent, low, high := whole.Meta(), children[0].Meta(), children[1].Meta()
	for i, fields := 0, parent.Counters.ProtoReflect().Descriptor().Fields(); i < fields.Len(); i++ {
		of := func(m *recordv1.ShardMeta) uint64 { return m.Counters.ProtoReflect().Get(fields.Get(i)).Uint() }
		if of(low) > of(parent) || of(low)+of(high) != of(parent) {
			t.Errorf("%s: %d and %d of %d", fields.Get(i).Name(), of(low), of(high), of(parent))
		}
	}
	for _, child := range children {
		m := child.Meta()
		if audit(t, child).Entities == 0 || m.Seal != nil || m.Index != parent.Index+2 || m.Term != parent.Term+1 ||
			m.LogTime != parent.LogTime || m.ExpiredThrough != parent.ExpiredThrough || child.ChangeNumber() != whole.ChangeNumber() {
			t.Errorf("child %v of parent %v", m, parent)
		}
	}
}

// wantSameAnswers applies entries to an unsplit store and to both children. A child refuses the
// other one's records.
func wantSameAnswers(t *testing.T, l log, whole *persistence.Store, children [2]*persistence.Store) {
	t.Helper()
	first := children[0].Meta().Index + 1
	for i, e := range l {
		var results [3][]error
		for j, s := range []*persistence.Store{whole, children[0], children[1]} {
			var err error
			if results[j], err = s.Apply(first+uint64(i), e.term, e.bytes); err != nil {
				t.Fatal(err)
			}
		}
		for r, want := range results[0] {
			got := results[1][r]
			if persistence.Refused(got) == "range" {
				got = results[2][r]
			}
			if persistence.Refused(got) != persistence.Refused(want) {
				t.Fatalf("entry %d, record %d: %v, without the split %v", i, r, got, want)
			}
		}
	}
}

func TestSealedStoreRefuses(t *testing.T) {
	t.Parallel()
	cfg, children := merging(t), childrenOf(t)
	s := newShard(t, create(t, cfg))
	s.must(s.command(ref("a"), "k", ref("b")))
	place, woken := s.ChangePlace(), make(chan struct{})
	go func() {
		defer close(woken)
		s.AwaitChange(t.Context(), ref("a"), new(place))
	}()
	if results := s.try(sealIn(1, children), s.command(ref("c"), "")); results[0] != nil || persistence.Refused(results[1]) != "sealed" {
		t.Fatalf("the seal and the record behind it: %v", results)
	}
	<-woken
	_, sealed := s.StateHash()
	s.logTime += int64(width)
	for range 2 {
		errs := s.try(s.command(ref("d"), ""), s.termStart(0, nil), s.checkpoint("audit"), sealIn(1, children))
		note := func(_ any, err error) { errs = append(errs, err) }
		note(s.Entity(ref("a")))
		note(s.Key(ref("a"), "test.Do", []byte("k")))
		note(s.LanesOf(persistence.EveryLane, persistence.LaneName{}, 1))
		note(s.OldestEvent(t.Context(), nil))
		note(s.Changes(ref("a"), new(place), func(persistence.Selected) bool { return true }))
		note(s.Select(persistence.Selection{}, persistence.Place{}, func(persistence.Selected) bool { return true }))
		_, _, pinned := s.PinEntity(t.Context(), ref("a"))
		_, _, waited := s.WaitCheckpoint(t.Context(), "never")
		for i, err := range append(errs, pinned, waited) {
			if persistence.Refused(err) != "sealed" {
				t.Fatalf("call %d: %v", i, err)
			}
		}
		if index, hash := s.StateHash(); index != s.index || !bytes.Equal(hash, sealed) || s.Seal().GetIndex() != 2 {
			t.Errorf("the sealed head has changed: %v", s.Meta())
		}
		noError(t, s.Close())
		s.Store = open(t, cfg)
	}
}

func TestSealRefused(t *testing.T) {
	t.Parallel()
	s := newShard(t, create(t, merging(t)))
	for _, c := range []struct {
		name   string
		format uint32
		spoil  func(*recordv1.Seal)
	}{
		{"older format", former.Catalog, func(*recordv1.Seal) {}},
		{"one child", former.Splits, func(s *recordv1.Seal) { s.Children = s.Children[:1] }},
		{"three children", former.Splits, func(s *recordv1.Seal) { s.Children = append(s.Children, s.Children[0]) }},
		{"gap", former.Splits, func(s *recordv1.Seal) { s.Children[1].RangeFirst++ }},
		{"short", former.Splits, func(s *recordv1.Seal) { s.Children[1].RangeLast-- }},
		{"own number", former.Splits, func(s *recordv1.Seal) { s.Children[0].Shard = 3 }},
	} {
		r := sealIn(1, childrenOf(t))
		c.spoil(r.GetSeal())
		s.format = c.format
		if persistence.Refused(s.try(r)[0]) != "record" || s.Seal() != nil {
			t.Fatalf("%s: not refused", c.name)
		}
	}
}

// inHalf finds an entity in one half of the hash space.
func inHalf(half uint32, prefix string) model.Ref {
	for i := 0; ; i++ {
		if r := ref(fmt.Sprint(prefix, i)); sharding.Locate(2, r) == half {
			return r
		}
	}
}

func (l *leader) purgeStep(p *recordv1.Purge) *recordv1.Record {
	r := l.record()
	r.Body = &recordv1.Record_Purge{Purge: p}
	return r
}

// fence has an entity take one event of a source, and removes the mark again.
func (s *shard) fence(on, source model.Ref, sources sharding.Range, ordinal byte) error {
	s.tb.Helper()
	r, c := s.commit(on)
	delete(s.applied, [2]model.Ref{on, source})
	s.mark(c, source)
	s.must(r)
	return s.try(s.purgeStep(&recordv1.Purge{
		Step: recordv1.Purge_REMOVE_MARK, Entity: refOf(on), Other: refOf(source), Number: 1,
		Fence: []byte{ordinal}, SourceFirst: sources.First, SourceLast: sources.Last,
	}))[0]
}

// A fence covers the range of the shard that took it: its descendants, but not its sibling.
func TestFencesAgainstModel(t *testing.T) {
	t.Parallel()
	const seed = 1
	dice, s := rand.New(rand.NewPCG(seed, 0)), newShard(t, create(t, merging(t)))
	want := map[model.Ref][]byte{}
	for i := range 64 {
		want[ref(fmt.Sprint("source", i))] = nil
	}
	for round := range 40 {
		source, shards, ordinal := ref(fmt.Sprint("source", dice.IntN(64))), uint32(3)<<dice.IntN(4), byte(1+round+dice.IntN(30))
		sources := sharding.Split(shards)[sharding.Locate(shards, source)]
		noError(t, s.fence(ref("a"), source, sources, ordinal))
		if round%10 == 0 {
			flush(t, s.Store)
		}
		for other, fence := range want {
			if sources.Contains(sharding.Hash(other)) && bytes.Compare(fence, []byte{ordinal}) < 0 {
				want[other] = []byte{ordinal}
			}
			if got, err := s.Fence(other); err != nil || !bytes.Equal(got, want[other]) {
				t.Fatalf("seed %d, round %d: fence for %v is %v (%v), want %v", seed, round, other, got, err, want[other])
			}
		}
	}
	if err := s.fence(ref("a"), inHalf(1, "x"), sharding.Split(2)[0], 200); persistence.Refused(err) != "record" {
		t.Errorf("a mark was removed for a fence that does not cover its source: %v", err)
	}
}

// Both children keep out what the purged entities of either half kept out.
func TestPurgesAcrossASplit(t *testing.T) {
	t.Parallel()
	s, source := newShard(t, create(t, merging(t))), ref("source")
	for half := range uint32(2) {
		gone := inHalf(half, "gone")
		s.must(s.command(gone, "key", source), s.confirm(gone, source, 1))
		noError(t, s.fence(gone, source, sharding.Range{Last: math.MaxUint64}, byte(5+half)))
		for _, p := range []*recordv1.Purge{
			{Step: recordv1.Purge_CLOSE_LANE, Number: 1}, {Step: recordv1.Purge_REMOVE_LANE}, {Step: recordv1.Purge_REMOVE_ENTITY, Number: 2},
		} {
			p.Entity, p.Other = refOf(gone), refOf(source)
			s.must(s.purgeStep(p))
		}
	}
	s.must(sealIn(1, childrenOf(t)))
	purged := uint64(0)
	for i, child := range halve(t, s.Store) {
		fence, err := child.Fence(source)
		floor, err2 := child.SequenceFloor(inHalf(uint32(i), "gone"))
		if !bytes.Equal(fence, []byte{6}) || floor != 1 || err != nil || err2 != nil {
			t.Errorf("child %d: fence %v (%v), floor %d (%v)", i, fence, err, floor, err2)
		}
		a := audit(t, child)
		purged += a.Purged
		if a.Entities != 0 || a.KeysLive != 1 || a.Effects != 1 || a.KeysExpired != 0 {
			t.Errorf("child %d: %+v", i, a)
		}
	}
	if purged != 2 {
		t.Errorf("%d entities count as purged", purged)
	}
}

// A lane that was removed begins again at 1. Its rows must not bring back those of the lane before,
// whose deletion may not have reached the file.
func TestRemovedLaneLeavesNoRowBehind(t *testing.T) {
	t.Parallel()
	s, from, to := newShard(t, create(t, merging(t))), ref("from"), ref("to")
	s.must(s.command(from, "first", to))
	flush(t, s.Store)
	s.must(s.confirm(from, to, 1))
	for _, step := range []recordv1.Purge_Step{recordv1.Purge_CLOSE_LANE, recordv1.Purge_REMOVE_LANE} {
		s.must(s.purgeStep(&recordv1.Purge{Step: step, Entity: refOf(from), Other: refOf(to), Number: 1}))
	}
	clear(s.lanes)
	s.must(s.command(from, "second", to), s.confirm(from, to, 1))
	flush(t, s.Store)
	if rows, err := s.Rows(from, to, 0, 0, 0); len(rows) > 0 || err != nil {
		t.Errorf("the outbox holds %v (%v)", rows, err)
	}
}

// A stream's place in the parent holds in both children.
func TestChangesAcrossASplit(t *testing.T) {
	t.Parallel()
	s := newShard(t, create(t, merging(t)))
	s.must(s.command(inHalf(0, "told"), ""), s.command(inHalf(1, "told"), ""))
	place := s.ChangePlace()
	s.must(s.command(inHalf(0, "before"), ""), s.command(inHalf(1, "before"), ""), sealIn(1, childrenOf(t)))
	for i, store := range halve(t, s.Store) {
		child, at := newShard(t, store), place
		child.must(child.command(inHalf(uint32(i), "after"), ""))
		var told []string
		for more := true; more; {
			step, err := child.Changes(ref(""), &at, func(e persistence.Selected) bool {
				told = append(told, e.ID)
				return true
			})
			more = step.More
			noError(t, err)
		}
		slices.Sort(told)
		if want := []string{inHalf(uint32(i), "after").ID, inHalf(uint32(i), "before").ID}; !slices.Equal(slices.Compact(told), want) {
			t.Errorf("child %d tells of %v, want %v", i, told, want)
		}
	}
}

// A halving that ends early leaves no file, and says so.
func TestHalvingEnds(t *testing.T) {
	t.Parallel()
	cfg := merging(t)
	s := newShard(t, create(t, cfg))
	s.must(s.command(ref("a"), "k"))
	for name, end := range map[string]func(*persistence.Split) error{
		"abort": func(h *persistence.Split) error { h.Abort(); return nil },
		"snapshot": func(*persistence.Split) error {
			path, _, err := s.CopyFile(t.Context(), filepath.Dir(cfg.Path), nil)
			return errors.Join(err, s.Replace(path))
		},
	} {
		children := childrenOf(t)
		h, err := s.BeginSplit(children)
		noError(t, err)
		if s.Compact(t.Context(), noPause) == nil {
			t.Error("a compaction ran beside a halving")
		}
		noError(t, errors.Join(h.Copy(t.Context(), noPause), end(h)))
		_, left := os.Stat(children[1].Path)
		if h.Sync() == nil || h.Finish(children) == nil || !errors.Is(left, os.ErrNotExist) {
			t.Errorf("%s: the halving goes on; its file: %v", name, left)
		}
	}
}

// Halves that do not add up to the parent's hashes are damage, and no child comes of them.
func TestHalvesMustAddUp(t *testing.T) {
	t.Parallel()
	cfg := merging(t)
	s := newShard(t, create(t, cfg))
	s.must(s.command(ref("a"), "k"))
	noError(t, s.Close())
	persistence.RewriteHead(t, cfg.Path, func(m *recordv1.ShardMeta) { m.Hashes[0]++ })
	failed := false
	cfg.QuickOpen, cfg.OnFailure = 1, func(error) { failed = true }
	damaged, err := persistence.Open(cfg)
	noError(t, err)
	defer damaged.Abandon()
	children := childrenOf(t)
	err = damaged.Halve(t.Context(), children)
	_, left := os.Stat(children[0].Path)
	if _, ok := errors.AsType[*persistence.CorruptionError](err); !ok || !failed || left == nil {
		t.Errorf("error %v, failed: %t, file: %v", err, failed, left)
	}
}
