package persistence_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"testing"

	"writ/base/format/former"
	"writ/base/model"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

func newIdleShard(t *testing.T) *shard {
	t.Helper()
	s := newShard(t, create(t, config(t)))
	s.logTime = 100
	return s
}

// transfer applies the whole life of one event. A lane that is not stored begins as an activation begins it.
func (s *shard) transfer(from, to model.Ref) (position uint64) {
	s.tb.Helper()
	name := [2]model.Ref{from, to}
	lane, _ := s.Lane(from, to) // a failed read would have the commit refused
	if lane == nil {
		s.lanes[name], _ = s.LaneFloor(from)
	}
	s.must(s.command(from, "", to))
	position = s.lanes[name]
	r, c := s.commit(to)
	c.Applied = []*recordv1.AppliedMark{{Source: refOf(from), Epoch: 1, LaneSequence: position, Opens: lane == nil}}
	s.must(r, s.confirm(from, to, position))
	return position
}

func (s *shard) removeIdle(step recordv1.Purge_Step, lanes ...*recordv1.IdleLane) {
	s.tb.Helper()
	s.must(s.purgeStep(&recordv1.Purge{Step: step, Lanes: lanes, Fence: []byte{7}, SourceLast: math.MaxUint64, RemovedThrough: 100}))
}

// sweep removes all lanes and marks that are at rest.
func (s *shard) sweep() {
	s.tb.Helper()
	for _, step := range []recordv1.Purge_Step{recordv1.Purge_REMOVE_IDLE_LANES, recordv1.Purge_REMOVE_IDLE_MARKS} {
		for from, more := "", true; more; more = from != "" {
			var lanes []*recordv1.IdleLane
			var err error
			from, err = s.ScanIdle(step == recordv1.Purge_REMOVE_IDLE_MARKS, from, 100, everyKind,
				func(_, _ model.Ref, _ int64) bool { return true }, func(l *recordv1.IdleLane) { lanes = append(lanes, l) })
			noError(s.tb, err)
			s.removeIdle(step, lanes...)
		}
	}
}

func TestIdleLanesLeaveTheContentFlat(t *testing.T) {
	t.Parallel()
	const seed, entities, transfers = 1, 200, 1500
	s, random := newIdleShard(t), rand.New(rand.NewPCG(seed, 0))
	var sizes []int64
	for round := range uint64(4) {
		for range transfers {
			s.transfer(ref(fmt.Sprint(random.IntN(entities))), ref(fmt.Sprint(random.IntN(entities))))
		}
		s.sweep()
		flush(t, s.Store)
		a := audit(t, s.Store)
		if want := (round + 1) * transfers; a.Numbered != want || a.Confirmed != want || a.Applied != want {
			t.Errorf("seed %d: the audit has %+v, want %d events", seed, a, want)
		}
		_, live := s.FileBytes()
		sizes = append(sizes, live)
	}
	if sizes[3] > sizes[0]*11/10 {
		t.Errorf("seed %d: the content grows from round to round: %v bytes", seed, sizes)
	}
	if purged, err := s.PurgedEvents(); purged != 0 || err != nil {
		t.Errorf("%d events count as purged with an entity (%v), which would suspend the audit of sinks", purged, err)
	}
}

// A removal that arrives after its lane has changed leaves that lane alone.
func TestIdleRemovalIsCheckedAtApply(t *testing.T) {
	t.Parallel()
	s, from := newIdleShard(t), ref("from")
	at := func(to string, position uint64) *recordv1.IdleLane {
		return &recordv1.IdleLane{Source: refOf(from), Destination: refOf(ref(to)), Position: position}
	}
	for _, to := range []string{"idle", "moved", "moved", "paused", "waiting"} {
		s.transfer(from, ref(to))
	}
	s.must(s.command(from, "", ref("waiting")), s.update(from, ref("paused"), &recordv1.LaneUpdate_Pause{Pause: &recordv1.Pause{}}))
	s.removeIdle(recordv1.Purge_REMOVE_IDLE_LANES, at("idle", 1), at("moved", 1), at("paused", 1), at("waiting", 2), at("unknown", 0))
	if lanes, err := lanesOf(s.Store, from); len(lanes) != 3 || lanes[ref("idle")] != nil || err != nil {
		t.Errorf("the lanes are %v (%v), want all but the idle one", lanes, err)
	}
	if position := s.transfer(from, ref("idle")); position != 7 {
		t.Errorf("the lane begins again at %d, want the number of its event", position)
	}
	s.removeIdle(recordv1.Purge_REMOVE_IDLE_MARKS, at("idle", 1))
	if mark, err := s.Applied(ref("idle"), from); mark.GetLaneSequence() != 7 || err != nil {
		t.Errorf("the mark of the newer lane is %v (%v)", mark, err)
	}
	r, c := s.commit(ref("idle"))
	c.Applied = []*recordv1.AppliedMark{{Source: refOf(from), Epoch: 1, LaneSequence: 9}}
	if s.try(r)[0] == nil {
		t.Error("an event that opens no lane has jumped over a gap")
	}
	audit(t, s.Store)
}

