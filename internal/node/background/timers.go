package background

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors"
	"writ/actors/apps/saga"
	"writ/base/model"
	"writ/base/problem"
	"writ/base/record"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

const (
	// timerScanBudget is the total time that one survey may spend reading the timers of all shards.
	timerScanBudget = 100 * time.Millisecond
	timerScanPage   = 256
)

// TimerCounts is what a scan has found among a shard's timers.
type TimerCounts struct {
	// ByProblem counts the timers by the result of [actors.TimerProblem].
	ByProblem map[string]int
	// Replies counts the deferred replies that are pending, which are stored as timers.
	Replies     int
	OldestReply time.Duration
	// Sagas counts the open sagas, which are stored as timers too.
	Sagas map[SagaGroup]SagaCount
	// Steps counts the same sagas by their step.
	Steps map[SagaStep]int
}

// SagaStep names a step of a saga.
type SagaStep struct{ Kind, Command, Step string }

// SagaGroup names the sagas of one kind that have the same state.
type SagaGroup struct{ Kind, State string }

// SagaCount is a number of sagas, with the age of the oldest.
type SagaCount struct {
	Count int
	// Overdue counts those with the problem [saga.PastDeadline].
	Overdue int
	Oldest  time.Duration
}

// timerTally is the result of a complete or a partial scan.
type timerTally struct {
	TimerCounts
	problems map[string]*writv1.Problem // by code, and for sagas also by kind
	inputs   timerInputs
	// at is the time to which the ages refer.
	at time.Time
	// expires is the first time at which a timer's or a saga's state may change without a commit, in Unix nanoseconds.
	expires int64
}

// timerInputs is what the result of a scan depends on, apart from the time.
type timerInputs struct {
	hashes  []uint64 // of the shard's buckets
	kinds   *model.Snapshot
	restore *nodev1.Restore
}

// holds reports whether another scan would find the same. An idle shard's timers are therefore read only once.
func (t *timerTally) holds(inputs timerInputs, now time.Time) bool {
	return now.UnixNano() < t.expires && now.UnixNano() >= t.at.UnixNano() &&
		slices.Equal(t.inputs.hashes, inputs.hashes) && t.inputs.kinds == inputs.kinds && proto.Equal(t.inputs.restore, inputs.restore)
}

// advanceAges makes the ages refer to a later time.
func (t *timerTally) advanceAges(now time.Time) {
	elapsed := now.Sub(t.at)
	t.at = now
	if t.Replies > 0 {
		t.OldestReply += elapsed
	}
	for group, n := range t.Sagas {
		n.Oldest += elapsed
		t.Sagas[group] = n
	}
}

// timerStore is the part of a shard's store that a scan of its timers needs.
type timerStore interface {
	Meta() *recordv1.ShardMeta
	Lane(source, destination model.Ref) (*recordv1.Lane, error)
	TimersWhere(of model.Ref, after string, limit int, wanted func(record.TimerRole) bool, yield func(string, model.Ref, string, *recordv1.Timer)) (string, error)
}

// timerScan reads all timers of a shard, because parked timers are not indexed. A scan may be spread over
// several surveys.
type timerScan struct {
	shard             uint32
	complete, partial timerTally
	position          string
}

// advance scans more of the shard's timers: at least one page, and then further pages until the time budget
// is used up. It does nothing while the last complete scan's result holds.
func (s *timerScan) advance(store timerStore, kinds *model.Registry, restore *nodev1.Restore, now time.Time, budget time.Duration) error {
	began := time.Now()
	if s.partial.problems == nil {
		inputs := timerInputs{store.Meta().GetHashes(), kinds.Load(), restore}
		if s.complete.holds(inputs, now) {
			s.complete.advanceAges(now)
			return nil
		}
		s.partial = timerTally{
			ByProblem: map[string]int{}, Sagas: map[SagaGroup]SagaCount{}, Steps: map[SagaStep]int{},
			problems: map[string]*writv1.Problem{}, inputs: inputs, at: now, expires: math.MaxInt64,
		}
	}
	s.partial.advanceAges(now)
	for {
		var sagas []openSaga // counted after the read, because that needs further reads
		next, err := store.TimersWhere(model.Ref{}, s.position, timerScanPage, record.TimerRole.HoldsWork, func(_ string, ref model.Ref, name string, t *recordv1.Timer) {
			if record.RoleOf(name, t) == record.OpenSaga {
				saga.DropData(t.GetSaga())
				t.Message, sagas = nil, append(sagas, openSaga{ref, t})
				if t.GetNext() == 0 { // it is reported as a stuck saga
					return
				}
			}
			s.count(ref, name, t, now.UnixNano())
		})
		if err != nil {
			return err
		}
		s.position = next
		for _, open := range sagas {
			s.countSaga(store, kinds.Kind(open.ref.Kind), restore, open, now)
		}
		switch {
		case next == "":
			*s = timerScan{shard: s.shard, complete: s.partial}
			return nil
		case time.Since(began) >= budget:
			return nil
		}
	}
}

