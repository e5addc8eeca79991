package kafka_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"writ/connectors"
	"writ/connectors/kafka"
	"writ/test/servers"
)

func TestReader(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	ok := func(err error) {
		t.Helper()
		noError(t, err)
	}
	cluster := servers.Kafka(t, 1, "in")
	reader, err := kafka.OpenReader(fmt.Appendf(nil, `{"brokers": [%q], "topic": "in", "start": "latest"}`, cluster.ListenAddrs()[0]), nil)
	ok(err)
	producer, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.TransactionalID("p"), kgo.DefaultProduceTopic("in"))
	ok(err)
	defer producer.Close()
	produce := func(value string, end kgo.TransactionEndTry) { // takes two offsets
		ok(producer.BeginTransaction())
		ok(producer.ProduceSync(ctx, kgo.StringRecord(value)).FirstErr())
		ok(producer.EndTransaction(ctx, end))
	}
	positions, enough := map[string]string{}, errors.New("enough")
	expect := func(want, stream string, offset int) {
		t.Helper()
		got := ""
		err := reader.Read(ctx, positions, func(records []connectors.Record) error {
			for _, r := range records {
				positions[r.Stream] = r.Position
				got += string(r.Body)
				if r.Err != nil {
					got += "(" + r.Name + ")"
				}
			}
			if strings.HasPrefix(positions[stream], fmt.Sprintf("offset %d ", offset)) {
				return enough
			}
			return nil
		})
		if !errors.Is(err, enough) || got != want {
			t.Fatalf("read %q up to %v: %v; want %q", got, positions, err, want)
		}
	}

	produce("before the start", kgo.TryCommit)
	expect("", "in/0", 2)
	produce("a", kgo.TryCommit)
	produce("aborted", kgo.TryAbort)
	produce("b", kgo.TryCommit)
	expect("ab", "in/0", 8)

	produce("expires", kgo.TryCommit)
	produce("c", kgo.TryCommit)
	ok(cluster.DeleteRecords("in", 0, 10))
	expect("(in/0 offsets 8 to 9)c", "in/0", 12)

	// A partition that is added makes the reader begin again.
	produce("d", kgo.TryCommit)
	ok(reader.Read(ctx, positions, func([]connectors.Record) error {
		_, err := (&kmsg.CreatePartitionsRequest{Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: "in", Count: 2}}}).RequestWith(ctx, producer)
		return err
	}))
	expect("", "in/1", 0)

	none := func([]connectors.Record) error { return nil }
	positions["in/0"] = strings.Replace(positions["in/0"], "offset 12", "offset 99", 1)
	if err := reader.Read(ctx, positions, none); !errors.Is(err, connectors.ErrStopped) {
		t.Errorf("a log that has lost its end: %v", err)
	}
	ok(cluster.DeleteTopic("in"))
	if err := reader.Check(ctx); !strings.Contains(fmt.Sprint(err), "UNKNOWN_TOPIC") {
		t.Errorf("a topic that is missing: %v", err)
	}
	ok(cluster.CreateTopic("in", 1, nil))
	if err := reader.Read(ctx, positions, none); !errors.Is(err, connectors.ErrStopped) || !strings.Contains(err.Error(), "not the one") {
		t.Errorf("a topic that was made again: %v", err)
	}
}

// twoPartitions is a topic with the records a0, a1 and a2 in one partition and b0, b1 and b2 in the
// other, a minute apart.
func twoPartitions(t *testing.T) (cluster *kfake.Cluster, client *kgo.Client, first time.Time) {
	t.Helper()
	cluster, first = servers.Kafka(t, 2, "in"), time.Now().Add(-time.Hour).Truncate(time.Second)
	client, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	noError(t, err)
	t.Cleanup(client.Close)
	for i := range 6 {
		r := &kgo.Record{Topic: "in", Partition: int32(i % 2), Value: fmt.Appendf(nil, "%c%d", 'a'+i%2, i/2), Timestamp: first.Add(time.Duration(i/2) * time.Minute)}
		noError(t, client.ProduceSync(t.Context(), r).FirstErr())
	}
	return cluster, client, first
}

func startingAt(t *testing.T, cluster *kfake.Cluster, start string) connectors.Reader {
	t.Helper()
	reader, err := kafka.OpenReader(fmt.Appendf(nil, `{"brokers": [%q], "topic": "in", "start": %q}`, cluster.ListenAddrs()[0], start), nil)
	noError(t, err)
	return reader
}

