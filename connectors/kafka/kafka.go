// Package kafka is the connector "kafka": it appends events to topics, with the key, the
// headers and the topic names that readers of Debezium's outbox router expect.
package kafka

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"writ/connectors"
)

type producer struct {
	Cluster
	Topic       connectors.Template `json:"topic"`
	Timeout     connectors.Duration `json:"timeout"`
	Compression string              `json:"compression"`

	// eventTimes gives a record the time of its event, instead of the time of sending.
	eventTimes bool
	secrets    connectors.Secrets
	codec      kgo.CompressionCodec
	client     func() (*kgo.Client, error) // created at first use, because a client starts goroutines
	// single sends one record at a time, while that record holds the slot in turn.
	single func() (*kgo.Client, error)
	turn   chan struct{}
}

// maxSingleBytes is above any event's size, so that the broker's limit decides.
const maxSingleBytes = 96 << 20

var topicForm = regexp.MustCompile(`^[A-Za-z0-9._-]{1,249}$`)

const topicRule = `the name of a topic has up to 249 letters, digits, ".", "_" and "-"`

// Open implements [connectors.Open].
func Open(settings []byte, secrets connectors.Secrets) (connectors.Connector, error) {
	p := &producer{Topic: "outbox.event.{source.kind}", secrets: secrets, turn: make(chan struct{}, 1)}
	if err := connectors.Decode(settings, p); err != nil {
		return nil, err
	}
	if err := p.Validate(); err != nil {
		return nil, err
	}
	if !topicForm.MatchString(p.Topic.Fill("x")) {
		return nil, errors.New(`"topic": ` + topicRule)
	}
	var known bool
	p.codec, known = map[string]kgo.CompressionCodec{
		"": kgo.NoCompression(), "none": kgo.NoCompression(), "gzip": kgo.GzipCompression(),
		"snappy": kgo.SnappyCompression(), "lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
	}[p.Compression]
	if !known {
		return nil, errors.New(`"compression": write "none", "gzip", "snappy", "lz4" or "zstd"`)
	}
	open := func(more ...kgo.Opt) (*kgo.Client, error) {
		// The client's defaults are acks=all and the same key partitioner as in Java.
		return kgo.NewClient(append(append(p.Options(secrets), more...),
			kgo.AllowAutoTopicCreation(), // as in Java's producer; the brokers must allow it too
			kgo.ProducerLinger(0),
			kgo.ProducerBatchCompression(p.codec),
			// Allow only a few retries, so that Produce fails with the real cause before the timeout. The
			// sink does its own retries, and shows the cause to the operator.
			kgo.RecordRetries(3),
			// Turn off Kafka's idempotent producer, which can lose a record. After it gives up on one record,
			// it may reuse that sequence number, and the broker then acknowledges the next record without
			// appending it.
			kgo.DisableIdempotentWrite(),
		)...)
	}
	p.client = sync.OnceValues(func() (*kgo.Client, error) { return open() })
	p.single = sync.OnceValues(func() (*kgo.Client, error) { return open(kgo.ProducerBatchMaxBytes(maxSingleBytes)) })
	return p, nil
}

// UseLegacyDefaults implements [connectors.Legacy].
func (p *producer) UseLegacyDefaults() []string {
	if p.Compression != "" {
		return nil
	}
	p.codec = kgo.SnappyCompression()
	return []string{`batches are compressed with snappy, which Azure Event Hubs refuses: set "compression" to "none" or "snappy"`}
}

// UseEventTimes is called for a sink that was created before format 12, whose consumers may rely on those timestamps.
func (p *producer) UseEventTimes() { p.eventTimes = true }

func (p *producer) Promise() connectors.Promise {
	return connectors.Promise{
		Timeout:    p.Timeout.Or(connectors.DefaultTimeout),
		Target:     fmt.Sprintf("topic %s at %s", p.Topic, p.Brokers[0]),
		Duplicates: "at least once: readers must drop duplicates by the header id",
		Secrets:    p.Secrets(),
	}
}

