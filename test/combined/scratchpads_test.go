package combined

import (
	"fmt"
	"time"

	"writ/actors/entity"
	v1 "writ/proto/writ/combined/v1"
	"writ/test/check"
)

const (
	scratchpadKind entity.Name[*v1.Session] = "scratchpad"
	scratchTable   entity.Table[*v1.Visit]  = "notes"

	// Together, the batches have more entries than the deletion of an entity removes at once.
	scratchBatches = 6
	scratchBatch   = maxTableWrites
)

// scratchpads are entities with a large table. They are deleted, and are sometimes filled again before the
// old entries have been removed.
type scratchpads struct{ defaults }

func (scratchpads) kinds(release) []entity.Definer {
	k := scratchpadKind.Kind(entity.Window(time.Minute), entity.PurgeDeleted())
	// surplus returns how many more entries the table has than the state has counted in its field Reminders.
	surplus := func(c *entity.Context, s *v1.Session) *v1.Session {
		reply := &v1.Session{Reminders: -s.GetReminders()}
		for range scratchTable.Range(c, "", "") {
			reply.Reminders++
		}
		return reply
	}
	entity.Handle(k, func(c *entity.Context, s *v1.Session, cmd *v1.Open) (*v1.Session, error) {
		reply := surplus(c, s)
		for range scratchBatch {
			s.Reminders++
			scratchTable.Put(c, fmt.Sprint(cmd.GetCause(), "/", s.GetReminders()), &v1.Visit{})
		}
		return reply, nil
	})
	entity.Handle(k, func(c *entity.Context, s *v1.Session, _ *v1.Close) (*v1.Session, error) {
		reply := surplus(c, s)
		c.Delete()
		return reply, nil
	})
	return []entity.Definer{k}
}

func (scratchpads) clients(w *world) []func(*user) {
	return []func(*user){func(u *user) {
		pad := entity.Ref{Tenant: tenants()[0], Kind: string(scratchpadKind), ID: "pad"}
		for i := range scratchBatches + 1 {
			cause := w.newCause("scratchpad")
			q := newRequest(pad, cause, &v1.Open{Cause: cause}, time.Minute)
			if i == scratchBatches {
				q.command = &v1.Close{}
			}
			w.submit(q, callTimeout)
			if reply, _ := q.reply.(*v1.Session); q.verdict == check.Executed && reply.GetReminders() != 0 {
				w.report(violated("a deletion empties an entity's tables", "%v found %+d entries", q, reply.GetReminders()))
			}
		}
		u.wait(pick(u.Rand, time.Millisecond, 30*time.Second, 3*time.Minute))
	}}
}

func (scratchpads) check(*world) error { return nil }
