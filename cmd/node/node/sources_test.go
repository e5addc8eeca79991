package node_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"writ/connectors"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/virtual"
	"writ/test/servers"
)

func (c *testCluster) setDefinition(class nodev1.Definition_Class, text string) {
	c.t.Helper()
	text = c.credentials.Definition(c.t, class, text)
	_, err := c.admin().ChangeDefinitions(c.t.Context(), &nodev1.ChangeDefinitionsRequest{Class: class, Set: map[string]string{"edge": text}})
	noError(c.t, err)
}

// A sink that subscribes to all of a kind gets what a source's command emits, but not the
// report of a rejection.
func TestSourceToSink(t *testing.T) {
	t.Parallel()
	bodies := make(chan string, 100)
	receiver := virtual.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		bodies <- string(body)
	}))
	defer receiver.Close()
	broker := servers.Kafka(t, 1, "in")
	servers.Produce(t, broker, "in", connectors.Record{Key: "a", Body: []byte("{}")}, connectors.Record{Key: "a", Body: []byte(fiveEuros)})
	c := newCluster(t, 1, nil)
	c.setDefinition(nodev1.Definition_SINK, fmt.Sprintf(`{"webhook": {"url": %q}, "tenants": ["shop"], "subscribe": {"account": ["*"]}}`, receiver.URL))
	c.setDefinition(nodev1.Definition_SOURCE, fmt.Sprintf(`{"kafka": {"brokers": [%q], "topic": "in"}, "tenant": "shop",
		"routes": {"*": {"kind": "account", "command": "Deposit"}}}`, broker.ListenAddrs()[0]))
	first := eventually(t, func(ctx context.Context) (string, error) {
		select {
		case body := <-bodies:
			return body, nil
		case <-ctx.Done():
			return "", errors.New("the receiver got nothing")
		}
	})
	if !strings.Contains(first, "v1.Posted") {
		t.Errorf("the first event is %s", first)
	}
}
