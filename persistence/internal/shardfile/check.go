package shardfile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"writ/internal/base/format"
	"writ/internal/base/platform/system"
	"writ/persistence/internal/block"
	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/keyindex"
	"writ/persistence/internal/memtable"
	recordv1 "writ/proto/writ/record/v1"
)

const metaName = "meta"

var errNoHeader = errors.New("is not a shard file: no header")

// checker verifies the key-value pairs of a shard file and builds the file's Summary. It must be given the
// pairs of the meta bucket first, because they tell it the file's format.
type checker struct {
	Summary
	generationHeaders map[uint64]*recordv1.Generation
	packed            bool
	verified          bool  // the whole file was read
	length            int64 // of the file
	// rewound is a view of the file as it was before its last write, if a crash interrupted that write.
	// Otherwise it is nil.
	rewound *boltcheck.File
	// unexpected describes an invalid or unknown entry of the meta bucket. The error is held back until the
	// file's format is known, because the entry may be valid in a newer format.
	unexpected error
	hashes     [codec.BucketCount + 1]uint64
	digest     xxhash.Digest

	// The remaining fields are used for packed files only.
	blocks    *block.Checker
	statsHash uint64 // sum of the hashes of the pairs in the stats bucket
	runs      map[uint64]*keyindex.Checker
}

func newChecker(length int64) *checker {
	return &checker{
		generationHeaders: map[uint64]*recordv1.Generation{},
		runs:              map[uint64]*keyindex.Checker{},
		length:            length,
	}
}

// uncached reads a file without leaving it in the page cache.
type uncached struct{ file *os.File }

func (u *uncached) ReadAt(b []byte, at int64) (int, error) { return system.ReadUncached(u.file, b, at) }

func checkFile(f *os.File, path string, options Options) (*checker, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	return check(&uncached{f}, info.Size(), path, options)
}

// check verifies the structure of every page, the checksums, the bucket hashes and the identity of a
// shard file. For a plain file it also builds the Bloom filters. If options.QuickOpen applies, it reads
// only the headers, the branch pages and the list of free pages. The error is a *CorruptionError, unless
// a newer binary has written the file.
func check(f io.ReaderAt, length int64, path string, options Options) (*checker, error) {
	c := newChecker(length)
	var broken error
	if err := Guard(path, func() error {
		broken = c.readFile(f, options.QuickOpen > 0 && length >= options.QuickOpen)
		return nil
	}); err != nil {
		return nil, err
	}
	if c.Header != nil {
		if err := format.Check("shard file "+path, c.Header.Format); err != nil {
			return nil, err
		}
	}
	switch {
	case broken != nil:
		return nil, &CorruptionError{Path: path, What: "is corrupt", Err: broken}
	case !formatKnown(c.Header):
		return nil, &CorruptionError{Path: path, What: fmt.Sprintf("has the invalid format %d", c.Header.Format)}
	}
	if problem := options.Identity.mismatch(c.Header); problem != "" {
		return nil, &CorruptionError{Path: path, What: problem}
	}
	return c, nil
}

func (c *checker) readFile(f io.ReaderAt, quick bool) error {
	pages, rewound, err := openPages(f, c.length)
	if err != nil {
		return err
	}
	if rewound {
		c.rewound = pages
	}
	c.blocks = block.NewChecker(pages.Root())
	err = pages.Walk(metaName, func(path []string, key, value []byte) error {
		if quick && c.packed && path[0] != metaName {
			return errEnough
		}
		return c.pair(path, key, value)
	})
	c.verified = err == nil
	if c.verified || errors.Is(err, errEnough) {
		err = c.finish()
	}
	if err == nil && !c.verified {
		err = pages.WalkBranches(codec.BucketNames[codec.IdemBucket])
	}
	if err == nil {
		err = pages.CheckFreelist()
	}
	return err
}

// pair checks one bbolt pair. The path holds the names of the buckets that contain it.
func (c *checker) pair(path []string, key, value []byte) error {
	if path[0] == metaName {
		return c.meta(string(key), value)
	}
	if c.Header == nil || !formatKnown(c.Header) {
		return nil // reported later
	}
	b := codec.Bucket(slices.Index(codec.BucketNames[:], path[0]))
	switch {
	case c.packed && path[0] == statsName:
		return c.blocks.Block(statsSeed, key, value, func(key, value []byte) {
			c.statsHash += codec.PairHash(&c.digest, codec.MetaBucket, string(key), value)
		})
	case c.packed && path[0] == block.ChunksName:
		return c.blocks.Chunk(key, value)
	case c.packed && path[0] == block.GarbageName:
		return c.blocks.Garbage(key, value)
	case b < 0:
		return errors.New("no such bucket in this format")
	case b != codec.IdemBucket && c.packed:
		return c.blocks.Block(uint32(b), key, value, func(key, value []byte) { c.count(b, key, value) })
	case b != codec.IdemBucket:
		c.count(b, key, value)
		return nil
	case len(path) != 2 || len(path[1]) != codec.NumberSize:
		return errors.New("key without a generation")
	}
	return c.generationPair(codec.ReadNumber(path[1]), key, value)
}