func (s *timerScan) count(ref model.Ref, name string, t *recordv1.Timer, now int64) {
	tally, state := &s.partial, actors.TimerProblem(t, now)
	tally.ByProblem[state]++
	switch state {
	case actors.TimerParked, actors.TimerLate:
	case actors.TimerAhead:
		tally.expires = min(tally.expires, now)
	default:
		tally.expires = min(tally.expires, t.GetDue())
	}
	if reply := t.GetReply(); reply != nil {
		tally.Replies, tally.OldestReply = tally.Replies+1, max(tally.OldestReply, time.Duration(now-reply.GetSince()))
	}
	code, reason := "", t.GetReason()
	switch {
	case state == actors.TimerParked:
		code = problem.TimersParked
	case now-t.GetDue() > int64(lateAfter):
		code, reason = problem.TimersLate, cmp.Or(reason, "it has not been tried yet: its shard is overloaded, its entity's handler hangs, or timers are held")
	case state == actors.TimerAhead:
		code, reason = problem.TimersAhead, "it was set by a clock that was ahead"
	case state == actors.TimerRejected:
		code = problem.TimersRejected
	default:
		return
	}
	if tally.problems[code] == nil {
		tally.problems[code] = problem.New(code, &writv1.Subject{Shard: new(s.shard), Tenant: ref.Tenant, Kind: ref.Kind, Id: ref.ID},
			"timer %s of %s/%s: %s", name, ref.Kind, ref.ID, reason)
	}
	tally.problems[code].Count++
}

type openSaga struct {
	ref   model.Ref
	timer *recordv1.Timer
}

func (s *timerScan) countSaga(store timerStore, def *model.Definition, restore *nodev1.Restore, open openSaga, now time.Time) {
	tally, ref := &s.partial, open.ref
	status := saga.StatusAt(now, def, open.timer, restore, func(kind, id string) *recordv1.Lane {
		lane, _ := store.Lane(ref, model.Ref{Tenant: ref.Tenant, Kind: kind, ID: id}) // the store reports its own errors
		return lane
	})
	for _, at := range saga.StatusChanges(open.timer.GetSaga()) {
		if at >= now.UnixNano() {
			tally.expires = min(tally.expires, at)
		}
	}
	group, age := SagaGroup{ref.Kind, status.State}, now.Sub(time.Unix(0, open.timer.GetSaga().GetSteps()[0].GetAt()))
	tally.Steps[SagaStep{ref.Kind, open.timer.GetSaga().GetCommand(), status.Step}]++
	n := tally.Sagas[group]
	n.Count++
	n.Oldest = max(n.Oldest, age)
	code, why := "", "because "+saga.ProblemText(status.Problem)
	switch {
	case status.State == saga.Held:
		code, why = problem.SagasHeld, "because the old cluster may have continued it"
	case status.State == saga.Stuck:
		code = problem.SagasStuck
	case status.Problem == saga.PastDeadline:
		code, why = problem.SagasOverdue, "and waits past its deadline for "+status.WaitsFor
		n.Overdue++
	}
	tally.Sagas[group] = n
	if code == "" {
		return
	}
	key := code + " " + ref.Kind
	if tally.problems[key] == nil {
		tally.problems[key] = problem.New(code, &writv1.Subject{Shard: new(s.shard), Tenant: ref.Tenant, Kind: ref.Kind, Id: ref.ID},
			`a saga of %s/%s is %s at step %s, %s: see "writ sagas list --state %[3]s"`, ref.Kind, ref.ID, status.State, status.Step, why)
	}
	tally.problems[key].Count++
}

// counts returns the larger of each count in the last complete scan and in the running one.
func (s *timerScan) counts() TimerCounts {
	c := TimerCounts{
		Replies: max(s.complete.Replies, s.partial.Replies), OldestReply: max(s.complete.OldestReply, s.partial.OldestReply),
		ByProblem: largerCounts(s.complete.ByProblem, s.partial.ByProblem), Steps: largerCounts(s.complete.Steps, s.partial.Steps),
		Sagas: map[SagaGroup]SagaCount{},
	}
	maps.Copy(c.Sagas, s.complete.Sagas)
	for group, n := range s.partial.Sagas {
		c.Sagas[group] = SagaCount{max(c.Sagas[group].Count, n.Count), max(c.Sagas[group].Overdue, n.Overdue), max(c.Sagas[group].Oldest, n.Oldest)}
	}
	return c
}

func largerCounts[K comparable](a, b map[K]int) map[K]int {
	larger := map[K]int{}
	maps.Copy(larger, a)
	for key, n := range b {
		larger[key] = max(larger[key], n)
	}
	return larger
}

// problems returns a problem for each code that the last complete scan or the running one has found. Its
// subject is the first such timer's entity.
func (s *timerScan) problems() []*writv1.Problem {
	found := map[string]*writv1.Problem{}
	maps.Copy(found, s.partial.problems)
	maps.Copy(found, s.complete.problems)
	return problem.Merge(slices.Collect(maps.Values(found))) // a copy, because the scan goes on counting
}
