package keyindex

import (
	"encoding/binary"
	"fmt"
	"slices"

	"writ/persistence/internal/legacy/block"
	"writ/persistence/internal/ribbon"
	recordv1 "writ/proto/writ/record/v1"
)

// Checker verifies the index of one key generation, which is a group of idempotency keys that expire
// together. The index's sorted runs must have one entry for each stored key, and no others.
type Checker struct {
	generation uint64
	header     *recordv1.Generation

	blocks, runs, fences, filters, segments int
	// unindexed is a checksum that ends at 0 if the stored keys match the index. Each stored key adds a hash
	// to it, and the key's index entry subtracts the same hash.
	unindexed uint64
}

// NewChecker returns a Checker for the generation with the given stored header.
func NewChecker(generation uint64, header *recordv1.Generation) *Checker {
	return &Checker{generation: generation, header: header}
}

func (e runEntry) sum() uint64 { return ribbon.Mix(ribbon.Mix(e.hash) + uint64(e.block)) }

// Read checks one key-value pair of the key generation's bbolt bucket. It calls visit for each idempotency
// key that is stored in the value.
func (c *Checker) Read(key, stored []byte, visit func(tuple, record []byte)) error {
	body, err := block.Verify(partSeed(c.generation), key, stored)
	switch {
	case err != nil:
		return err
	case len(key) != partKeySize:
		return block.ErrMalformed
	case key[0] == outcomePart:
		c.blocks++
		return readOutcomes(body, func(tuple, record []byte) bool {
			visit(tuple, record)
			c.unindexed += runEntry{KeyHash(tuple), binary.BigEndian.Uint32(key[5:])}.sum()
			return true
		})
	case !slices.Contains(c.header.Runs, binary.BigEndian.Uint32(key[1:])): // the run was merged
	case key[0] == fencesPart:
		c.runs++
		c.fences += len(body)/8 - 1
	case key[0] == filterPart || key[0] == secondFilterPart:
		c.filters++
	case key[0] == segmentPart:
		c.segments++
		for i := range segment(body).len() {
			c.unindexed -= segment(body).at(i).sum()
		}
	}
	return nil
}

// Finish returns an error if the data passed to Read is incomplete, or if its index does not match its
// idempotency keys.
func (c *Checker) Finish() error {
	if c.unindexed != 0 || c.blocks != int(c.header.Blocks) || c.runs != len(c.header.Runs) ||
		c.filters != 2*c.fences || c.segments != c.fences {
		return fmt.Errorf("the runs of generation %d do not match its keys", c.generation)
	}
	return nil
}
