package persistence_test

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"

	"writ/base/format/former"
	"writ/base/model"
	"writ/base/record"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

// finished returns the mutation that stores a timeline or a claim.
func finished(t *testing.T, prefix string, id int, due int64, content []byte) *recordv1.Mutation {
	t.Helper()
	timer := &recordv1.Timer{Due: due, Next: due, Claim: &recordv1.KeyClaim{Saga: "s"}}
	if prefix == model.EndedSagaPrefix {
		timer = &recordv1.Timer{Due: due, Next: due, Saga: &recordv1.Saga{State: recordv1.Saga_COMPLETED, Key: content}}
	}
	return &recordv1.Mutation{Bucket: recordv1.Bucket_TIMERS, Subkey: fmt.Appendf(nil, "%s%020d", prefix, id), Value: timerPayload(t, timer)}
}

// removalOf returns the record that removes the next finished work, and that work.
func (s *shard) removalOf(after record.Position, until int64, expiring bool) (*recordv1.Record, []record.DueTimer) {
	list, _, err := s.DueFinished(after, until, 256)
	noError(s.tb, err)
	step := &recordv1.Purge{Step: recordv1.Purge_REMOVE_FINISHED}
	for _, d := range list {
		step.Finished = append(step.Finished, &recordv1.FinishedTimer{Key: []byte(d.Key), Next: d.At, Expiring: expiring})
	}
	return s.purgeStep(step), list
}

func TestDiskOperationsPerRemoval(t *testing.T) {
	t.Parallel()
	const stored = 10_000
	o := newOrders(t, nil)
	o.logTime = 100
	for i := range stored {
		id := o.uuid()
		r := o.command(id)
		c := r.GetCommit()
		c.Mutations = append(c.Mutations, finished(t, model.EndedSagaPrefix, i, int64(1+i), o.bytes(300)))
		o.emit(c, ref("all"))
		o.mark(c, ref("source"))
		o.must(r, o.confirm(ref(id), ref("all"), 1))
		if i%2000 == 1999 {
			flush(t, o.Store)
		}
	}
	sweep := func(step recordv1.Purge_Step) {
		var lanes []*recordv1.IdleLane
		_, err := o.ScanIdle(step == recordv1.Purge_REMOVE_IDLE_MARKS, "", stored, everyKind, func(_, _ model.Ref, _ int64) bool { return true }, func(l *recordv1.IdleLane) {
			l.ToEntity = true
			lanes = append(lanes, l)
		})
		noError(t, err)
		for part := range slices.Chunk(lanes, 256) {
			o.removeIdle(step, part...)
		}
	}
	states := o.Meta().GetHashes()[recordv1.Bucket_STATE-1]
	for _, c := range []struct {
		what  string
		limit float64
		work  func()
	}{
		{"a search for open work", 0, func() {
			due(t, o.Store, math.MaxInt64, 100)
			_, err := o.TimersWhere(model.Ref{}, "", 1, record.TimerRole.HoldsWork, nil)
			noError(t, err)
		}},
		{"timelines", 0.04, func() {
			for after := (record.Position{}); o.HasFinished(); {
				r, list := o.removalOf(after, stored, true)
				o.must(r)
				after = list[len(list)-1].Position
			}
		}},
		{"lanes", 0.02, func() { sweep(recordv1.Purge_REMOVE_IDLE_LANES) }},
		{"marks", 0.02, func() { sweep(recordv1.Purge_REMOVE_IDLE_MARKS) }},
	} {
		o.AwaitSweep()
		noError(t, o.Close())
		o.reopen() // with empty caches
		reads := o.volume.count(func() {
			c.work()
			flush(t, o.Store)
			o.AwaitSweep()
		})
		if t.Logf("%s: %.4f reads for each item, with the merges", c.what, float64(reads)/stored); float64(reads) > c.limit*stored {
			t.Errorf("want at most %v", c.limit)
		}
	}
	if hashes := o.Meta().GetHashes(); hashes[recordv1.Bucket_STATE-1] != states || hashes[recordv1.Bucket_LANES-1]|hashes[recordv1.Bucket_APPLIED-1] != 0 {
		t.Errorf("a state has changed, or a lane or mark is left: %x", hashes)
	}
	audit(t, o.Store)
}

func timersIn(t *testing.T, stores ...*persistence.Store) map[string]int64 {
	t.Helper()
	all := map[string]int64{}
	for _, s := range stores {
		audit(t, s)
		noError(t, s.TimersAfter(model.Ref{}, "", math.MaxInt, func(_ string, of model.Ref, name string, timer *recordv1.Timer) {
			all[of.ID+" "+name] += timer.GetNext()
		}))
	}
	return all
}

