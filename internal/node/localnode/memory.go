package localnode

// minFlushBytes is the lower bound of the flush threshold. It keeps a store from flushing after every log
// entry when memory is exhausted.
const minFlushBytes = 256 << 10

// MeasureMemory resizes the caches to fit the memory budget, and returns the number of bytes that count
// against the budget.
func (n *Node) MeasureMemory(bool) uint64 {
	n.stores.Store(int64(len(n.Replicas())))
	return n.Memory.Measure()
}

// FlushBytes returns the amount of unflushed data at which a store flushes. It stays well below the amount at
// which commands are refused, because new data accumulates while a flush is running.
func (n *Node) FlushBytes() int64 {
	return min(max(n.perStore(n.Memory.UnflushedBytes()), minFlushBytes), max(n.MaxUnflushed/4, 1))
}

// CacheBytes returns the size up to which a store's whole file may stay in the page cache.
func (n *Node) CacheBytes() int64 { return n.perStore(n.Memory.CacheBytes()) }

// FilterBytes returns the memory that one store may use for the filters that speed up its lookups of
// idempotency keys.
func (n *Node) FilterBytes() int64 { return n.perStore(n.Memory.FilterBytes()) }

// perStore divides a memory budget equally among the node's shard stores. It is called with a store's lock
// held, so it must not call the replica.Host.
func (n *Node) perStore(bytes int64) int64 { return bytes / int64(n.Stores()) }

// Stores returns the number of the node's shard stores at the last measurement, and at least 1.
func (n *Node) Stores() int { return int(max(1, n.stores.Load())) }

// StoreBytes estimates the heap that all stores hold.
func (n *Node) StoreBytes() (sum int64) {
	for _, r := range n.Replicas() {
		if store := r.Store(); store != nil {
			sum += store.MemoryBytes()
		}
	}
	return sum
}

// EntityBytes estimates the heap that active entities hold.
func (n *Node) EntityBytes() int64 {
	if p := n.Parts(); p != nil {
		return p.Runtime.MemoryBytes()
	}
	return 0
}

// WorkBytes returns the memory that the entities' work in progress has reserved.
func (n *Node) WorkBytes() int64 {
	if p := n.Parts(); p != nil {
		return p.Runtime.ReservedBytes()
	}
	return 0
}