func TestIdleLanesAcrossASplit(t *testing.T) {
	t.Parallel()
	s := newIdleShard(t)
	low, high := inHalf(0, "low"), inHalf(1, "high")
	for round := range 2 {
		s.transfer(low, high)
		s.transfer(high, low)
		if round == 0 {
			s.sweep()
		}
	}
	s.must(sealIn(1, childrenOf(t)))
	var numbered, applied uint64
	for i, child := range halve(t, s.Store) {
		a := audit(t, child)
		numbered, applied = numbered+a.Numbered, applied+a.Applied
		own, _ := child.LanesRemovedThrough()
		others, _ := persistence.Orphan{Store: child}.MarksRemovedThrough(sharding.Range{First: sharding.Hash(low), Last: sharding.Hash(low)})
		if purged, err := child.PurgedEvents(); own != 100 || others != 100 || purged != 0 || err != nil {
			t.Errorf("child %d has the horizons %d and %d, and %d purged events (%v)", i, own, others, purged, err)
		}
	}
	if numbered != 4 || applied != 4 {
		t.Errorf("the children count %d events emitted and %d applied, want 4", numbered, applied)
	}
}

// A forced recovery can take the children from different moments, so each must be able to account for its calls.
func TestRemovedMarksStayWithTheirLedgerInASplit(t *testing.T) {
	t.Parallel()
	s := newIdleShard(t)
	for half := range uint32(2) {
		ledger := inHalf(half, "ledger")
		s.transfer(ref("payer"), ledger)
		s.transfer(ref("payee"), ledger)
		r, c := s.commit(ledger)
		c.Mutations[0].Value.Type = "writ.sink.v1.Ledger"
		s.must(r)
	}
	s.sweep()
	s.must(sealIn(1, childrenOf(t)))
	for i, child := range halve(t, s.Store) {
		totals, err := child.SinkTotals(t.Context(), func(string) bool { return true })
		if totals[ref("payer").Kind].Marked != 2 || err != nil {
			t.Errorf("child %d counts %+v, want its ledger's two events: %v", i, totals, err)
		}
	}
}

// Each new leader reviews the due times of its entities, which must not load their states. The test is not
// parallel, because it measures the allocations of the process.
func TestScanDueLoadsNoState(t *testing.T) {
	const size = 4 << 20
	d := newDocs(t, config(t), newest)
	d.putState("large", size)
	flush(t, d.Store)
	var before, after runtime.MemStats
	var found *recordv1.EntityRecord
	runtime.ReadMemStats(&before)
	_, err := d.ScanDue("", 10, func(string) bool { return true }, func(_ model.Ref, rec *recordv1.EntityRecord) { found = rec })
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; err != nil || found.GetVersion() != 1 || found.GetState() == nil || allocated > size/2 {
		t.Errorf("found %v with %d bytes of memory: %v", found, allocated, err)
	}
}

// Opening or removing a lane neither reads nor rewrites its emitter's state, wherever that ends in its chunks.
func TestLanesCostTheSameForAnyState(t *testing.T) {
	t.Parallel()
	d := newDocs(t, config(t), newest)
	for _, size := range []int{0, 60, 2000, 2930, 2945, 2960, 1 << 20} {
		from := ref(fmt.Sprint(size))
		d.transfer(from, ref("a"))
		d.transfer(from, ref("b"))
		d.putState(from.ID, size)
		flush(t, d.Store)
		unremoved, _ := d.LaneFloorReads(from)
		_, before := d.FileWrites()
		d.sweep()
		flush(t, d.Store)
		_, after := d.FileWrites()
		if floor, read := d.LaneFloorReads(from); unremoved != 0 || floor != 2 || read > 16<<10 || after-before > 128<<10 {
			t.Errorf("state of %d bytes: floors %d and %d, %d bytes read, %d written", size, unremoved, floor, read, after-before)
		}
		d.transfer(from, ref("a"))
		audit(t, d.Store)
	}
	for _, child := range halve(t, d.Store) {
		audit(t, child)
	}
}

func TestRecordsOfPurgesAreChecked(t *testing.T) {
	t.Parallel()
	d := newDocs(t, config(t), newest)
	for through, want := range map[int64]string{-1: "record", 0: ""} {
		step := &recordv1.Purge{Step: recordv1.Purge_REMOVE_IDLE_MARKS, Fence: []byte{7}, RemovedThrough: through}
		if got := persistence.Refused(d.try(d.purgeStep(step))[0]); got != want {
			t.Errorf("the time %d fails the check %q, want %q", through, got, want)
		}
	}
	for f, want := range map[uint32]string{former.Purge - 1: "record", former.Purge: ""} {
		d := newDocs(t, config(t), f)
		r, c := d.commit(ref("a"))
		c.ExpireAt = 1
		if got := persistence.Refused(d.try(r)[0]); got != want {
			t.Errorf("in format %d, an expiry fails the check %q, want %q", f, got, want)
		}
	}
}

// Format 5 removes a lane without noting the destination of its skipped event. Later formats note it.
func TestSkipsOfRemovedLanesAreCounted(t *testing.T) {
	t.Parallel()
	s, to := newIdleShard(t), ref("to")
	for _, s.format = range []uint32{former.IdleLanes, newest} {
		from := ref(fmt.Sprint(s.format))
		s.must(s.command(from, "", to), s.update(from, to, &recordv1.LaneUpdate_Skip{Skip: 1}), s.confirm(from, to, 1))
		s.sweep()
		if n, err := s.UnattributedSkips(t.Context()); n != 1 || err != nil {
			t.Errorf("format %d: %d skips have no destination (%v), want 1", s.format, n, err)
		}
	}
}

func everyKind(string) bool { return true }
