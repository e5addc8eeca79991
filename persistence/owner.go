package persistence

import (
	"encoding/binary"
	"strings"

	"github.com/cespare/xxhash/v2"
)

// ownerOf is the hash of the entity that a pair belongs to, and follows in a split. It is false for
// the few pairs that belong to the whole shard. Only the key counts, because a deleted pair has no
// value. A key begins with its entity's name, unless it has a case here.
func ownerOf(b bucket, key string) (hash uint64, owned bool) {
	switch {
	case b == idemBucket:
		key = key[numberSize:]
	case b == timersBucket && strings.HasPrefix(key, duePrefix), b == purgeBucket && strings.HasPrefix(key, purgeDue):
		key = key[min(len(key), 1+numberSize):]
	case b == purgeBucket && strings.HasPrefix(key, purgeLane):
		key = key[len(purgeLane):]
	case b == purgeBucket:
		return 0, false
	case b == indexesBucket:
		key = indexedEntity(key)
	}
	_, rest, err := cutRef(key)
	return xxhash.Sum64String(key[:len(key)-len(rest)]), err == nil
}

// indexedEntity is the key of the record that a key of the bucket indexes names.
func indexedEntity(key string) string {
	kind, rest := cutKind(key)
	_, rest, _ = cutPart(rest)
	_, revision := binary.Uvarint([]byte(rest[:min(len(rest), binary.MaxVarintLen32)]))
	_, id, _ := strings.Cut(rest[max(revision, 0):], valueEnd)
	return kind + id
}
