package transport

import "slices"

// backlog holds the messages that wait for one connection. It keeps the order within each group, but lets groups
// with little to send overtake those with much, which take turns.
type backlog struct {
	messages []Envelope
	turn     uint32 // the shard with much to send that was served last
}

// next removes and returns the messages to write next: those of all groups that have at most chunkBytes waiting,
// and about chunkBytes of one other group.
func (b *backlog) next() (batch []Envelope) {
	total := 0
	for _, m := range b.messages {
		total += m.Size()
	}
	if total <= chunkBytes {
		batch, b.messages = b.messages, nil
		return batch
	}
	waiting := map[uint32]int{}
	for _, m := range b.messages {
		waiting[m.Shard] += m.Size()
	}
	after := b.turn + 1
	for shard, bytes := range waiting {
		if bytes > chunkBytes && shard-after < b.turn-after { // the differences wrap around
			b.turn = shard
		}
	}
	var large []Envelope
	budget := chunkBytes
	b.messages = slices.DeleteFunc(b.messages, func(m Envelope) bool {
		switch {
		case waiting[m.Shard] <= chunkBytes:
			batch = append(batch, m)
		case m.Shard == b.turn && budget > 0:
			large, budget = append(large, m), budget-m.Size()
		default:
			return false
		}
		return true
	})
	return append(batch, large...)
}
