package task

import "time"

// congestionHold is how long a node counts as congested after the latest sign of it.
const congestionHold = 50 * time.Millisecond

// NoteCongestion records that the node's commits keep waiting in queues.
func (r *Runner) NoteCongestion() {
	until := time.Since(r.began) + congestionHold
	extension := until - time.Duration(r.congestedUntil.Swap(int64(until)))
	r.congestedFor.Add(int64(min(max(extension, 0), congestionHold)))
}

// CongestedFor returns the total time for which the node has been congested, including the rest of the current hold.
func (r *Runner) CongestedFor() time.Duration { return time.Duration(r.congestedFor.Load()) }

// Congested reports whether [Runner.NoteCongestion] has just been called. A congested node gathers its work in larger
// batches, because a short wait then saves more time in the queues than it costs. It takes no lock.
func (r *Runner) Congested() bool { return int64(time.Since(r.began)) < r.congestedUntil.Load() }
