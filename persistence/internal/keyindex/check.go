package keyindex

import (
	"encoding/binary"
	"fmt"
	"slices"

	"writ/persistence/internal/block"
	recordv1 "writ/proto/writ/record/v1"
)

// Checker verifies that a generation's runs have one entry for each stored idempotency key, and no others.
type Checker struct {
	generation uint64
	header     *recordv1.Generation

	blocks, runs, fences, filters, segments int
	// unindexed is a running sum: each stored key adds a hash, and its run entry subtracts the same hash. The
	// sum ends at 0 if the keys and the entries match.
	unindexed uint64
}

// NewChecker returns a Checker for the generation with the given stored header.
func NewChecker(generation uint64, header *recordv1.Generation) *Checker {
	return &Checker{generation: generation, header: header}
}

func (e runEntry) sum() uint64 { return mix(mix(e.hash) + uint64(e.block)) }

// Read checks one pair of the generation's bucket, and calls visit for each idempotency key in it.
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

// Finish returns an error unless the pairs that were read form a complete generation.
func (c *Checker) Finish() error {
	if c.unindexed != 0 || c.blocks != int(c.header.Blocks) || c.runs != len(c.header.Runs) ||
		c.filters != 2*c.fences || c.segments != c.fences {
		return fmt.Errorf("the runs of generation %d do not match its keys", c.generation)
	}
	return nil
}
