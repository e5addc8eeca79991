package client

import (
	"context"
	"strconv"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// epochHeader carries "LINEAGE/EPOCH". A restored cluster sends it with its answers. If a call carries a
// higher epoch of the node's own lineage, the node knows that its cluster was replaced, and refuses the call.
const epochHeader = "writ-epoch"

// epochFence remembers the latest restored cluster that has answered, and sends its epoch with every call.
// The cluster that was replaced then executes nothing more for this client, even if it is still running.
type epochFence struct{ latest atomic.Pointer[string] }

func (f *epochFence) dialOptions() []grpc.DialOption {
	return []grpc.DialOption{grpc.WithChainUnaryInterceptor(f.unary), grpc.WithChainStreamInterceptor(f.stream)}
}

func (f *epochFence) unary(ctx context.Context, method string, req, res any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	var header metadata.MD
	err := invoke(f.attach(ctx), method, req, res, conn, append(opts, grpc.Header(&header))...)
	for _, epoch := range header[epochHeader] {
		f.observe(epoch)
	}
	return err
}

func (f *epochFence) stream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	return open(f.attach(ctx), desc, conn, method, opts...)
}

func (f *epochFence) attach(ctx context.Context) context.Context {
	if latest := f.latest.Load(); latest != nil {
		return metadata.AppendToOutgoingContext(ctx, epochHeader, *latest)
	}
	return ctx
}

func (f *epochFence) observe(epoch string) {
	for {
		known := f.latest.Load()
		if known != nil && !supersedes(epoch, *known) || f.latest.CompareAndSwap(known, &epoch) {
			return
		}
	}
}

// supersedes reports whether next replaces the known epoch. A different lineage always does, because it means
// that the addresses lead to an unrelated cluster.
func supersedes(next, known string) bool {
	parse := func(text string) (string, uint64) {
		lineage, number, _ := strings.Cut(text, "/")
		epoch, _ := strconv.ParseUint(number, 10, 64) // 0 supersedes nothing
		return lineage, epoch
	}
	nextLineage, nextEpoch := parse(next)
	knownLineage, knownEpoch := parse(known)
	return nextLineage != knownLineage || nextEpoch > knownEpoch
}
