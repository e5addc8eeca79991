package rpc

import (
	"hash/crc32"
	"sync/atomic"
	"time"

	"google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"

	writv1 "writ/proto/writ/v1"
)

// largeFor is how long a kind's reads stay off the streams after a large answer.
const largeFor = 10 * time.Second

// IsLargeRead reports whether a read's answer, which may be nil, is too large for a shared stream.
func IsLargeRead(answer *writv1.ReadResponse) bool {
	return len(answer.GetState().GetValue()) > MaxMuxRequestBytes
}

// TooLarge returns the error that a stream carries in place of a large answer.
func TooLarge() *status.Status {
	return &status.Status{Code: int32(codes.OutOfRange), Message: "the answer is too large for this stream: repeat the read as a unary call"}
}

// IsTooLarge reports whether an error, which may be nil, is from [TooLarge]. Writ's other errors have details.
func IsTooLarge(err *status.Status) bool {
	return codes.Code(err.GetCode()) == codes.OutOfRange && len(err.GetDetails()) == 0
}

// LargeReads remembers the kinds whose reads have recently had large answers. Such reads should be unary calls,
// which HTTP/2 interleaves. On a stream, each would be refused after it has been executed.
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
	if IsLargeRead(answer) {
		l.slot(req).Store(new(time.Now()))
	}
}

// Likely reports whether a read's answer is likely to be large.
func (l *LargeReads) Likely(req *writv1.ReadRequest) bool {
	seen := l.slot(req).Load()
	return seen != nil && time.Since(*seen) < largeFor
}
