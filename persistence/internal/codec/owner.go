package codec

import (
	"encoding/binary"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
)

// OwnerOf returns the hash of the entity that owns the given key of bucket b. In a split, this hash decides
// which child shard gets the key and its value. The result "owned" is false for the few keys that belong to
// the whole shard. OwnerOf does not look at the value, because a deleted key has none.
//
// If you add a key layout that does not begin with the entity's name, add a case for it here.
func OwnerOf(b Bucket, key string) (hash uint64, owned bool) {
	switch {
	case b == IdemBucket:
		key = key[NumberSize:]
	case (b == TimersBucket || b == FinishedBucket) && strings.HasPrefix(key, TimerDuePrefix), b == PurgeBucket && strings.HasPrefix(key, PurgeDue):
		key = key[min(len(key), 1+NumberSize):]
	case b == PurgeBucket && slices.Contains([]string{PurgeLane, PurgeTables, PurgeTimers, PurgeRetired, PurgeIdleSince}, key[:min(len(key), 1)]):
		key = key[1:]
	case b == PurgeBucket:
		return 0, false
	case b == IndexesBucket:
		key = indexedEntity(key)
	}
	_, rest, err := CutRef(key)
	return xxhash.Sum64String(key[:len(key)-len(rest)]), err == nil
}

// indexedEntity returns the key of the entity record that a key of the indexes bucket refers to.
func indexedEntity(key string) string {
	kind, rest := CutKind(key)
	_, rest, _ = CutPart(rest)
	_, revision := binary.Uvarint([]byte(rest[:min(len(rest), binary.MaxVarintLen32)]))
	_, id, _ := strings.Cut(rest[max(revision, 0):], ValueEnd)
	return kind + id
}