// readUntil gives the sorted bodies and failures up to the given records, or the error.
func readUntil(t *testing.T, reader connectors.Reader, last ...string) string {
	t.Helper()
	var got []string
	enough := errors.New("enough")
	err := reader.Read(t.Context(), nil, func(records []connectors.Record) error {
		for _, r := range records {
			if r.Err != nil {
				got = append(got, r.Err.Error())
			} else if r.Name != "" {
				got = append(got, string(r.Body))
			}
		}
		if slices.ContainsFunc(last, func(body string) bool { return !slices.Contains(got, body) }) {
			return nil
		}
		return enough
	})
	if !errors.Is(err, enough) {
		return fmt.Sprint(err)
	}
	slices.Sort(got)
	return strings.Join(slices.Compact(got), " ")
}

func TestReaderStart(t *testing.T) {
	t.Parallel()
	cluster, client, first := twoPartitions(t)
	commit := kmsg.NewPtrOffsetCommitRequest()
	commit.Group, commit.Topics = "billing", []kmsg.OffsetCommitRequestTopic{{
		Topic: "in", TopicID: cluster.TopicInfo("in").TopicID, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: 0, Offset: 2}, {Partition: 1, Offset: 1}},
	}}
	if _, err := commit.RequestWith(t.Context(), client); err != nil {
		t.Fatal(err)
	}
	for start, want := range map[string]string{
		"0:1, 1:2":      "a1 a2 b2",
		"group:billing": "a2 b1 b2",
		first.Add(90 * time.Second).Format(time.RFC3339): "a2 b2",
		"0:1":         `there is no offset to start in/1 at: give one for every partition, such as "0:120,1:88"`,
		"0:1,1:4":     "in/1 can be read from offsets 0 to 3, not from 4",
		"0:1,1:1,2:0": "topic in has no partition 2",
	} {
		if got := readUntil(t, startingAt(t, cluster, start), "a2", "b2"); got != want {
			t.Errorf("start %q: %s; want %s", start, got, want)
		}
	}
	if got := readUntil(t, startingAt(t, cluster, "group:biling"), "a2"); !strings.Contains(got, `group "biling"`) {
		t.Errorf("a group that does not exist: %s", got)
	}
}

func TestPartitionWithoutLeaderStopsNoOther(t *testing.T) {
	t.Parallel()
	cluster, client, _ := twoPartitions(t)
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: new("in")}}
	metadata, err := req.RequestWith(t.Context(), client)
	noError(t, err)
	for i, p := range metadata.Topics[0].Partitions {
		if p.Partition == 0 {
			metadata.Topics[0].Partitions[i].Leader, metadata.Topics[0].Partitions[i].ErrorCode = -1, kerr.LeaderNotAvailable.Code
		}
	}
	cluster.ControlKey(int16(kmsg.Metadata), func(kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		return metadata, nil, true
	})
	if got, want := readUntil(t, startingAt(t, cluster, "earliest"), "b2"), "b0 b1 b2 there is no leader for in/0"; got != want {
		t.Errorf("read %q, want %q", got, want)
	}
}

func TestReaderCheckNeedsPermissionToRead(t *testing.T) {
	t.Parallel()
	cluster := servers.Kafka(t, 1, "in")
	reader := startingAt(t, cluster, "earliest")
	noError(t, reader.Check(t.Context()))
	cluster.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
		res := req.ResponseKind().(*kmsg.FetchResponse)
		res.Topics = []kmsg.FetchResponseTopic{{Partitions: []kmsg.FetchResponseTopicPartition{{ErrorCode: kerr.TopicAuthorizationFailed.Code}}}}
		return res, nil, true
	})
	if err := reader.Check(t.Context()); !errors.Is(err, kerr.TopicAuthorizationFailed) {
		t.Errorf("a topic that may not be read: %v", err)
	}
}

// The reader catches up with an empty topic, and then meets more records than one fetch returns.
func TestReaderThatFallsBehindHasNotCaughtUp(t *testing.T) {
	t.Parallel()
	cluster := servers.Kafka(t, 1, "in")
	reader, err := kafka.OpenReader(fmt.Appendf(nil, `{"brokers": [%q], "topic": "in"}`, cluster.ListenAddrs()[0]), nil)
	noError(t, err)
	producer, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.DefaultProduceTopic("in"), kgo.ProducerBatchCompression(kgo.NoCompression()))
	noError(t, err)
	defer producer.Close()
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	const backlog = 6
	read, readWhenTold := 0, 0
	_ = reader.Read(connectors.WithCaughtUp(ctx, func() {
		if read > 0 {
			readWhenTold = read
			stop()
		}
	}), nil, func(records []connectors.Record) error {
		for _, r := range records {
			if r.Name != "" {
				read++
				continue
			}
			for range backlog { // the start is stored after the end was looked up, and before the first fetch
				if err := producer.ProduceSync(ctx, kgo.SliceRecord(make([]byte, 600<<10))).FirstErr(); err != nil {
					return err
				}
			}
		}
		return nil
	})
	if readWhenTold != backlog {
		t.Errorf("it has caught up after %d of %d records", readWhenTold, backlog)
	}
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
