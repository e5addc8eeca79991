package packed

import (
	"errors"
	"fmt"
	"slices"

	"writ/internal/base/format/former"
	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/legacy/block"
	"writ/persistence/internal/legacy/keyindex"
)

// CheckBranches checks only the branch pages of a file.
func CheckBranches(pages *boltcheck.File) error {
	return pages.WalkBranches(codec.BucketNames[codec.IdemBucket])
}

type checker struct {
	meta    *layout.Meta
	recount *layout.Recount
	blocks  *block.Checker
	runs    map[uint64]*keyindex.Checker
}

// Verify checks all pages of a file, and passes its content to a recount.
func Verify(pages *boltcheck.File, meta *layout.Meta, recount *layout.Recount) error {
	c := &checker{meta, recount, block.NewChecker(pages.Root()), map[uint64]*keyindex.Checker{}}
	if err := pages.Walk(c.pair); err != nil {
		return err
	}
	for _, b := range codec.Buckets {
		unused := b == codec.FinishedBucket && codec.HashOf(meta.Header, b) == 0
		if b != codec.IdemBucket && !unused && !c.blocks.Complete(uint32(b)) {
			return fmt.Errorf("bucket %s: %w", codec.BucketNames[b], block.ErrMissing)
		}
	}
	if !c.blocks.Complete(statsSeed) {
		return fmt.Errorf("bucket %s: %w", statsName, block.ErrMissing)
	}
	for _, runs := range c.runs {
		if err := runs.Finish(); err != nil {
			return err
		}
	}
	return c.blocks.Finish()
}

// pair checks one bbolt pair. The path holds the names of the buckets that contain it.
func (c *checker) pair(path []string, key, value []byte) error {
	switch b := codec.Bucket(slices.Index(codec.BucketNames[:], path[0])); {
	case b == codec.MetaBucket:
		return nil
	case path[0] == statsName:
		return c.blocks.Block(statsSeed, key, value, func(key, value []byte) { c.recount.Pair(codec.MetaBucket, key, value) })
	case path[0] == block.ChunksName:
		return c.blocks.Chunk(key, value)
	case path[0] == block.GarbageName:
		return c.blocks.Garbage(key, value)
	case b < 0:
		return errors.New("no such bucket in this format")
	case b != codec.IdemBucket:
		return c.blocks.Block(uint32(b), key, value, func(key, value []byte) { c.recount.Pair(b, key, value) })
	case len(path) != 2 || len(path[1]) != codec.NumberSize:
		return errors.New("key without a generation")
	}
	return c.generationPair(codec.ReadNumber(path[1]), key, value)
}

// generationPair checks one pair in the bucket of key generation n.
func (c *checker) generationPair(n uint64, key, value []byte) error {
	header := c.meta.Generations[n]
	if header == nil && c.meta.Header.Format >= former.Chunks && n <= c.meta.Header.ExpiredGeneration {
		return nil // skip an expired generation, which Sweep will delete
	}
	if header == nil {
		return fmt.Errorf("generation %d has no header", n)
	}
	if c.runs[n] == nil {
		c.runs[n] = keyindex.NewChecker(n, header)
	}
	return c.runs[n].Read(key, value, func(tuple, record []byte) { c.recount.Key(n, tuple, record) })
}
