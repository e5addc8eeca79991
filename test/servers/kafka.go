package servers

import (
	"context"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Kafka starts franz-go's broker, which speaks Kafka's protocol inside this process.
func Kafka(t T, partitions int32, topics ...string) *kfake.Cluster {
	t.Helper()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(partitions, topics...))
	must(t, err)
	t.Cleanup(cluster.Close)
	return cluster
}

// Records reads all that a topic holds, each partition in its order.
func Records(t T, cluster *kfake.Cluster, topic string) (records []*kgo.Record) {
	t.Helper()
	var total int64
	for _, partition := range cluster.PartitionInfos(topic) {
		total += partition.HighWatermark
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.ConsumeTopics(topic))
	must(t, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), startMax)
	defer cancel()
	for int64(len(records)) < total {
		fetches := client.PollFetches(ctx)
		must(t, fetches.Err())
		records = append(records, fetches.Records()...)
	}
	return records
}
