package main

import (
	"context"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
)

const topic = "orders"

// startKafka starts franz-go's broker, which speaks Kafka's protocol inside this process.
func (s *stage) startKafka() *kfake.Cluster {
	broker, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(3, topic))
	s.must(err)
	s.Cleanup(broker.Close)
	return broker
}

// publishedIDs returns the event ID of every record in the topic.
func (s *stage) publishedIDs(ctx context.Context, broker *kfake.Cluster) (ids []string) {
	var total int64
	for _, partition := range broker.PartitionInfos(topic) {
		total += partition.HighWatermark
	}
	consumer, err := kgo.NewClient(kgo.SeedBrokers(broker.ListenAddrs()...), kgo.ConsumeTopics(topic))
	s.must(err)
	defer consumer.Close()
	for int64(len(ids)) < total {
		fetches := consumer.PollFetches(ctx)
		s.must(fetches.Err())
		for _, record := range fetches.Records() {
			ids = append(ids, string(record.Headers[0].Value))
		}
	}
	return ids
}
