package replica

import (
	"time"

	"writ/persistence/consensus"
)

// starvationTimeouts is the number of election timeouts within which two missed ticks mean that the node is
// starved of CPU. A single one may be a pause of the process.
const starvationTimeouts = 8

// patience slows down Raft's timeouts while this node or a peer is overloaded, or this node is starved of CPU,
// because an election would replace a leader that is only late. A leader whose connections close is still
// replaced at once.
type patience struct {
	active bool
	beat   time.Time    // when the last tick for all groups began
	missed [2]time.Time // when the event loop last missed ticks, the earlier time first
}

// observe records by how much the event loop was late for a tick.
func (p *patience) observe(late time.Duration, timing Timing) {
	if late >= timing.ElectionTimeout/consensus.SilenceTicks {
		p.missed = [2]time.Time{p.missed[1], time.Now()}
	}
}

// next returns the number of the tick that follows the given one.
func (p *patience) next(tick uint64, config *Config) uint64 {
	const every = consensus.QuiescentTicks
	starved := time.Since(p.missed[0]) < starvationTimeouts*config.Timing.ElectionTimeout
	p.active = starved || config.Overloaded != nil && config.Overloaded()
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
