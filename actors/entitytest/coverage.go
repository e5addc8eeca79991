package entitytest

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"writ/actors/apps/saga"
	"writ/actors/entity"
	"writ/base/model"
	"writ/persistence"
	appv1 "writ/proto/writ/app/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// coverage records which parts of which sagas have run in all runs of [ExploreFailures].
type coverage struct {
	mu    sync.Mutex
	sagas map[string]*sagaCoverage // by description
	open  map[timerName]*recordv1.Saga
}

type timerName struct {
	entity entity.Ref
	name   string
}

type sagaCoverage struct {
	// ran holds the saga's handlers, and the undos that its steps have named, by description.
	ran map[string]bool
	// root is set if the saga was begun by something other than a saga.
	root, finished bool
	// begun is unset if the saga has always finished in its first step.
	begun bool
}

// committed records the sagas that a commit has just stored or ended.
func (c *coverage) committed(def *entity.Definition, commit *recordv1.Commit, store *persistence.Store) {
	c.mu.Lock()
	defer c.mu.Unlock()
	stored := false
	for _, m := range commit.GetMutations() {
		if m.GetBucket() != recordv1.Bucket_TIMERS {
			continue
		}
		at := timerName{model.RefOf(commit.GetEntity()), string(m.GetSubkey())}
		if last := c.open[at]; last != nil && m.GetDelete() && commit.GetTombstone() {
			c.noteDeleted(def, last, commit)
		}
		delete(c.open, at)
		// The mutation may be a patch. The final audit reports a store that cannot be read.
		if timer, _ := store.Timer(at.entity, at.name); timer.GetSaga() != nil {
			stored = true
			c.note(def, timer.GetSaga())
			if saga.IsOpen(timer.GetSaga()) {
				c.open[at] = timer.GetSaga()
			}
		}
	}
	if command := commit.GetKey().GetCommandType(); isRejected(commit.GetOutcome()) {
		c.note(def, &recordv1.Saga{Command: command})
	} else if !stored { // its first step has finished it
		c.note(def, &recordv1.Saga{Command: command, State: recordv1.Saga_COMPLETED})
	}
}

func isRejected(outcome *recordv1.Outcome) bool {
	return outcome.GetDecision() == recordv1.Outcome_REJECTED
}

// noteDeleted records the end of a saga whose last handler has deleted its entity, and with it the timeline. If no
// caller waits, the commit does not tell how the saga has ended, so both ends count.
func (c *coverage) noteDeleted(def *entity.Definition, last *recordv1.Saga, commit *recordv1.Commit) {
	replies := commit.GetCompleted()
	undone := last.GetFailure() != nil || slices.ContainsFunc(replies, func(k *recordv1.KeyRecord) bool { return isRejected(k.GetOutcome()) })
	if undone || len(replies) == 0 {
		c.note(def, &recordv1.Saga{Command: last.GetCommand(), State: recordv1.Saga_UNDONE})
	}
	if !undone {
		final := &recordv1.SagaStep{Name: last.GetSteps()[len(last.GetSteps())-1].GetThen()}
		c.note(def, &recordv1.Saga{Command: last.GetCommand(), State: recordv1.Saga_COMPLETED, Steps: []*recordv1.SagaStep{final}})
	}
}

// note records what a saga has done so far.
func (c *coverage) note(def *entity.Definition, s *recordv1.Saga) {
	if !isSaga(def.Command(s.GetCommand())) {
		return
	}
	name := fmt.Sprintf("saga %s of kind %s", s.GetCommand(), def.Name())
	if c.sagas[name] == nil {
		c.sagas[name] = &sagaCoverage{ran: map[string]bool{}}
	}
	seen, declared := c.sagas[name], def.Command(s.GetCommand()).Saga
	seen.begun = seen.begun || saga.IsOpen(s)
	seen.root = seen.root || (s.GetState() == recordv1.Saga_RUNNING && s.GetRequestedBy().GetRequest().GetSaga() == "")
	seen.finished = seen.finished || s.GetState() == recordv1.Saga_COMPLETED
	mark := func(part string, ran bool) { seen.ran[part] = seen.ran[part] || ran }
	handlers := map[string]bool{} // by original name
	for _, step := range s.GetSteps() {
		handlers[step.GetName()] = true
		for _, r := range step.GetRequests() {
			if undo := r.GetUndo(); r.GetUndoStep() != "" {
				handlers[r.GetUndoStep()] = handlers[r.GetUndoStep()] || undo != nil
			} else if undo.GetMessage() != nil {
				mark(fmt.Sprintf("undo %s of step %s", undo.GetMessage().GetType(), step.GetName()), undo.GetNumber() != 0)
			}
		}
	}
	for _, step := range declared.GetSteps() {
		switch role := step.GetRole(); role {
		case appv1.Step_UNDONE:
			mark("the handler for an undone saga", s.GetState() == recordv1.Saga_UNDONE)
		case appv1.Step_ABANDONED: // only an operator can make it run
		case appv1.Step_STEP, appv1.Step_JOIN, appv1.Step_RECOVERY, appv1.Step_UNDO:
			mark(strings.ToLower(role.String())+" "+step.GetName(), handlers[model.OriginalName(step)])
		}
	}
}

// gaps describes the parts that never ran, and the sagas that no run has finished.
func (c *coverage) gaps() (unrun, unfinished []string) {
	for _, name := range slices.Sorted(maps.Keys(c.sagas)) {
		seen := c.sagas[name]
		if !seen.begun {
			continue
		}
		if parts := slices.DeleteFunc(slices.Sorted(maps.Keys(seen.ran)), func(part string) bool { return seen.ran[part] }); len(parts) > 0 {
			unrun = append(unrun, fmt.Sprintf("these parts of %s never ran: %s", name, strings.Join(parts, ", ")))
		}
		if seen.root && !seen.finished {
			unfinished = append(unfinished, fmt.Sprintf("no run has finished %s, so its success was not tested: "+
				"check whether it gets the commands that it waits for, and whether they are rejected", name))
		}
	}
	return unrun, unfinished
}
