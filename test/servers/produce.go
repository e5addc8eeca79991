package servers

import (
	"context"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"writ/connectors"
)

// Produce appends records to a topic, each to the partition of its key.
func Produce(t T, cluster *kfake.Cluster, topic string, records ...connectors.Record) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.DefaultProduceTopic(topic))
	must(t, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), startMax)
	defer cancel()
	var all []*kgo.Record
	for _, r := range records {
		all = append(all, &kgo.Record{Key: []byte(r.Key), Value: r.Body, Headers: []kgo.RecordHeader{{Key: "type", Value: []byte(r.Type)}}})
	}
	must(t, client.ProduceSync(ctx, all...).FirstErr())
}
