package timerqueue

import "sync/atomic"

// Firing is a request to an entity to fire the timer called Name. It is passed in the Work field of an
// admission.Call. The field Set is the version that the entity had once it had set the timer. If the timer
// has been set again since that version, the request does nothing.
type Firing struct {
	Name string
	Set  uint64
	// Bytes is the size of the timer's message, which the entity reads.
	Bytes int64
	// StateBytes is the size of the entity's state. The entity sets it before it answers.
	StateBytes int

	// left is set if the timer stays due, and earlierLeft is the same flag of the entity's previous request. Each may be nil.
	left, earlierLeft *atomic.Bool
}

// MustWait reports whether an earlier timer of the entity was left behind, so that this one must be refused.
func (f *Firing) MustWait() bool { return f.earlierLeft != nil && f.earlierLeft.Load() }

// Leave says that the timer stays due, so that the entity's later timers wait for it. A refusal implies it.
func (f *Firing) Leave() {
	if f.left != nil {
		f.left.Store(true)
	}
}

// StepAside lets the entity's later timers fire even if this one does not.
func (f *Firing) StepAside() { f.left = nil }
