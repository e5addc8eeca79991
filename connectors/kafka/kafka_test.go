package kafka_test

import (
	"fmt"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"writ/connectors"
	"writ/connectors/kafka"
)

func TestTheBrokersLimitAppliesToEachEvent(t *testing.T) {
	t.Parallel()
	for _, row := range []struct{ limit, size, events int }{{256 << 10, 20_000, 32}, {8 << 20, 1_100_000, 3}} {
		cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "out"),
			kfake.BrokerConfigs(map[string]string{"message.max.bytes": fmt.Sprint(row.limit)}))
		noError(t, err)
		defer cluster.Close()
		c, err := kafka.Open(fmt.Appendf(nil, `{"brokers": [%q], "topic": "out"}`, cluster.ListenAddrs()[0]), nil)
		noError(t, err)
		defer c.Close()
		var lanes sync.WaitGroup
		send := func(size int, want connectors.Outcome) {
			lanes.Go(func() {
				if got := c.Send(t.Context(), []connectors.Event{{Key: "k", Body: make([]byte, size)}})[0]; got.Outcome != want {
					t.Errorf("%d bytes under a limit of %d: %+v", size, row.limit, got)
				}
			})
		}
		send(row.limit+1, connectors.Refused)
		for range row.events {
			send(row.size, connectors.Taken)
		}
		lanes.Wait()
		if n := cluster.PartitionInfos("out")[0].HighWatermark; n != int64(row.events) {
			t.Errorf("the topic has %d records, want %d", n, row.events)
		}
	}
}
