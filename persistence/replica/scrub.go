package replica

import (
	"errors"
	"slices"
	"time"

	"writ/internal/base/task"
)

const (
	// A node verifies up to scrubBytes in each scrubInterval, and takes proportionally longer for more. That is 3 MiB per
	// second, so the scrubs and recounts of a busy node fit into their share of a network volume.
	scrubInterval = 6 * time.Hour
	scrubBytes    = 64 << 30
)

// ScrubPeriod returns the time between two full verifications of each file, on a node with the given replicas.
func ScrubPeriod(replicas []*Replica) time.Duration {
	var size int64
	for _, r := range replicas {
		size += r.FileBytes()
	}
	return scrubPeriod(size)
}

func scrubPeriod(size int64) time.Duration {
	return time.Duration(max(1, float64(size)/scrubBytes) * float64(scrubInterval))
}

// scrubAll verifies the files that are due, beginning with the one that has waited longest.
func (h *Host) scrubAll() {
	replicas := h.serving()
	period := ScrubPeriod(replicas)
	slices.SortStableFunc(replicas, func(a, b *Replica) int { return a.Checked().Compare(b.Checked()) })
	for _, r := range replicas {
		if time.Since(r.Checked()).Abs() >= period && !r.scrub() { // the clock may have been set back
			return
		}
	}
}

var errFormatRaised = errors.New("the format was raised")

// scrub verifies the shard file. It returns false if conversions must go first. The scrubs of the old files could delay
// them for hours.
func (r *Replica) scrub() bool {
	store := r.Store()
	if store == nil {
		return true
	}
	yield := r.host.config.Tasks.Pacer(r.ctx, "scrub", task.Result{Class: task.Scrub})
	active := r.host.ActiveFormat()
	outdated := store.Outdated()
	err := store.Scrub(r.ctx, func() error {
		if r.host.ActiveFormat() != active || !outdated && store.Outdated() {
			return errFormatRaised
		}
		return yield()
	})
	// Ignore any other error. The store itself reports corruption, and otherwise it is closing.
	if err == nil {
		r.checked.Store(time.Now().UnixNano())
	}
	return !errors.Is(err, errFormatRaised)
}

// Checked returns when the whole shard file was last verified, or the zero time if that is not known.
func (r *Replica) Checked() time.Time {
	if at := r.checked.Load(); at != 0 {
		return time.Unix(0, at)
	}
	return time.Time{}
}
