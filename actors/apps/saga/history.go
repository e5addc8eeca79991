package saga

import (
	"slices"
	"strings"

	appv1 "writ/proto/writ/app/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// A saga's keys derive from how often each step has run. A long saga drops old steps, and counts them instead.

// keptSteps is the number of latest steps that stay in the timeline, if that leaves room.
const keptSteps = MaxSteps / 4

// Run returns how often the step at the given index has run before.
func Run(s *recordv1.Saga, index int) int {
	step := s.GetSteps()[index]
	return int(step.GetDroppedRuns()) + count(s.GetSteps()[:index], step.GetName())
}

// Occurrence returns a number that tells a task from the other runs of its handler.
func (m *Machine) Occurrence(task *Task) int {
	if task.Role == appv1.Step_UNDO {
		_, at := nextUndo(m.Saga)
		return (at.Step+int(m.Steps[at.Step].GetDroppedSteps()))*MaxRequests + at.Position
	}
	if i, found := m.findDropped(task.Step); found {
		return int(m.Dropped[i].GetCount()) + count(m.Steps, task.Step)
	}
	return count(m.Steps, task.Step)
}

func count(steps []*recordv1.SagaStep, name string) (n int) {
	for _, step := range steps {
		if step.GetName() == name {
			n++
		}
	}
	return n
}

func (m *Machine) findDropped(name string) (int, bool) {
	return slices.BinarySearchFunc(m.Dropped, name, func(d *recordv1.DroppedSteps, name string) int { return strings.Compare(d.GetName(), name) })
}

// appendStep adds a step. If the saga then has too many, it drops those that have nothing to undo.
func (m *Machine) appendStep(step *recordv1.SagaStep) {
	for _, d := range m.Dropped {
		step.DroppedSteps += d.GetCount()
		if d.GetName() == step.GetName() {
			step.DroppedRuns = d.GetCount()
		}
	}
	m.Steps = append(m.Steps, step)
	for _, kept := range []int{keptSteps, 2} { // the retry of a rejected step needs the one before it
		if len(m.Steps) > MaxSteps {
			m.dropSteps(len(m.Steps) - kept)
		}
	}
}

// dropSteps removes the steps before an index that have nothing to undo, except for the first.
func (m *Machine) dropSteps(before int) {
	undoable := func(r *recordv1.SagaRequest) bool { return hasUndo(r) && mayHaveEffect(r.GetCall()) }
	kept, all, byName := m.Steps[:1], uint32(0), map[string]uint32{}
	for i, step := range m.Steps[1:] {
		name := step.GetName()
		if i+1 >= before || slices.ContainsFunc(step.GetRequests(), undoable) {
			step.DroppedSteps += all
			step.DroppedRuns += byName[name]
			kept = append(kept, step)
			continue
		}
		all++
		byName[name]++
		at, found := m.findDropped(name)
		if !found {
			m.Dropped = slices.Insert(m.Dropped, at, &recordv1.DroppedSteps{Name: name})
		}
		m.Dropped[at].Count++
	}
	m.Steps = kept
}
