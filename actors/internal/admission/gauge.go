package admission

import "sync/atomic"

// Gauge counts work in progress and its bytes. It is safe for concurrent use.
type Gauge struct {
	items atomic.Int64
	bytes atomic.Int64
}

// Bound is a limit, together with the name of its field in config.Limits.
type Bound struct {
	Field string
	Max   int64
}

// enter adds one item of the given size to the gauge, and returns nil. If the item would exceed a bound,
// enter returns that bound and adds nothing. An empty gauge accepts an item of any size.
func (g *Gauge) enter(size int64, maxItems, maxBytes Bound) (full *Bound) {
	n, sum := g.items.Add(1), g.bytes.Add(size)
	switch {
	case n > maxItems.Max:
		// Return a pointer to a copy. Taking the parameter's address would move it to the heap on every call,
		// not only on a refusal.
		full = new(maxItems)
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
