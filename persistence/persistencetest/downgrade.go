// Package persistencetest makes old shard files of any content, for the tests of their migration. The files that the
// old versions have written themselves are in persistence/testdata and test/releases.
package persistencetest

import (
	"cmp"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"

	"github.com/klauspost/compress/s2"
	bolt "go.etcd.io/bbolt"

	"writ/base/system"
	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/shardfile"
)

// keysPerBlock is the number of idempotency keys in a block of outcomes.
const keysPerBlock = 64

// Downgrade rewrites a shard file that is not open with the packed layout of formats 4 to 8. It writes only the parts that a
// migration reads. As in a real file, the idempotency keys are not sorted.
func Downgrade(path string) error {
	unlimited := func() int64 { return math.MaxInt64 }
	from, err := shardfile.Open(path, shardfile.Options{
		ExtentBytes: 2 << 20, CacheBytes: unlimited, PageCacheBytes: unlimited,
		Disk: func(f *os.File) layout.Disk { return system.NewDisk(f) },
	})
	if err != nil {
		return err
	}
	temp := path + shardfile.TempSuffix
	to, err := bolt.Open(temp, 0o600, nil)
	if err == nil {
		to.AllocSize = 0
		err = errors.Join(to.Update(func(tx *bolt.Tx) error { return write(tx, from) }), to.Close())
	}
	if err = errors.Join(err, from.File.Close()); err != nil {
		return err
	}
	return cmp.Or(system.Rename(temp, path), system.SyncDir(filepath.Dir(path)))
}

func write(tx *bolt.Tx, from *shardfile.Opened) error {
	v := shardfile.NewView(from.File, nil, nil)
	defer v.Close()
	meta := &layout.Meta{Header: from.Summary.Header, Generations: from.Summary.Generations.Headers()}
	err := errors.Join(meta.PutHeaders(boltcheck.Root(tx)), layout.PutEntry(boltcheck.Root(tx), "packed", nil))
	for _, b := range codec.Buckets {
		bucket, failed := tx.CreateBucket([]byte(codec.BucketNames[b]))
		if failed != nil {
			return failed
		}
		bucket.FillPercent = 1
		if b == codec.IdemBucket {
			for n := range meta.Generations {
				err = errors.Join(err, writeOutcomes(bucket, v, n))
			}
			continue
		}
		c := v.Cursor(b, "")
		for ok := c.First(); ok; ok = c.Next() { // each pair gets a block, whose range is left empty
			key, value := []byte(c.Key()), c.Value()
			body := binary.AppendUvarint(binary.AppendUvarint([]byte{0, 0, 0, 0, 0, 0}, uint64(len(key))), uint64(len(value)))
			err = errors.Join(err, put(bucket, uint32(b), key, slices.Concat(body, key, value)))
		}
	}
	return err
}

func writeOutcomes(generations *bolt.Bucket, v *shardfile.View, n uint64) error {
	bucket, err := generations.CreateBucket(codec.AppendNumber(nil, n))
	if err != nil {
		return err
	}
	var keys [][]byte
	c := v.Cursor(codec.IdemBucket, codec.IdemKey(n, nil))
	for ok := c.First(); ok; ok = c.Next() {
		tuple := c.Key()[codec.NumberSize:]
		_, rest, _ := codec.CutRef(tuple)
		keys = append(keys, codec.AppendPart(codec.AppendPart(nil, tuple[:len(tuple)-len(rest)]), c.Value()))
	}
	rand.New(rand.NewPCG(n, 0)).Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	number := uint32(0)
	for block := range slices.Chunk(keys, keysPerBlock) {
		part := binary.BigEndian.AppendUint32([]byte("o"), number)
		err = errors.Join(err, put(bucket, uint32(n)<<8|uint32(codec.IdemBucket), part, s2.Encode(nil, slices.Concat(block...))))
		number++
	}
	return err
}

// put stores a value with its checksum.
func put(to *bolt.Bucket, seed uint32, key, body []byte) error {
	sum := crc32.Update(seed, crc32.MakeTable(crc32.Castagnoli), slices.Concat(key, body))
	return to.Put(key, append(binary.LittleEndian.AppendUint32(nil, sum), body...))
}
