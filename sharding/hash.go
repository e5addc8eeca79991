package sharding

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"writ/base/model"
)

// Hash returns an entity's position in the hash space. It is xxhash64 with seed 0 over the tenant, kind and
// id, each preceded by its length in bytes as a uvarint. The lengths keep ("a", "bc") and ("ab", "c") apart.
func Hash(ref model.Ref) uint64 {
	var buf [128]byte // avoids an allocation for most entities
	b := buf[:0]
	for _, part := range [3]string{ref.Tenant, ref.Kind, ref.ID} {
		b = binary.AppendUvarint(b, uint64(len(part)))
		b = append(b, part...)
	}
	return xxhash.Sum64(b)
}