// Timelines and claims agree with a map, from old formats through an upgrade, deletions, outdated removals and a split.
func TestFinishedWorkAgreesWithAMap(t *testing.T) {
	t.Parallel()
	for _, first := range []uint32{former.Catalog, former.FinishedApart - 1} {
		d := newDocs(t, config(t), first)
		d.must(d.command(ref("first"), ""))
		flush(t, d.Store)
		d.format = max(first, former.TimerPatches)
		want := map[string]int64{}
		for i := range 600 {
			if i == 100 {
				d.format = newest
			}
			removal, list := d.removalOf(record.Position{}, 3, i%20 == 0)
			id, at := fmt.Sprint(d.random.IntN(6)), 1+d.random.Int64N(6)
			m := finished(t, []string{model.EndedSagaPrefix, model.ClaimPrefix}[d.random.IntN(2)], d.random.IntN(3), at, d.bytes(1<<d.random.IntN(16)))
			r, c := d.commit(ref(id))
			c.Mutations = append(c.Mutations, m)
			want[id+" "+string(m.Subkey)] = at
			switch d.random.IntN(12) {
			case 0:
				m.Value, m.Delete = nil, true
				delete(want, id+" "+string(m.Subkey))
			case 1:
				c.Tombstone = true
				maps.DeleteFunc(want, func(name string, _ int64) bool { return strings.HasPrefix(name, id+" "+model.EndedSagaPrefix) })
			}
			d.must(r)
			if len(list) > 0 && i%5 == 0 {
				d.must(removal, removal)
				maps.DeleteFunc(want, func(name string, at int64) bool {
					return slices.ContainsFunc(list, func(e record.DueTimer) bool { return e.Entity.ID+" "+e.Name == name && e.At == at })
				})
			}
			if i%40 == 39 {
				flush(t, d.Store)
				noError(t, d.Close())
				d.reopen()
			}
			if got := timersIn(t, d.Store); !maps.Equal(got, want) || i < 100 && d.HasFinished() {
				t.Fatalf("from format %d, step %d: got %v, want %v", first, i, got, want)
			}
		}
		if children := halve(t, d.Store); !maps.Equal(timersIn(t, children[:]...), want) {
			t.Errorf("from format %d: the split has changed the timers", first)
		}
	}
}

func TestClaimDelaysThePurgeWhichLeavesNothing(t *testing.T) {
	t.Parallel()
	s, gone := newIdleShard(t), ref("forgotten")
	s.format = newest
	s.transfer(gone, ref("other"))
	s.sweep()
	r, c := s.commit(gone)
	for i := range 1200 { // more than a deletion removes at once
		c.Mutations = append(c.Mutations, finished(t, model.EndedSagaPrefix, i, 1, nil))
	}
	c.Mutations = append(c.Mutations, finished(t, model.ClaimPrefix, 0, 2, nil))
	deletion, c := s.commit(gone)
	c.Tombstone = true
	s.must(r, deletion)
	if left := timersIn(t, s.Store); len(left) != 1 {
		t.Errorf("%d timers are listed after the deletion, want the claim", len(left))
	}
	for _, now := range []int64{1, 2} {
		removal, _ := s.removalOf(record.Position{}, now, true)
		s.must(removal, s.purgeStep(&recordv1.Purge{Step: recordv1.Purge_REMOVE_ENTRIES, Entity: refOf(gone)}),
			s.purgeStep(&recordv1.Purge{Step: recordv1.Purge_REMOVE_ENTITY, Entity: refOf(gone), Number: c.GetBaseVersion() + 1}))
		if purged := audit(t, s.Store).Purged; purged != uint64(now-1) {
			t.Errorf("%d entities are purged at time %d", purged, now)
		}
	}
	if dump := s.DumpContent(); strings.Contains(dump, gone.ID) {
		t.Errorf("the purged entity is still named:\n%s", dump)
	}
}

func TestRemovalOfATimelineIsRememberedAcrossASplit(t *testing.T) {
	t.Parallel()
	for _, expiring := range []bool{false, true} {
		s, owner := newIdleShard(t), inHalf(1, "owner")
		s.format = newest
		r, c := s.commit(owner)
		c.Mutations = append(c.Mutations, finished(t, model.EndedSagaPrefix, 0, 1, nil))
		s.must(r)
		removal, _ := s.removalOf(record.Position{}, 1, expiring)
		s.must(removal)
		if due, at, err := halve(t, s.Store)[1].Timelines(owner); due != 0 || at != s.logTime {
			t.Errorf("expiring: %t: a timeline is due at %d, and the last was removed at %d: %v", expiring, due, at, err)
		}
	}
}
