package node_test

import (
	"context"
	"os"
	"regexp"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/cmd/node/node"
	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/virtual"
)

// submitPlainly sends a deposit to n1 once, as a client without a library of Writ does.
func (c *testCluster) submitPlainly(key string, options ...grpc.CallOption) (*writv1.SubmitResponse, error) {
	conn, err := c.credentials.Dial(c.nodes["n1"].Addresses().GRPC)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	command, _ := anypb.New(eur(1))
	return writv1.NewEntityServiceClient(conn).Submit(metadata.AppendToOutgoingContext(c.t.Context(), "idempotency-key", key),
		&writv1.SubmitRequest{Entity: &writv1.EntityRef{Kind: "account", Id: "a"}, Command: command}, options...)
}

func TestAnswersDoNotMislead(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, func(cfg *node.Config) { cfg.Shards = 1 })
	eventually(t, func(context.Context) (any, error) { return c.submitPlainly("first") })
	t.Run("a key whose letters Java has replaced", func(t *testing.T) {
		if _, err := c.submitPlainly("??-1"); status.Code(err) != codes.InvalidArgument {
			t.Errorf("got %v, want a refusal", err)
		}
	})
	t.Run("an answer that is too large for its client", func(t *testing.T) {
		_, first := c.submitPlainly("large", grpc.MaxCallRecvMsgSize(1))
		if again, err := c.submitPlainly("large"); status.Code(first) != codes.ResourceExhausted || !again.GetReplayed() {
			t.Errorf("%v; then %v, %v", first, again, err)
		}
		if page, err := os.ReadFile("../../../docs/reference/errors.md"); !strings.Contains(string(page), "| `RESOURCE_EXHAUSTED` | yes |") {
			t.Errorf("the table of outcomes does not say that it was executed: %v", err)
		}
	})
	t.Run("each leadership counts in a series of its own", func(t *testing.T) {
		if series := regexp.MustCompile(`(?m)^writ_effects_total.*`).FindString(c.metrics(t.Context(), "n1")); !strings.Contains(series, "term=") {
			t.Errorf("got %q", series)
		}
	})
}

func TestRestartedNodeDoesNotCallItsClusterUnformed(t *testing.T) {
	virtual.Test(t, testRestartedNodeDoesNotCallItsClusterUnformed)
}

func testRestartedNodeDoesNotCallItsClusterUnformed(t *testing.T) {
	c := newSecuredCluster(t, 2, func(cfg *node.Config) { cfg.Shards = 1 })
	c.stop()
	c.join = nil
	n, err := node.Start(t.Context(), c.config("n1")) // alone, it never learns of its shards
	noError(t, err)
	c.nodes["n1"] = n
	if _, err := c.submitPlainly("k"); status.Code(err) != codes.Unavailable || strings.Contains(err.Error(), "not formed") {
		t.Errorf("got %v", err)
	}
}
