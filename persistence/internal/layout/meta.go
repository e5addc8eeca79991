package layout

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	recordv1 "writ/proto/writ/record/v1"
)

// MetaName is the name of the bbolt bucket that holds the headers.
const MetaName = "meta"

// These are the keys of the meta bucket. Each layout but the oldest adds a key of its own, which identifies it.
const (
	headerKey        = "head"
	generationPrefix = "generation/"
)

// Each entry of the meta bucket, such as the file's header, begins with a checksum that is encoded as the
// protobuf field "sum". It is needed because the hashes of the data buckets do not cover the header. Without
// it, one flipped bit in the header's log time could make a leader expire live idempotency keys on all
// replicas.
const (
	sumTag  = "\x91\x01" // field 18, fixed64
	sumSize = len(sumTag) + 8
)

// Meta is the content of the meta bucket.
type Meta struct {
	Header      *recordv1.ShardMeta
	Generations map[uint64]*recordv1.Generation
	// Others holds the entries that belong to a layout, without their checksums.
	Others map[string][]byte
	// Invalid describes an entry other than the header that cannot be read. Report it only once the file's
	// format is known, because the entry may be valid in a newer one.
	Invalid error
}

// NewMeta returns a Meta without entries.
func NewMeta() *Meta {
	return &Meta{Generations: map[uint64]*recordv1.Generation{}, Others: map[string][]byte{}}
}

// Read adds one entry of the meta bucket.
func (m *Meta) Read(key, value []byte) error {
	name := string(key)
	if name == headerKey {
		header := &recordv1.ShardMeta{}
		if err := readMessage(name, value, header); err != nil {
			return fmt.Errorf("header %w", err) // report corruption, not a newer format: a damaged header's format number means nothing
		}
		header.Sum = 0 // an older version may have left a stale checksum inside the message
		m.Header = header
		return nil
	}
	if number, ok := strings.CutPrefix(name, generationPrefix); ok && len(number) == codec.NumberSize {
		n := codec.ReadNumber(number)
		m.Generations[n] = &recordv1.Generation{}
		if err := readMessage(name, value, m.Generations[n]); err != nil {
			m.Invalid = fmt.Errorf("header of generation %d %w", n, err)
		}
		return nil
	}
	body, err := readEntry(name, value)
	if err != nil {
		m.Invalid = fmt.Errorf("entry %q %w", name, err)
	}
	m.Others[name] = bytes.Clone(body)
	return nil
}

// PutHeaders writes the shard's header, and those of all key generations.
func (m *Meta) PutHeaders(root *boltcheck.Bucket) error {
	for n, header := range m.Generations {
		if err := PutGeneration(root, n, header); err != nil {
			return err
		}
	}
	return PutHeader(root, m.Header)
}

// Keys returns the counts in the headers of the key generations.
func (m *Meta) Keys() map[uint64]KeyCount {
	keys := make(map[uint64]KeyCount, len(m.Generations))
	for n, header := range m.Generations {
		keys[n] = KeyCount{header.Keys, header.Hash}
	}
	return keys
}

// Summaries returns the key generations as a store keeps them in memory.
func (m *Meta) Summaries() (all Generations) {
	for n, header := range m.Generations {
		*all.At(n) = Generation{Number: n, Keys: header.Keys, Hash: header.Hash, AcceptedLast: header.AcceptedLast}
	}
	return all
}

// PutHeader writes the shard's header.
func PutHeader(root *boltcheck.Bucket, header *recordv1.ShardMeta) error {
	return putMessage(root, headerKey, header)
}

// PutGeneration writes the header of key generation n.
func PutGeneration(root *boltcheck.Bucket, n uint64, header *recordv1.Generation) error {
	return putMessage(root, generationKey(n), header)
}

// DeleteGeneration deletes the header of key generation n.
func DeleteGeneration(root *boltcheck.Bucket, n uint64) error {
	meta, err := root.Writable([]byte(MetaName))
	if err != nil {
		return err
	}
	return meta.Delete([]byte(generationKey(n)))
}

func generationKey(n uint64) string { return string(codec.AppendNumber([]byte(generationPrefix), n)) }

func putMessage(root *boltcheck.Bucket, key string, message proto.Message) error {
	body, err := proto.MarshalOptions{Deterministic: true}.Marshal(message)
	if err != nil {
		return err
	}
	return PutEntry(root, key, body)
}

// PutEntry writes an entry of the meta bucket, with a checksum.
func PutEntry(root *boltcheck.Bucket, key string, body []byte) error {
	meta, err := root.Writable([]byte(MetaName))
	if err != nil {
		return err
	}
	value := append(make([]byte, 0, sumSize+len(body)), sumTag...)
	value = binary.LittleEndian.AppendUint64(value, entrySum(key, body))
	return meta.Put([]byte(key), append(value, body...))
}

// readEntry verifies an entry of the meta bucket, and returns it without its checksum. The caller should prefix
// the error with the entry's name.
func readEntry(key string, value []byte) ([]byte, error) {
	if !bytes.HasPrefix(value, []byte(sumTag)) || len(value) < sumSize {
		return nil, errors.New("does not begin with a checksum")
	}
	if entrySum(key, value[sumSize:]) != binary.LittleEndian.Uint64(value[len(sumTag):]) {
		return nil, errors.New("does not match its checksum")
	}
	return value[sumSize:], nil
}

func readMessage(key string, value []byte, message proto.Message) error {
	body, err := readEntry(key, value)
	if err != nil {
		return err
	}
	if err := proto.Unmarshal(body, message); err != nil {
		return fmt.Errorf("cannot be decoded: %w", err)
	}
	return nil
}

func entrySum(key string, body []byte) uint64 {
	return codec.PairHash(new(xxhash.Digest), codec.MetaBucket, key, body)
}
