package purge

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/internal/admission"
	"writ/actors/internal/timerqueue"
	"writ/base/model"
	"writ/base/record"
	"writ/base/task"
	recordv1 "writ/proto/writ/record/v1"
)

const (
	// maxFinished is the number of timelines and claims that one record removes.
	maxFinished = 256
	// finishedRecords limits the number of such records in one step.
	finishedRecords = 8
	// rewindEvery is how often the removal begins again at the start of the index, where a clock that was set back or a
	// failed step may have left something.
	rewindEvery = time.Minute
)

// removal is the position of the removal of timelines and claims.
type removal struct {
	after   record.Position
	rewound time.Time
}

// removeFinished removes the next timelines and claims that are due.
func (t *term) removeFinished(ctx context.Context, at removal) (removal, task.Result, error) {
	began := time.Now()
	result := task.Result{Class: task.Bookkeeping, Rest: task.UntilWoken}
	if began.Sub(at.rewound) >= rewindEvery {
		at = removal{rewound: began}
	}
	until := t.cfg.Clock().Add(-t.cfg.TimerSkew).UnixNano()
	if t.cfg.TimersHeld() != "" || !t.Store.HasFinished() {
		t.reportLag(TimelinesTask, 0)
		return at, result, nil
	}
	limit := max(maxFinished, t.cfg.Tasks.SmallBatch(TimelinesTask, finishedRecords*maxFinished))
	due, _, err := t.Store.DueFinished(at.after, until, limit)
	if err != nil {
		return at, result, err
	}
	if len(due) == 0 {
		t.reportLag(TimelinesTask, 0)
		return at, result, nil
	}
	if len(due) == limit {
		t.reportLag(TimelinesTask, max(1, time.Duration(until-due[0].At)))
		result.Rest = 0
	}
	steps, postponed := t.planFinished(due, until)
	if err := t.propose(ctx, steps); err != nil {
		return at, task.Result{}, err
	}
	err = t.postpone(ctx, postponed)
	if len(due) < limit {
		t.reportLag(TimelinesTask, 0)
	}
	at.after = due[len(due)-1].Position
	result.Items = len(due)
	result.Took = time.Since(began)
	return at, result, err
}

// planFinished returns the records that remove due timelines and claims. It sets aside those that only seem due,
// because the clock has jumped forward since they were stored.
func (t *term) planFinished(due []record.DueTimer, now int64) (steps []*recordv1.Purge, postponed []record.DueTimer) {
	var list []*recordv1.FinishedTimer
	for _, d := range due {
		if t.cfg.ClockLag != nil && d.SetAt != 0 && model.AddNanos(d.At, t.cfg.ClockLag(time.Unix(0, d.SetAt))) > now {
			postponed = append(postponed, d)
			continue
		}
		def := t.cfg.Registry.Kind(d.Entity.Kind)
		list = append(list, &recordv1.FinishedTimer{Key: []byte(d.Key), Next: d.At, Expiring: def != nil && def.IdleExpiry() > 0})
	}
	for part := range slices.Chunk(list, maxFinished) {
		steps = append(steps, &recordv1.Purge{Step: recordv1.Purge_REMOVE_FINISHED, Finished: part})
	}
	return steps, postponed
}

// postpone has entities store the real due times of timelines and claims, as they do for any timer after such a jump.
func (t *term) postpone(ctx context.Context, list []record.DueTimer) error {
	var calls []*admission.Call
	for _, d := range list {
		timer, err := t.Store.Timer(d.Entity, d.Name)
		if err != nil {
			return err
		}
		calls = append(calls, &admission.Call{Ref: d.Entity, Work: &timerqueue.Firing{Name: d.Name, Set: timer.GetSet(), Bytes: int64(proto.Size(timer))}})
	}
	return t.call(ctx, calls)
}