// Send appends a lane's events to Kafka, one record at a time. If several were in flight, a later record
// could overtake one that has failed. Records of different lanes can still share a Kafka batch.
func (p *producer) Send(ctx context.Context, events []connectors.Event) []connectors.Result {
	client, err := p.ready()
	if err != nil {
		return []connectors.Result{connectors.Trouble.Because("%v", err)}
	}
	return connectors.OneByOne(ctx, events, func(e *connectors.Event) connectors.Result {
		topic := p.Topic.Expand(e, func(value string) string { return value })
		if !topicForm.MatchString(topic) {
			return connectors.Unfit(fmt.Errorf("topic %q: %s", topic, topicRule))
		}
		result := p.produce(ctx, client, topic, e, func() {})
		if result.Outcome == connectors.Refused {
			// A broker refuses a whole batch, and the client then fails all that waits for the partition.
			return p.produceAlone(ctx, topic, e)
		}
		return result
	})
}

// produceAlone sends an event in a batch of its own, so that a refusal concerns only this event.
func (p *producer) produceAlone(ctx context.Context, topic string, e *connectors.Event) connectors.Result {
	client, err := p.single()
	if err != nil {
		return connectors.Trouble.Because("%v", err)
	}
	select {
	case p.turn <- struct{}{}:
		return p.produce(ctx, client, topic, e, func() { <-p.turn })
	case <-ctx.Done():
		return connectors.Trouble.Because("topic %s: too many events must be sent one by one: check the topic's max.message.bytes", topic)
	}
}

// produce sends an event. It calls finished when the client has let go of it, which can be after produce returns.
func (p *producer) produce(ctx context.Context, client *kgo.Client, topic string, e *connectors.Event, finished func()) connectors.Result {
	// Make sure that the value is not nil, because a nil value would delete the key from a compacted
	// topic.
	record := &kgo.Record{Topic: topic, Key: []byte(e.Key), Value: append([]byte{}, e.Body...)}
	// The client stamps the time of sending. With the event's time, the broker could delete a delayed record on arrival.
	if p.eventTimes {
		record.Timestamp = e.Time
	} else {
		record.Headers = append(record.Headers, kgo.RecordHeader{Key: "writ-time", Value: e.Time.UTC().AppendFormat(nil, time.RFC3339Nano)})
	}
	for name, value := range e.Metadata {
		record.Headers = append(record.Headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
	}
	done := make(chan error, 1)
	client.Produce(ctx, record, func(_ *kgo.Record, err error) {
		finished()
		if !errors.Is(err, kerr.UnknownTopicID) && !errors.Is(err, kerr.UnknownTopicOrPartition) {
			done <- err
			return
		}
		// Forget the topic, because the client never adopts the id and the partitions of a recreated one.
		go func() { // this callback must not block
			client.PurgeTopicsFromClient(topic)
			done <- err
		}()
	})
	select {
	case err := <-done:
		return produced(topic, err)
	case <-ctx.Done():
		return connectors.Unknown.Because("topic %s: no broker answered in time", topic)
	}
}

func produced(topic string, err error) connectors.Result {
	if err == nil {
		return connectors.Result{Outcome: connectors.Taken}
	}
	outcome := connectors.Unknown
	switch code, _ := errors.AsType[*kerr.Error](err); code {
	case kerr.MessageTooLarge, kerr.RecordListTooLarge, kerr.InvalidRecord, kerr.InvalidTimestamp, kerr.InvalidTopicException:
		outcome = connectors.Refused
	case kerr.UnknownTopicOrPartition, kerr.TopicAuthorizationFailed, kerr.ClusterAuthorizationFailed, kerr.SaslAuthenticationFailed:
		outcome = connectors.Trouble
	}
	if errors.Is(err, kerr.InvalidTimestamp) {
		return outcome.Because("topic %s: %v A record has its event's time: %s", topic, err, useAppendTime)
	}
	return outcome.Because("topic %s: %v", topic, err)
}

func (p *producer) ready() (*kgo.Client, error) {
	if _, err := p.login(p.secrets); err != nil {
		return nil, err
	}
	return p.client()
}

func (p *producer) Close() {
	for _, open := range []func() (*kgo.Client, error){p.client, p.single} {
		if client, err := open(); err == nil {
			client.Close()
		}
	}
}
