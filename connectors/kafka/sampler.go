package kafka

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"writ/base/syncutil"
	"writ/connectors"
)

const (
	sampleInterval = 2 * time.Second
	// probePause follows a probe that has found records, so that a slow reader does not fetch much twice.
	probePause = 15 * time.Second
)

// errChanged ends a call of Read so that the next one starts with the current partitions.
var errChanged = errors.New("the topic has changed")

// sampler periodically asks the brokers for a topic's partitions and high watermarks. Fetches cannot tell a
// reader that it has caught up: an empty topic, a quota, a lost broker and an open transaction all look
// the same to them.
type sampler struct {
	topic    *topic
	progress *progress
	stalls   map[int32]stall
}

// stall describes a partition whose position is below its high watermark.
type stall struct {
	at         int64
	probeAfter time.Time
}

// sample is what the reader must know of one round of requests.
type sample struct {
	// failure says why some partitions cannot be read, and fatal says why Read must return.
	failure, fatal error
}

// run takes samples until ctx ends or one is fatal. It drops other samples while the channel is full.
func (s *sampler) run(ctx context.Context, samples chan<- sample) {
	for syncutil.Sleep(ctx, sampleInterval) {
		got := s.take(ctx)
		if got.fatal != nil {
			select {
			case samples <- got:
			case <-ctx.Done():
			}
			return
		}
		connectors.Remaining(ctx, s.progress.remaining())
		select {
		case samples <- got:
		default:
		}
	}
}

func (s *sampler) take(ctx context.Context) sample {
	// Continue without new metadata, because the request may have gone to the only unreachable broker.
	current, noMetadata := lookUp(ctx, s.topic.client, s.topic.name)
	if noMetadata == nil {
		if !current.sameAs(s.topic) {
			return sample{fatal: errChanged}
		}
		s.topic = current
	} else if _, refused := errors.AsType[*kerr.Error](noMetadata); refused {
		return sample{fatal: noMetadata}
	}
	ends, err := s.topic.offsets(ctx, latest, uncommitted)
	if len(ends) == 0 {
		return sample{fatal: cmp.Or(noMetadata, err)}
	}
	for p := range ends {
		if _, reading := s.progress.position(p); !reading {
			return sample{fatal: errChanged}
		}
	}
	failure := cmp.Or(s.topic.unavailable(), err)
	s.progress.sampled(ends, failure == nil && noMetadata == nil)
	s.skipGaps(ctx, s.stalled(ends))
	return sample{failure: failure}
}

// stalled returns the partitions that were behind at the previous sample, and have not moved since.
func (s *sampler) stalled(ends map[int32]int64) (partitions []int32) {
	for _, p := range slices.Sorted(maps.Keys(ends)) {
		next, _ := s.progress.position(p)
		switch before, known := s.stalls[p]; {
		case next >= ends[p]:
			delete(s.stalls, p)
		case known && before.at == next:
			partitions = append(partitions, p)
		default:
			s.stalls[p] = stall{at: next, probeAfter: before.probeAfter}
		}
	}
	return partitions
}

// skipGaps advances the stalled partitions that have nothing to read. One that waits for an open transaction stays behind.
func (s *sampler) skipGaps(ctx context.Context, partitions []int32) {
	if len(partitions) == 0 {
		return
	}
	stable, _ := s.topic.offsets(ctx, latest, committed) // a partition without an answer stays behind
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	for _, p := range partitions {
		st := s.stalls[p]
		if end := stable[p]; end > st.at && time.Now().After(st.probeAfter) && ctx.Err() == nil {
			next := s.topic.skipGap(ctx, p, st.at, end)
			s.progress.advance(p, next)
			if next == st.at {
				st.probeAfter = time.Now().Add(probePause)
				s.stalls[p] = st
			}
		}
	}
}

// skipGap returns the offset up to which the leader shows that a partition has nothing to read, starting at
// "from". Compaction leaves such gaps, and the consumer passes them without reporting it.
func (t *topic) skipGap(ctx context.Context, partition int32, from, end int64) int64 {
	for from < end {
		raw, err := t.fetch(ctx, partition, from, time.Second)
		if err != nil || raw == nil {
			break
		}
		// Older brokers remove even the last batch. Only a compacted topic explains an empty answer,
		// because tiered storage also gives one if it is slow.
		if len(raw.RecordBatches) == 0 && raw.LastStableOffset >= end && t.compacted(ctx) {
			return end
		}
		options := kgo.ProcessFetchPartitionOpts{Offset: from, IsolationLevel: kgo.ReadCommitted()}
		batch, next := kgo.ProcessFetchPartition(options, raw, kgo.DefaultDecompressor(), nil)
		if batch.Err != nil || len(batch.Records) > 0 || next <= from {
			break
		}
		from = next
	}
	return from
}

func (t *topic) compacted(ctx context.Context) bool {
	return strings.Contains(settingsOf(ctx, t.client, kmsg.ConfigResourceTypeTopic, t.name)["cleanup.policy"], "compact")
}
