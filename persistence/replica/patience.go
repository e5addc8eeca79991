package replica

import (
	"time"

	"writ/persistence/consensus"
)

// patience slows down Raft's timeouts while this node or a peer is overloaded, because an election would
// replace a leader that is only late. A leader whose connections close is still replaced at once.
type patience struct {
	active bool
	beat   time.Time // when the last tick for all groups began
}

// next returns the number of the tick that follows the given one.
func (p *patience) next(tick uint64, config *Config) uint64 {
	const every = consensus.QuiescentTicks
	p.active = config.Overloaded != nil && config.Overloaded()
	// A busy event loop misses ticks. Catch up with the clock, so that heartbeats do not become even rarer.
	if p.active && time.Since(p.beat) >= (every-1)*config.Timing.ElectionTimeout/consensus.SilenceTicks {
		tick += every - 1 - tick%every
	}
	tick++
	if tick%every == 0 {
		p.beat = time.Now()
	}
	return tick
}

// skips reports whether a group must not get a tick. A group with a settled leader gets only the ticks at which
// an idle group sends its heartbeats.
func (p *patience) skips(tick uint64, core *consensus.Core) bool {
	return p.active && tick%consensus.QuiescentTicks != 0 && core.Status().Leader.Node != "" && !core.Status().HandsOver
}
