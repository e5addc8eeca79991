package shardfile

import (
	"errors"
	"fmt"
	"os"

	bolt "go.etcd.io/bbolt"

	"writ/persistence/internal/block"
	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/indexstats"
	"writ/persistence/internal/keyindex"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// Identity names the replica that a file must belong to.
type Identity struct {
	ClusterID string
	Shard     uint32
	Range     sharding.Range
	Epoch     uint64
	// Generation is the replica generation. With 0, any replica of the shard matches.
	Generation uint64
}

// mismatch describes how a file's header differs from the expected identity. It returns "" if they match, or
// if the identity is nil.
func (want *Identity) mismatch(header *recordv1.ShardMeta) string {
	switch {
	case want == nil:
	case header.ClusterId != want.ClusterID:
		return fmt.Sprintf("belongs to cluster %q, want %q", header.ClusterId, want.ClusterID)
	case header.Shard != want.Shard:
		return fmt.Sprintf("belongs to shard %d, want %d", header.Shard, want.Shard)
	case codec.RangeOf(header) != want.Range:
		return fmt.Sprintf("holds the range %016x-%016x, want %v", header.RangeFirst, header.RangeLast, want.Range)
	case header.Epoch != want.Epoch:
		return fmt.Sprintf("is of epoch %d, want %d", header.Epoch, want.Epoch)
	case want.Generation != 0 && header.ReplicaGeneration != want.Generation:
		return fmt.Sprintf("is of replica generation %d, want %d", header.ReplicaGeneration, want.Generation)
	}
	return ""
}

// Options configure [Open].
type Options struct {
	// Identity, if it is not nil, is compared with the file's header.
	Identity *Identity
	// QuickOpen is the file size at or above which a packed file is opened without a full check. With 0,
	// every file is checked in full.
	QuickOpen int64
	// FilterBytes returns the memory limit for the filters that speed up lookups of idempotency keys.
	FilterBytes func() int64
}

// Summary is the part of a shard's data that a store keeps in memory at all times.
type Summary struct {
	Header      *recordv1.ShardMeta
	Generations keyindex.Generations
	Stats       indexstats.Table
}

// Opened is the result of [Open].
type Opened struct {
	File    *File
	Summary Summary
	// Verified is true if the whole file was checked.
	Verified bool
}

// Open locks a file, checks it, undoes an unfinished write, and opens the file for writing. If the file
// itself is at fault, the error is a *CorruptionError or a *format.NewerError.
func Open(path string, options Options) (*Opened, error) {
	var c *checker
	file, err := openBolt(path, func(f *os.File) (err error) {
		if c, err = checkFile(f, path, options); err == nil && c.rewound != nil {
			err = c.rewound.StoreRewind(f)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	file.packed, file.empty = c.packed, !c.packed && isEmpty(c.Header)
	file.format, file.expired = c.Header.Format, c.Header.ExpiredGeneration
	file.keys = keyindex.NewSet(options.FilterBytes)
	if c.packed {
		err = Guard(path, func() error { return file.db.View(func(tx *bolt.Tx) error { return file.load(boltcheck.Root(tx), c) }) })
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &Opened{file, c.Summary, c.verified}, nil
}

// load reads the key indexes and the statistics of a packed file.
func (f *File) load(root *boltcheck.Bucket, c *checker) error {
	for _, g := range c.Generations {
		f.keys.Load(bucketIn(root, codec.IdemBucket), g.Number, c.generationHeaders[g.Number])
	}
	f.garbage = block.HasGarbage(root) || len(expiredGenerations(root, f.expired)) > 0
	var stats block.Cursor
	stats.Reset(root.Bucket([]byte(statsName)), statsSeed)
	for key, value := stats.First(); key != nil; key, value = stats.Next() {
		codec.Must(c.Stats.Load(key, value))
	}
	return nil
}

// Verify makes a full check of a file that is not open, and returns its header.
func Verify(path string, want *Identity) (*recordv1.ShardMeta, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	c, err := checkFile(f, path, Options{Identity: want})
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	return c.Header, nil
}

// errEnough stops a walk through a file early. It is not a failure.
var errEnough = errors.New("enough was read")

// Peek reads the header of a file that is not open. It verifies only the header's checksum.
func Peek(path string) (*recordv1.ShardMeta, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	c := newChecker(0)
	if err == nil {
		err = Guard(path, func() error {
			pages, _, err := openPages(f, info.Size())
			if err != nil {
				return err
			}
			return pages.Walk(metaName, func(path []string, key, value []byte) error {
				if c.Header != nil || path[0] != metaName {
					return errEnough
				}
				return c.meta(string(key), value)
			})
		})
	}
	if errors.Is(err, errEnough) {
		err = nil
	}
	if err == nil && c.Header == nil {
		err = &CorruptionError{Path: path, What: errNoHeader.Error()}
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	return c.Header, nil
}