// generationPair checks one pair in the bucket of key generation n.
func (c *checker) generationPair(n uint64, key, value []byte) error {
	header := c.generationHeaders[n]
	if header == nil && leavesGarbage(c.packed, c.Header.Format) && n <= c.Header.ExpiredGeneration {
		return nil // skip an expired generation, which Sweep will delete
	}
	if header == nil {
		return fmt.Errorf("generation %d has no header", n)
	}
	g := c.Generations.At(n)
	if c.packed {
		if c.runs[n] == nil {
			c.runs[n] = keyindex.NewChecker(n, header)
		}
		return c.runs[n].Read(key, value, func(tuple, record []byte) { c.countKey(g, tuple, record) })
	}
	if g.Keys == 0 {
		// Size the Bloom filter for twice the current number of keys, to leave space for more. Cap that
		// number by the file's size, in case the count in the header is corrupt.
		g.ReserveBloom(min(2*header.Keys, uint64(c.length)/boltcheck.ElementSize))
	}
	c.Generations.AddToBloom(g, key)
	c.countKey(g, key, value)
	return nil
}

func (c *checker) count(b codec.Bucket, key, value []byte) {
	if b == codec.StateBucket && codec.IsEntityKey(string(key)) {
		v, _ := codec.ParseEntity(value) // ignore the error, because a corrupt value also fails the hash comparison
		c.Stats.Add(string(key), v, 1)
	}
	c.hashes[b] += codec.PairHash(&c.digest, b, string(key), value)
}

func (c *checker) countKey(g *keyindex.Generation, tuple, record []byte) {
	hash := codec.PairHash(&c.digest, codec.IdemBucket, codec.IdemKey(g.Number, tuple), record)
	g.Keys++
	g.Hash += hash
	c.hashes[codec.IdemBucket] += hash
}

// meta reads one entry of the meta bucket.
func (c *checker) meta(key string, value []byte) error {
	if n, ok := strings.CutPrefix(key, generationPrefix); ok && len(n) == codec.NumberSize {
		header := &recordv1.Generation{}
		c.generationHeaders[codec.ReadNumber(n)] = header
		if err := readSummed(key, value, header); err != nil {
			c.unexpected = fmt.Errorf("header of generation %d %w", codec.ReadNumber(n), err)
		}
		return nil
	}
	if key == packedKey {
		c.packed = true
		return readSummed(key, value, &recordv1.Note{})
	}
	if key != headerKey {
		c.unexpected = fmt.Errorf("entry %q is not known", key)
		return nil
	}
	header := &recordv1.ShardMeta{}
	if err := readSummed(key, value, header); err != nil {
		return fmt.Errorf("header %w", err) // report corruption, not a newer format: a damaged header's format number means nothing
	}
	header.Sum = 0 // an older version may have left a stale checksum inside the message
	c.Header = header
	return nil
}

// finish compares the counts and hashes that were computed from the file's content with those that are stored
// in the headers of the shard and of its key generations.
func (c *checker) finish() error {
	switch h := c.Header; {
	case h == nil:
		return errNoHeader
	case !formatKnown(h):
		return nil // reported by check
	case c.unexpected != nil:
		return c.unexpected
	case h.Counters == nil || h.GenerationWidth <= 0 ||
		len(h.Hashes) < len(codec.BucketsOf(format.Base)) || len(h.Hashes) > len(codec.BucketsOf(h.Format)):
		return errors.New("header is incomplete")
	case !c.verified:
		return c.trustHeaders()
	}
	for _, b := range codec.Buckets {
		if c.hashes[b] != codec.HashOf(c.Header, b) {
			return fmt.Errorf("content of bucket %s does not match its hash", codec.BucketNames[b])
		}
	}
	for n, header := range c.generationHeaders {
		i, ok := c.Generations.Find(n)
		if !ok || c.Generations[i].Keys != header.Keys || c.Generations[i].Hash != header.Hash {
			return fmt.Errorf("generation %d does not match its header", n)
		}
		c.Generations[i].AcceptedLast = header.AcceptedLast
	}
	if c.packed {
		return c.finishPacked()
	}
	return nil
}

// finishPacked checks the parts of a packed file that the bucket hashes do not cover.
func (c *checker) finishPacked() error {
	for _, b := range codec.Buckets {
		if b != codec.IdemBucket && !c.blocks.Complete(uint32(b)) {
			return fmt.Errorf("bucket %s: %w", codec.BucketNames[b], block.ErrMissing)
		}
	}
	for _, runs := range c.runs {
		if err := runs.Finish(); err != nil {
			return err
		}
	}
	counted := uint64(0)
	c.Stats.TakeChanges(true).Scan(func(key string, it *memtable.Item) bool {
		if it.Value != nil {
			counted += codec.PairHash(&c.digest, codec.MetaBucket, key, it.Value)
		}
		return true
	})
	if !c.blocks.Complete(statsSeed) || counted != c.statsHash {
		return errors.New("the statistics do not match the entities")
	}
	return c.blocks.Finish()
}

// trustHeaders takes each key generation's key count and hash from the generation's stored header, without
// reading the keys. To detect a missing generation, it adds up these counts and hashes, and compares the
// totals with those in the shard's header.
func (c *checker) trustHeaders() error {
	var keys, hash uint64
	for n, header := range c.generationHeaders {
		g := c.Generations.At(n)
		g.Keys, g.Hash, g.AcceptedLast = header.Keys, header.Hash, header.AcceptedLast
		keys, hash = keys+header.Keys, hash+header.Hash
	}
	if keys != c.Header.Counters.KeysLive || hash != codec.HashOf(c.Header, codec.IdemBucket) {
		return errors.New("the generations do not add up to the header")
	}
	return nil
}

func formatKnown(header *recordv1.ShardMeta) bool {
	return header.Format >= format.Base && header.Format <= format.Max
}
