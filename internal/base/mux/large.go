package mux

import (
	"hash/crc32"
	"sync/atomic"
	"time"

	writv1 "writ/proto/writ/v1"
)

// largeFor is how long a kind's reads stay off the streams after a large answer.
const largeFor = 10 * time.Second

// LargeReads remembers the kinds whose reads have recently had large answers. Such reads should be unary calls,
// which HTTP/2 interleaves. On a stream, each would delay all answers behind it.
//
// Its size is fixed, and kinds that share a slot only lose speed. The zero value is ready for concurrent use.
type LargeReads struct {
	seen [256]atomic.Pointer[time.Time]
}

func (l *LargeReads) slot(req *writv1.ReadRequest) *atomic.Pointer[time.Time] {
	return &l.seen[uint8(crc32.ChecksumIEEE([]byte(req.GetEntity().GetKind())))]
}

// Note records the size of a read's answer, which may be nil.
func (l *LargeReads) Note(req *writv1.ReadRequest, answer *writv1.ReadResponse) {
	if len(answer.GetState().GetValue()) > MaxRequestBytes {
		l.slot(req).Store(new(time.Now()))
	}
}

// Likely reports whether a read's answer is likely to be large.
func (l *LargeReads) Likely(req *writv1.ReadRequest) bool {
	seen := l.slot(req).Load()
	return seen != nil && time.Since(*seen) < largeFor
}
