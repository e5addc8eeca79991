package node_test

import (
	"context"
	"net/http"

	"writ/actors/client"
	"writ/internal/tools/process"
)

func clientOptions() client.SubmitOptions { return client.SubmitOptions{} }

func (c *testCluster) url(name, path string) string {
	return c.credentials.URL(c.nodes[name].Addresses().HTTP + path)
}

// metrics is what a node's /metrics says, "" if it does not answer.
func (c *testCluster) metrics(ctx context.Context, name string) string {
	text, _ := process.Get(ctx, &http.Client{Transport: c.credentials.Transport()}, c.url(name, "/metrics"))
	return text
}
