package shardfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cespare/xxhash/v2"
	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	recordv1 "writ/proto/writ/record/v1"
)

// These are the keys of the meta bucket.
const (
	headerKey        = "head"
	generationPrefix = "generation/"
	// packedKey exists if the file is packed.
	packedKey = "packed"
)

// Each entry of the meta bucket, such as the file's header, begins with a checksum that is encoded as the
// protobuf field "sum". It is needed because the hashes of the data buckets do not cover the header. Without
// it, one flipped bit in the header's log time could make a leader expire live idempotency keys on all
// replicas.
const (
	sumTag  = "\x91\x01" // field 18, fixed64
	sumSize = len(sumTag) + 8
)

func putHeader(root *boltcheck.Bucket, header *recordv1.ShardMeta) error {
	return putSummed(root, []byte(headerKey), header)
}

func generationKey(n uint64) []byte { return codec.AppendNumber([]byte(generationPrefix), n) }

// putSummed writes an entry of the meta bucket.
func putSummed(root *boltcheck.Bucket, key []byte, entry proto.Message) error {
	value, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(make([]byte, sumSize), entry)
	if err != nil {
		return err
	}
	copy(value, sumTag)
	binary.LittleEndian.PutUint64(value[len(sumTag):], entrySum(string(key), value[sumSize:]))
	meta, err := root.Writable([]byte(metaName))
	if err != nil {
		return err
	}
	return meta.Put(key, value)
}

// readSummed verifies and decodes an entry of the meta bucket. The caller should prefix the error
// with the entry's name.
func readSummed(key string, value []byte, entry proto.Message) error {
	if !bytes.HasPrefix(value, []byte(sumTag)) || len(value) < sumSize {
		return errors.New("does not begin with a checksum")
	}
	sum := binary.LittleEndian.Uint64(value[len(sumTag):])
	value = value[sumSize:]
	if entrySum(key, value) != sum {
		return errors.New("does not match its checksum")
	}
	if err := proto.Unmarshal(value, entry); err != nil {
		return fmt.Errorf("cannot be decoded: %w", err)
	}
	return nil
}

func entrySum(key string, message []byte) uint64 {
	return codec.PairHash(new(xxhash.Digest), codec.MetaBucket, key, message)
}

// RewriteHeaders modifies the header and the generation headers of a file that is not open. It passes them to
// the function "change", and then stores them with valid checksums. Tests use it to make files that a check
// must refuse.
func RewriteHeaders(path string, change func(*recordv1.ShardMeta, map[uint64]*recordv1.Generation)) error {
	db, err := bolt.Open(path, fileMode, nil)
	if err != nil {
		return err
	}
	err = db.Update(func(tx *bolt.Tx) error {
		c, root := newChecker(0), boltcheck.Root(tx)
		err := tx.Bucket([]byte(metaName)).ForEach(func(key, value []byte) error { return c.meta(string(key), value) })
		if err != nil {
			return err
		}
		change(c.Header, c.generationHeaders)
		for n, header := range c.generationHeaders {
			err = errors.Join(err, putSummed(root, generationKey(n), header))
		}
		return errors.Join(err, putHeader(root, c.Header))
	})
	return errors.Join(err, db.Close())
}
