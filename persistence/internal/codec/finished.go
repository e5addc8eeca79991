package codec

import (
	"encoding/binary"
	"errors"

	"writ/persistence/internal/wire"
)

// The bucket of finished work holds the timelines and claims of sagas. It has the same keys as the timers bucket, but
// each value in its index of due times is a [Digest].
//
// A removal therefore reads only that index. Generations, as for idempotency keys, would need no tombstones. But claims
// change, a deletion must erase timelines, and both are due by the wall clock.

// IsFinished reports whether a timer with the name of a timeline or a claim is one. A handler may have used the name
// before it was reserved.
func IsFinished(payload []byte) bool {
	timer := wire.BytesField(payload, 3)
	return NextOf(payload) > 0 && (wire.BytesField(timer, timerSaga) != nil || wire.BytesField(timer, timerClaim) != nil)
}

// Digest holds all that is needed to remove a timeline or a claim without reading it.
type Digest struct {
	// Hash is the hash of the key-value pair, and Size the size of the value.
	Hash  uint64
	Size  int64
	SetAt int64
}

// DigestOf returns the digest of a stored timer whose pair has the given hash.
func DigestOf(payload []byte, hash uint64) Digest {
	return Digest{Hash: hash, Size: int64(len(payload)), SetAt: timeOf(payload, timerSetAt)}
}

const digestSize = 2*NumberSize + 4

// Encode returns the digest as it is stored.
func (d Digest) Encode() []byte {
	b := AppendNumber(make([]byte, 0, digestSize), d.Hash)
	b = binary.BigEndian.AppendUint32(b, uint32(d.Size))
	return AppendNumber(b, uint64(d.SetAt))
}

// ParseDigest decodes a stored digest.
func ParseDigest(b []byte) (Digest, error) {
	if len(b) != digestSize {
		return Digest{}, errors.New("the digest of a timeline or claim has the wrong size")
	}
	return Digest{
		Hash:  binary.BigEndian.Uint64(b),
		Size:  int64(binary.BigEndian.Uint32(b[NumberSize:])),
		SetAt: int64(binary.BigEndian.Uint64(b[digestSize-NumberSize:])),
	}, nil
}
