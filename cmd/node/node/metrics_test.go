package node_test

import (
	"context"

	"writ/actors/client"
)

func clientOptions() client.SubmitOptions { return client.SubmitOptions{} }

// metrics is what a node's /metrics says, "" if it does not answer.
func (c *testCluster) metrics(ctx context.Context, name string) string {
	text, _ := get(ctx, "http://"+c.nodes[name].Addresses().HTTP+"/metrics")
	return text
}
