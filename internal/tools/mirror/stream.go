package mirror

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	writv1 "writ/proto/writ/v1"
)

const (
	// batchBytes is the encoded size at which a transaction takes no further responses of the stream.
	batchBytes = 512 << 10
	// maxSilence is how long a node may send nothing. It sends a response every second.
	maxSilence = 15 * time.Second
)

var errSilent = errors.New("the node has stopped sending changes")

// stream reads a change stream ahead of its consumer, into a batch that grows while the consumer is busy.
// When that batch is full, gRPC's flow control makes the node wait.
type stream struct {
	batches chan batch
	// err is set before the channel is closed.
	err error
}

// openStream reads the changes of a kind until ctx ends.
func openStream(ctx context.Context, conn grpc.ClientConnInterface, kind, cursor string) *stream {
	s := &stream{batches: make(chan batch, 1)}
	go func() {
		defer close(s.batches)
		s.err = s.receive(ctx, conn, &writv1.WatchRequest{Kind: kind, Cursor: cursor, AllTenants: true})
	}()
	return s
}

// firstCursor returns the cursor from which a stream delivers all existing entities.
func firstCursor(ctx context.Context, conn grpc.ClientConnInterface, kind string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, maxSilence)
	defer cancel()
	responses, err := writv1.NewCatalogServiceClient(conn).Watch(ctx, &writv1.WatchRequest{Kind: kind, Existing: true, AllTenants: true})
	if err != nil {
		return "", err
	}
	first, err := responses.Recv() // it has no entities
	return first.GetCursor(), err
}

func (s *stream) receive(ctx context.Context, conn grpc.ClientConnInterface, req *writv1.WatchRequest) error {
	opened := time.Now()
	responses, err := writv1.NewCatalogServiceClient(conn).Watch(ctx, req)
	if err != nil {
		return err
	}
	for {
		res, err := responses.Recv()
		if err != nil {
			return err
		}
		var b batch
		select {
		case b = <-s.batches: // take back what the consumer has not taken yet
		default:
		}
		if b.bytes >= batchBytes {
			s.batches <- b
			b = batch{}
		}
		b.entities = append(b.entities, res.GetEntities()...)
		b.bytes += proto.Size(res)
		b.cursor = res.GetCursor()
		if until := res.GetCompleteUntil(); until != nil {
			b.complete = opened.Add(until.AsDuration())
		}
		select {
		case s.batches <- b:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (s *stream) next() (batch, error) {
	select {
	case b, open := <-s.batches:
		if !open {
			return b, s.err
		}
		return b, nil
	case <-time.After(maxSilence):
		return batch{}, errSilent
	}
}

// wait returns when the stream has ended, which it does once its context has.
func (s *stream) wait() {
	for range s.batches {
	}
}
