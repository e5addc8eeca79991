package admission

import "sync/atomic"

// Gauge counts work in progress and its bytes. It is safe for concurrent use.
type Gauge struct {
	items atomic.Int64
	bytes atomic.Int64
}

// Bound is one of Limits, by its field.
type Bound struct {
	Field string
	Max   int64
}

// enter counts one more item, unless that would go over a bound, which is the result
// then. An item that stands alone may be of any size.
func (g *Gauge) enter(size int64, maxItems, maxBytes Bound) (full *Bound) {
	n, sum := g.items.Add(1), g.bytes.Add(size)
	switch {
	case n > maxItems.Max:
		full = new(maxItems) // a copy: only a refusal allocates
	case sum > maxBytes.Max && n > 1:
		full = new(maxBytes)
	default:
		return nil
	}
	g.leave(size)
	return full
}

func (g *Gauge) leave(size int64) {
	g.items.Add(-1)
	g.bytes.Add(-size)
}

// Load returns the number of items in progress.
func (g *Gauge) Load() int64 { return g.items.Load() }
