package transport

import (
	"io"
	"math/bits"
	"sync/atomic"
)

// A keepalive is one byte from a connection's receiver. This is a wire format.
const (
	keepaliveBusy    byte = 0
	keepaliveStarved byte = 1 // the receiver has waited in vain since the last keepalive
)

// arrivals tells whether a receiver is getting data.
type arrivals struct {
	io.Reader
	waiting, arrived atomic.Bool
}

// Read implements io.Reader.
func (a *arrivals) Read(b []byte) (int, error) {
	a.waiting.Store(true)
	n, err := a.Reader.Read(b)
	a.arrived.Store(true)
	a.waiting.Store(false)
	return n, err
}

func (a *arrivals) keepalive() byte {
	if !a.arrived.Swap(false) && a.waiting.Load() {
		return keepaliveStarved
	}
	return keepaliveBusy
}

// progress remembers a connection's latest keepalives.
type progress struct {
	busy atomic.Uint32 // one bit for each, the latest lowest
}

// Write implements io.Writer.
func (p *progress) Write(keepalives []byte) (int, error) {
	for _, k := range keepalives {
		history := p.busy.Load() << 1
		if k != keepaliveStarved {
			history |= 1
		}
		p.busy.Store(history)
	}
	return len(keepalives), nil
}

// steady reports whether data has arrived in three of the last six intervals. One proves nothing, because a new
// connection carries small messages until the first large one blocks it.
func (p *progress) steady() bool { return bits.OnesCount32(p.busy.Load()&0b111111) >= 3 }
