package persistence

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	recordv1 "writ/proto/writ/record/v1"
)

// packedCheck is what the full check of a packed file keeps beside the hashes.
type packedCheck struct {
	buckets [bucketCount + 1]blockChain
	stats   blockChain
	// statsHash is the sum over the pairs of the bucket stats.
	statsHash   uint64
	generations map[uint64]*partCounts
}

// blockChain checks that the blocks of a bucket cover all keys, and hold only their own.
type blockChain struct{ bound []byte }

func (c *blockChain) read(seed uint32, bound, stored []byte, visit func(key, value []byte)) error {
	var r blockReader
	if err := r.open(seed, bound, stored); err != nil {
		return err
	}
	if !bytes.Equal(r.key, c.bound) {
		return errNoBlock
	}
	last := c.bound
	for first := true; r.next(); first = false {
		if order := bytes.Compare(r.key, last); order < 0 || order == 0 && !first || bytes.Compare(r.key, bound) >= 0 {
			return errors.New("keys of a block are out of order")
		}
		last = append(last[:0], r.key...)
		visit(r.key, r.value)
	}
	c.bound = append(last[:0], bound...)
	return r.err
}

func (c *blockChain) complete() bool { return string(c.bound) == lastBound }

func (r *reading) statsBlock(bound, stored []byte) error {
	return r.blocks.stats.read(statsSeed, bound, stored, func(key, value []byte) {
		r.blocks.statsHash += pairHash(&r.digest, metaBucket, string(key), value)
	})
}

// partCounts are the parts that were found of a generation's outcomes and live runs.
type partCounts struct {
	blocks, runs, fences, filters, segments int
	// unindexed is a sum over the keys less one over the entries of the runs: 0 if they match.
	unindexed uint64
}

func (e runEntry) sum() uint64 { return mix(mix(e.hash) + uint64(e.block)) }

// part checks a pair of a generation's bucket.
func (r *reading) part(g *generation, head *recordv1.Generation, key, stored []byte) error {
	body, err := unseal(partSeed(g.number), key, stored)
	if err != nil {
		return err
	}
	if r.blocks.generations == nil {
		r.blocks.generations = map[uint64]*partCounts{}
	}
	if r.blocks.generations[g.number] == nil {
		r.blocks.generations[g.number] = &partCounts{}
	}
	n := r.blocks.generations[g.number]
	switch {
	case len(key) != partKeySize:
		return errBadBlock
	case key[0] == outcomePart:
		n.blocks++
		return readOutcomes(body, func(tuple, record []byte) bool {
			r.countKey(g, tuple, record)
			n.unindexed += runEntry{keyHash(tuple), binary.BigEndian.Uint32(key[5:])}.sum()
			return true
		})
	case !slices.Contains(head.Runs, binary.BigEndian.Uint32(key[1:])): // merged
	case key[0] == fencesPart:
		n.runs++
		n.fences += len(body)/8 - 1
	case key[0] == filterPart || key[0] == secondFilterPart:
		n.filters++
	case key[0] == segmentPart:
		n.segments++
		for i := range segment(body).len() {
			n.unindexed -= segment(body).at(i).sum()
		}
	}
	return nil
}

// finishPacked looks for what the hashes do not show.
func (r *reading) finishPacked() error {
	for _, b := range buckets {
		if b != idemBucket && !r.blocks.buckets[b].complete() {
			return fmt.Errorf("bucket %s: %w", bucketNames[b], errNoBlock)
		}
	}
	for generation, n := range r.blocks.generations {
		head := r.heads[generation]
		if n.unindexed != 0 || n.blocks != int(head.Blocks) || n.runs != len(head.Runs) || n.filters != 2*n.fences || n.segments != n.fences {
			return fmt.Errorf("the runs of generation %d do not match its keys", generation)
		}
	}
	counted := uint64(0)
	for key, n := range r.indexStats.byKey {
		if value := n.encode(); value != nil {
			counted += pairHash(&r.digest, metaBucket, key, value)
		}
	}
	if !r.blocks.stats.complete() || counted != r.blocks.statsHash {
		return errors.New("the statistics do not match the entities")
	}
	return nil
}
