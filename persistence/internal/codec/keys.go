// Package codec defines how a shard's content is encoded: its buckets, their keys and values, and
// the hashes over them. The encodings are stored in files and compared between replicas, so they must
// not change.
package codec

import (
	"encoding/binary"
	"errors"

	bolt "go.etcd.io/bbolt"

	"writ/actors/entity"
	"writ/internal/format"
	recordv1 "writ/proto/writ/record/v1"
)

// Keys are tuples of byte strings, each preceded by its length as a uvarint, so
// that no two tuples have the same key and every entity's keys stand together.
// The tenant comes first.
//
//	state, timers   tenant kind id subkey
//	timers          also 0, time, the timer's key: the index of times (timers.go)
//	idem            generation, then tenant kind id type key
//	lanes, parked   tenant kind id of the source, of the destination
//	outbox          the lane's key, then the lane sequence
//	applied         tenant kind id of the destination, of the source
//	tables          tenant kind id, then the subkey without a length
//	indexes         tenant kind index, revision, value, id (index.go)
//	purge           see purge.go
//
// Generations and sequences are 8 bytes, big endian: in order of their value.
// The encoding of an entity is also what its shard hash is computed over.
type Bucket = recordv1.Bucket

const (
	// MetaBucket holds the headers. It has no hash.
	MetaBucket Bucket = 0

	StateBucket   = recordv1.Bucket_STATE
	IdemBucket    = recordv1.Bucket_IDEM
	OutboxBucket  = recordv1.Bucket_OUTBOX
	AppliedBucket = recordv1.Bucket_APPLIED
	LanesBucket   = recordv1.Bucket_LANES
	TimersBucket  = recordv1.Bucket_TIMERS
	ParkedBucket  = recordv1.Bucket_PARKED
	TablesBucket  = recordv1.Bucket_TABLES
	IndexesBucket = recordv1.Bucket_INDEXES
	PurgeBucket   = recordv1.Bucket_PURGE
)

// Buckets are the buckets with content, in the order of the hashes in the meta.
//
//nolint:gochecknoglobals // a constant
var Buckets = [...]Bucket{StateBucket, IdemBucket, OutboxBucket, AppliedBucket, LanesBucket, TimersBucket, ParkedBucket, TablesBucket, IndexesBucket, PurgeBucket}

const (
	BucketCount = len(Buckets)
	// NumberSize is the length of a generation or sequence within a key.
	NumberSize = 8
	// KeyCapacity is enough for most keys, which are then put together on the stack.
	KeyCapacity = 192
	// MaxKeySize is bbolt's limit: a longer key is refused by Apply, since the
	// flush could not write it.
	MaxKeySize = bolt.MaxKeySize
)

// BucketNames are the names in the file, by number of the bucket. The bucket
// meta holds the head and the heads of the key generations.
//
//nolint:gochecknoglobals // a constant
var BucketNames = [BucketCount + 1]string{"meta", "state", "idem", "outbox", "applied", "lanes", "timers", "parked", "tables", "indexes", "purge"}

// BucketsOf are the buckets of a format. The head has a hash for these alone, so that it is
// what an older program makes. Those of later formats appear in a plain file with their first pair.
func BucketsOf(f uint32) []Bucket {
	if f < format.Catalog {
		return Buckets[:ParkedBucket]
	}
	if f < format.Purge {
		return Buckets[:IndexesBucket]
	}
	return Buckets[:]
}

// HashOf is the hash that a head has of a bucket: that of nothing, if it has none.
func HashOf(header *recordv1.ShardMeta, b Bucket) uint64 {
	if int(b) > len(header.Hashes) {
		return 0
	}
	return header.Hashes[b-1]
}

var errKey = errors.New("key is not a tuple")

// Name is an entity's name as it stands in a record: views, not copies.
type Name struct{ Tenant, Kind, ID []byte }

func (n Name) Ref() entity.Ref {
	return entity.Ref{Tenant: string(n.Tenant), Kind: string(n.Kind), ID: string(n.ID)}
}

