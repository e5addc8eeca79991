package client

import (
	"context"
	"strconv"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// epochHeader is the metadata key for "LINEAGE/EPOCH". The lineage identifies a cluster and all clusters
// restored from it, and the epoch increases with each restore. A restored cluster sends the header with its
// responses, and the client sends it back with later calls. A node that receives a higher epoch of its own
// lineage knows that its cluster was replaced, and refuses the call.
const epochHeader = "writ-epoch"

// epochFence remembers the latest epoch that a restored cluster has sent, and attaches it to every call. If
// the old cluster that the restore replaced is still running, it sees the higher epoch and refuses this
// client's calls.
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

// supersedes reports whether a newly received epochHeader value (next) should replace the remembered one
// (known). It should if the new value has a higher epoch or a different lineage. A different lineage means
// that the addresses now lead to an unrelated cluster.
func supersedes(next, known string) bool {
	parse := func(text string) (string, uint64) {
		lineage, number, _ := strings.Cut(text, "/")
		epoch, _ := strconv.ParseUint(number, 10, 64) // a malformed number counts as 0, the lowest epoch
		return lineage, epoch
	}
	nextLineage, nextEpoch := parse(next)
	knownLineage, knownEpoch := parse(known)
	return nextLineage != knownLineage || nextEpoch > knownEpoch
}
