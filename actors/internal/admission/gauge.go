package admission

import (
	"sync/atomic"

	"writ/base/fair"
	"writ/base/model"
)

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

// SharedGauge is a Gauge for the calls to many entities. When one kind or tenant has filled it, it still accepts
// some calls of the others.
type SharedGauge struct {
	Gauge
	itemShares, byteShares fair.Shares
}

// kindOf returns the owner for the pools that are shared by kind and tenant.
func kindOf(ref model.Ref) fair.Owner { return fair.Owner{Tenant: ref.Tenant, Kind: ref.Kind} }

// enter moves a call to g from the SharedGauge that counts it, if any. Its result is that of [Gauge.enter].
func (g *SharedGauge) enter(c *Call, maxItems, maxBytes Bound) (full *Bound) {
	n, sum, owner := g.items.Add(1), g.bytes.Add(c.Size), kindOf(c.Ref)
	if !g.itemShares.Allows(owner, n-1, maxItems.Max) {
		full = new(maxItems)
	} else if n > 1 && !g.byteShares.Allows(owner, sum-1, maxBytes.Max) {
		full = new(maxBytes)
	}
	if full != nil {
		g.Gauge.leave(c.Size)
		return full
	}
	if c.shard != nil {
		c.shard.leave(c)
	}
	c.shard, c.inShares = g, fair.Contended(n, maxItems.Max) || fair.Contended(sum, maxBytes.Max)
	if c.inShares {
		g.itemShares.Add(owner, 1)
		g.byteShares.Add(owner, c.Size)
	}
	return nil
}

func (g *SharedGauge) leave(c *Call) {
	if c.inShares {
		g.itemShares.Add(kindOf(c.Ref), -1)
		g.byteShares.Add(kindOf(c.Ref), -c.Size)
	}
	g.Gauge.leave(c.Size)
}
