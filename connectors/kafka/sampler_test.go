package kafka_test

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"writ/base/testutil"
	"writ/connectors"
	"writ/test/servers"
)

// observed holds what a running reader has reported.
type observed struct {
	records, idle, caughtUp, remaining atomic.Uint64
	failure                            atomic.Value
}

// observe reads the topic "in" until the test ends. It calls taken after each batch.
func observe(t *testing.T, cluster *kfake.Cluster, taken func()) *observed {
	t.Helper()
	o, reader, positions := &observed{}, startingAt(t, cluster, "earliest"), map[string]string{}
	ctx := connectors.WithRemaining(connectors.WithCaughtUp(t.Context(), func() { o.caughtUp.Add(1) }), o.remaining.Store)
	take := func(records []connectors.Record) error {
		var failure error
		for _, r := range records {
			positions[r.Stream], failure = r.Position, r.Err
			if r.Name != "" {
				o.records.Add(1)
			}
		}
		if len(records) == 0 {
			o.idle.Add(1)
		}
		o.failure.Store(fmt.Sprint(failure))
		taken()
		return nil
	}
	var reading sync.WaitGroup
	t.Cleanup(reading.Wait)
	reading.Go(func() {
		for ctx.Err() == nil {
			if err := reader.Read(ctx, positions, take); err != nil && !errors.Is(err, context.Canceled) {
				t.Log(err)
			}
		}
	})
	return o
}

func slow(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("waits for several samples")
	}
	t.Parallel()
}

// answerEmpty makes fetches of a partition with one record return no record, while the flag is set.
func answerEmpty(cluster *kfake.Cluster, while *atomic.Bool, throttleMillis int32, batches []byte) {
	id := cluster.TopicInfo("in").TopicID
	cluster.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		cluster.SleepControl(func() { <-time.After(100 * time.Millisecond) }) // as a long poll does
		empty := kmsg.NewFetchResponseTopicPartition()
		empty.HighWatermark, empty.LastStableOffset = 1, 1
		if readsFirstOffset(req.(*kmsg.FetchRequest)) { // a broker sends no batch at the end of a partition
			empty.RecordBatches = batches
		}
		res := req.ResponseKind().(*kmsg.FetchResponse)
		res.ThrottleMillis = throttleMillis
		res.Topics = []kmsg.FetchResponseTopic{{Topic: "in", TopicID: id, Partitions: []kmsg.FetchResponseTopicPartition{empty}}}
		return res, nil, while.Load()
	})
}

func readsFirstOffset(req *kmsg.FetchRequest) bool {
	return len(req.Topics) > 0 && req.Topics[0].Partitions[0].FetchOffset == 0
}

// emptiedBatch returns the batch at offset 0 after compaction has removed its record.
func emptiedBatch() []byte {
	const afterLength, afterCRC = 12, 21
	batch := kmsg.RecordBatch{Magic: 2}
	encoded := batch.AppendTo(nil)
	batch.Length = int32(len(encoded) - afterLength)
	batch.CRC = int32(crc32.Checksum(encoded[afterCRC:], crc32.MakeTable(crc32.Castagnoli)))
	return batch.AppendTo(nil)
}

func TestEmptyFetches(t *testing.T) {
	slow(t)
	for name, tc := range map[string]struct {
		policy   string
		throttle int32
		batches  []byte
		atTheEnd bool
	}{
		"quota":              {"compact", 50, nil, false},
		"slow storage":       {"delete", 0, nil, false},
		"last batch removed": {"compact", 0, nil, true},
		"last batch emptied": {"delete", 0, emptiedBatch(), true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := servers.Kafka(t, 1)
			noError(t, cluster.CreateTopic("in", 1, map[string]string{"cleanup.policy": tc.policy}))
			servers.Produce(t, cluster, "in", connectors.Record{Key: "k", Body: []byte("v")})
			var empty atomic.Bool
			empty.Store(true)
			answerEmpty(cluster, &empty, tc.throttle, tc.batches)
			o := observe(t, cluster, func() {})
			if !tc.atTheEnd {
				testutil.WaitUntil(t, "three samples", func() bool { return o.idle.Load() >= 3 })
				if o.caughtUp.Load() > 0 || o.remaining.Load() != 1 {
					t.Fatalf("it has caught up %d times, and %d records remain", o.caughtUp.Load(), o.remaining.Load())
				}
				empty.Store(false)
			}
			testutil.WaitUntil(t, "the end", func() bool { return o.caughtUp.Load() > 0 && o.remaining.Load() == 0 })
		})
	}
}

// A record arrives before each batch is done, so the reader is never at the latest high watermark.
func TestBusyTopicCatchesUp(t *testing.T) {
	slow(t)
	cluster, producer, _ := twoPartitions(t)
	o := observe(t, cluster, func() {
		producer.ProduceSync(t.Context(), &kgo.Record{Topic: "in"})
	})
	testutil.WaitUntil(t, "catching up twice", func() bool { return o.caughtUp.Load() >= 2 })
}

// deafListener leaves its new connections unanswered while the flag is set.
type deafListener struct {
	net.Listener
	deaf *atomic.Bool
	t    *testing.T
}

func (l deafListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil || !l.deaf.Load() {
			return conn, err
		}
		context.AfterFunc(l.t.Context(), func() { _ = conn.Close() })
	}
}

func TestUnreachableBrokerStopsNoOther(t *testing.T) {
	slow(t)
	var deaf atomic.Bool
	listeners := []net.Listener{servers.Listen(t), deafListener{servers.Listen(t), &deaf, t}}
	cluster, err := kfake.NewCluster(kfake.NumBrokers(2), kfake.SeedTopics(2, "in"), kfake.ListenFn(func(string, string) (net.Listener, error) {
		next := listeners[0]
		listeners = listeners[1:]
		return next, nil
	}))
	noError(t, err)
	t.Cleanup(cluster.Close)
	producer, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	noError(t, err)
	defer producer.Close()
	noError(t, errors.Join(cluster.MoveTopicPartition("in", 0, 0), cluster.MoveTopicPartition("in", 1, 1)))
	noError(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: "in"}, &kgo.Record{Topic: "in", Partition: 1}).FirstErr())

	deaf.Store(true)
	o := observe(t, cluster, func() {})
	testutil.WaitUntil(t, "the record of the other broker", func() bool { return o.records.Load() == 1 })
	if failure := fmt.Sprint(o.failure.Load()); !strings.Contains(failure, "in/1 at broker 1") || o.caughtUp.Load() > 0 {
		t.Errorf("it has caught up %d times, with the failure %s", o.caughtUp.Load(), failure)
	}
	deaf.Store(false)
	testutil.WaitUntil(t, "the recovery", func() bool { return o.caughtUp.Load() > 0 && o.failure.Load() == "<nil>" })
	if n := o.records.Load(); n != 2 {
		t.Errorf("it has read %d records", n)
	}
}
