package saga

import (
	"slices"

	recordv1 "writ/proto/writ/record/v1"
)

// Position remembers how far a saga has come, so that its progress can be measured. It refers to the saga's own
// messages, so it works only with that copy of the saga.
type Position struct {
	step   *recordv1.SagaStep // the latest, or nil before the first
	ended  bool
	undone []*recordv1.SagaRequest
}

// Progress is what a saga has done between two positions. At most one step has begun, because a commit runs one handler.
type Progress struct {
	// Began is the new step, and Previous the one before it. Each may be nil.
	Previous, Began *recordv1.SagaStep
	Ended           []EndedStep
	// Undone has a step for each request whose undo has taken effect.
	Undone []*recordv1.SagaStep
}

// EndedStep is a step whose requests, sleep or wait are over.
type EndedStep struct {
	Step *recordv1.SagaStep
	// Refusal is the step's own rejection or timeout, or the refusal of one of its requests.
	Refusal *recordv1.Refusal
	// Interrupted is set if the saga has stopped although nothing has refused the step.
	Interrupted bool
}

// PositionOf returns the current position of a saga.
func PositionOf(s *recordv1.Saga) (p Position) {
	if len(s.GetSteps()) > 0 {
		p.step, p.ended = lastStep(s), lastStepHasEnded(s)
		p.newlyUndone(s)
	}
	return p
}

func lastStepHasEnded(s *recordv1.Saga) bool {
	action := lastStep(s).GetAction()
	return s.GetState() != recordv1.Saga_RUNNING || action == recordv1.SagaStep_FINISH || action == recordv1.SagaStep_REJECT
}

// Advance moves to the saga's current position.
func (p *Position) Advance(s *recordv1.Saga) (progress Progress) {
	end := func(last bool) {
		refusal, _ := refusalOf(p.step)
		interrupted := last && refusal == nil && p.step.GetAction() != recordv1.SagaStep_FINISH
		progress.Ended = append(progress.Ended, EndedStep{p.step, refusal, interrupted})
	}
	if step := lastStep(s); step != p.step {
		if p.step != nil && !p.ended {
			end(false)
		}
		progress.Previous, progress.Began = p.step, step
		p.step, p.ended = step, false
	}
	if !p.ended && lastStepHasEnded(s) {
		p.ended = true
		end(true)
	}
	progress.Undone = p.newlyUndone(s)
	return progress
}

func (p *Position) newlyUndone(s *recordv1.Saga) (steps []*recordv1.SagaStep) {
	if s.GetState() == recordv1.Saga_RUNNING {
		return nil
	}
	for _, step := range s.GetSteps() {
		for _, r := range step.GetRequests() {
			if undo := r.GetUndo(); undo.GetState() == recordv1.SagaCall_DONE && undo.GetKind() != "" && !slices.Contains(p.undone, r) {
				p.undone = append(p.undone, r)
				steps = append(steps, step)
			}
		}
	}
	return steps
}

// Destinations returns the kinds and sinks that a step sends requests to.
func Destinations(step *recordv1.SagaStep) (kinds []string) {
	for _, r := range step.GetRequests() {
		if kind := r.GetCall().GetKind(); !slices.Contains(kinds, kind) {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}
