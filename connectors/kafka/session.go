package kafka

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"writ/connectors"
)

// pollWait is how long a session waits for records before it looks for a new sample.
const pollWait = 500 * time.Millisecond

// session holds the state of one call of Read.
type session struct {
	topic *topic
	// offsets says where the session starts to read each partition.
	offsets map[int32]kgo.Offset
	// marks are placeholder records that only update a stored position. There is one for each partition that
	// is read for the first time, and one with an error for each range that the broker deleted unread.
	marks    []connectors.Record
	progress *progress
	// failure says why some partitions cannot be read. The others still are.
	failure error
}

func (s *session) withFailure(records []connectors.Record) []connectors.Record {
	if s.failure == nil {
		return records
	}
	return append(records, connectors.Record{Err: s.failure})
}

// run passes the consumer's records to take, until an error occurs.
func (s *session) run(ctx context.Context, consumer *kgo.Client, take func([]connectors.Record) error) error {
	var sampling sync.WaitGroup
	defer sampling.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Sample in the background, so that a broker that does not answer delays no other broker's records.
	samples := make(chan sample, 1)
	watermarks := &sampler{topic: s.topic, progress: s.progress, stalls: map[int32]stall{}}
	sampling.Go(func() { watermarks.run(ctx, samples) })

	for {
		connectors.Remaining(ctx, s.progress.remaining())
		if s.progress.passGoal() {
			connectors.CaughtUp(ctx)
		}
		if err := s.poll(ctx, consumer, take); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case got := <-samples:
			if got.fatal != nil {
				return got.fatal
			}
			s.failure = got.failure
			if err := take(s.withFailure(nil)); err != nil {
				return err
			}
		default:
		}
	}
}

// poll passes the next records to take, if some arrive within pollWait.
func (s *session) poll(ctx context.Context, consumer *kgo.Client, take func([]connectors.Record) error) error {
	ctx, cancel := context.WithTimeout(ctx, pollWait)
	defer cancel()
	fetches := consumer.PollFetches(ctx)
	for _, e := range fetches.Errors() {
		stream := s.topic.stream(e.Partition)
		if loss, ok := errors.AsType[*kgo.ErrDataLoss](e.Err); ok {
			return connectors.Stop("%s was read up to offset %d, but a new leader has cut it back to %d", stream, loss.ConsumedTo, loss.ResetTo)
		}
		if errors.Is(e.Err, kerr.OffsetOutOfRange) || errors.Is(e.Err, kerr.UnknownTopicID) {
			return fmt.Errorf("%s no longer has the position that was read: %w", stream, e.Err) // the next call of resume finds out why
		}
		if !errors.Is(e.Err, ctx.Err()) {
			return fmt.Errorf("read %s: %w", stream, e.Err)
		}
	}
	var records []connectors.Record
	fetches.EachRecord(func(r *kgo.Record) { records = append(records, s.topic.record(r)) })
	if len(records) == 0 {
		return nil
	}
	if err := take(s.withFailure(records)); err != nil {
		return err
	}
	fetches.EachPartition(func(p kgo.FetchTopicPartition) {
		if n := len(p.Records); n > 0 {
			s.progress.advance(p.Partition, p.Records[n-1].Offset+1)
		}
	})
	return nil
}
