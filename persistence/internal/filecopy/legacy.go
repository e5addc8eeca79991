package filecopy

import (
	"writ/persistence/internal/codec"
	"writ/persistence/internal/shardfile"
)

// packedKeys copies the idempotency keys of a packed file, which no cursor sees. They are read in the order in which
// they were stored, and Copy.next only identifies their generation.
type packedKeys struct {
	// blocks holds the number of blocks that each key generation had when the copy began. It is nil if the
	// file was not packed then. Step copies only these blocks, and Mirror writes all newer idempotency keys.
	// If Step had to copy the newer keys too, a throttled copy might never catch up.
	blocks map[uint64]uint32
	// block is the first one of the current generation that is not copied yet.
	block uint32
}

// Begin must be called after the first call of Mirror, with the source as that flush has left it.
func (c *Copy) Begin(source *shardfile.File) {
	if source.Packed() {
		c.packed.blocks = map[uint64]uint32{}
		for n := range source.Keys() {
			c.packed.blocks[n] = source.KeyIndex(n).Blocks
		}
	}
}

// mirrors reports whether all changes to a bucket must be mirrored, wherever the copy stands.
func (p *packedKeys) mirrors(b codec.Bucket) bool { return b == codec.IdemBucket && p.blocks != nil }

// read passes the next keys of generation n to "add", and reports whether it has reached the last one.
func (p *packedKeys) read(from *shardfile.View, n uint64, add func(key string, value []byte), full func() bool) bool {
	index := from.File().KeyIndex(n)
	if index == nil {
		return true
	}
	end := p.blocks[n]
	if p.blocks == nil { // the source was empty when the copy began, and has become a packed file since
		end = index.Blocks
	}
	for ; p.block < end; p.block++ {
		if full() {
			return false
		}
		from.ReadOutcomes(n, p.block, func(tuple, record []byte) bool {
			add(codec.IdemKey(n, tuple), record)
			return true
		})
	}
	return true
}
