package kafka_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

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
		if err != nil {
			t.Fatal(err)
		}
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
				if got += string(r.Body); r.Err != nil {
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
	if err := reader.Read(ctx, positions, none); !strings.Contains(fmt.Sprint(err), "read in/0") {
		t.Errorf("a log that has lost its end: %v", err)
	}
	ok(cluster.DeleteTopic("in"))
	if err := reader.Check(ctx); !strings.Contains(fmt.Sprint(err), "UNKNOWN_TOPIC") {
		t.Errorf("a topic that is missing: %v", err)
	}
	ok(cluster.CreateTopic("in", 1, nil))
	if err := reader.Read(ctx, positions, none); !strings.Contains(fmt.Sprint(err), "not the one") {
		t.Errorf("a topic that was made again: %v", err)
	}
}