func (n Name) Equal(o Name) bool {
	return string(n.ID) == string(o.ID) && string(n.Kind) == string(o.Kind) && string(n.Tenant) == string(o.Tenant)
}

func AppendPart[S string | []byte](key []byte, part S) []byte {
	key = binary.AppendUvarint(key, uint64(len(part)))
	return append(key, part...)
}

func AppendName(key []byte, n Name) []byte {
	key = AppendPart(key, n.Tenant)
	key = AppendPart(key, n.Kind)
	return AppendPart(key, n.ID)
}

func AppendRef(key []byte, ref entity.Ref) []byte {
	key = AppendPart(key, ref.Tenant)
	key = AppendPart(key, ref.Kind)
	return AppendPart(key, ref.ID)
}

func AppendNumber(key []byte, n uint64) []byte { return binary.BigEndian.AppendUint64(key, n) }

// ReadNumber reads a generation or sequence.
func ReadNumber(b string) uint64 {
	var buf [NumberSize]byte
	copy(buf[:], b)
	return binary.BigEndian.Uint64(buf[:])
}

// StateKey is the key of an entity's record: sub-key "".
func StateKey(ref entity.Ref) string {
	return string(AppendPart(AppendRef(make([]byte, 0, KeyCapacity), ref), ""))
}

// LaneKey is the key of a lane (source, destination) or of an applied mark
// (destination, source).
func LaneKey(first, second entity.Ref) string {
	return string(AppendRef(AppendRef(make([]byte, 0, KeyCapacity), first), second))
}

// CutRef takes an entity off the front of a key.
func CutRef(key string) (ref entity.Ref, rest string, err error) {
	for _, part := range []*string{&ref.Tenant, &ref.Kind, &ref.ID} {
		if *part, key, err = CutPart(key); err != nil {
			return entity.Ref{}, "", err
		}
	}
	return ref, key, nil
}

// CutLane takes two entities off the front of a key.
func CutLane(key string) (first, second entity.Ref, rest string, err error) {
	if first, rest, err = CutRef(key); err != nil {
		return entity.Ref{}, entity.Ref{}, "", err
	}
	if second, rest, err = CutRef(rest); err != nil {
		return entity.Ref{}, entity.Ref{}, "", err
	}
	return first, second, rest, nil
}

func CutPart(key string) (part, rest string, err error) {
	var size uint64
	for i := 0; i < len(key) && i < binary.MaxVarintLen64; i++ {
		size |= uint64(key[i]&0x7f) << (7 * i)
		if key[i] < 0x80 {
			rest = key[i+1:]
			if size > uint64(len(rest)) {
				return "", "", errKey
			}
			return rest[:size], rest[size:], nil
		}
	}
	return "", "", errKey
}

// PrefixEnd is the smallest key after all keys with the prefix; "" if there is none.
func PrefixEnd(prefix string) string {
	b := []byte(prefix)
	for i := len(b) - 1; i >= 0; i-- {
		if b[i] < 0xff {
			b[i]++
			return string(b[:i+1])
		}
	}
	return ""
}

func IdemKey(generation uint64, tuple []byte) string {
	key := AppendNumber(make([]byte, 0, NumberSize+len(tuple)), generation)
	return string(append(key, tuple...))
}

// CutKind cuts the key of an entity's record behind tenant and kind.
func CutKind(key string) (kind, rest string) {
	_, rest, _ = CutPart(key) // what is no tuple has no rest
	_, rest, _ = CutPart(rest)
	return key[:len(key)-len(rest)], rest
}

// NameSize is the size of the entity's name with which a tuple begins.
func NameSize(tuple []byte) (size int) {
	for range 3 {
		part, n := binary.Uvarint(tuple[size:])
		size += n + int(part)
	}
	return size
}

func KindKey(tenant, kind string) string { return string(AppendPart(AppendPart(nil, tenant), kind)) }

// IsEntityKey reports whether a key of the state bucket is that of an entity's record.
func IsEntityKey(key string) bool {
	_, subkey, _ := CutRef(key)
	return subkey == "\x00"
}
