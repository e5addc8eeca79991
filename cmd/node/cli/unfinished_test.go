package cli

import (
	"encoding/base64"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/internal/tools/exitcode"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// TestUnfinishedReply checks that no subcommand takes a reply that timed out for a rejection.
func TestUnfinishedReply(t *testing.T) {
	t.Parallel()
	var begun atomic.Int32
	kinds := func() []entity.Definer {
		k := entity.NewKind[*testingv1.Sum]("stubborn")
		entity.Handle(k, func(c *entity.Context, s *testingv1.Sum, a *testingv1.Act) (*testingv1.Sum, error) {
			if a.GetWhat() != "pay" {
				return s, nil
			}
			begun.Add(1)
			return nil, c.ReplyLater(10 * time.Millisecond)
		})
		return []entity.Definer{k}
	}
	dir := t.TempDir()
	write := func(name, text string) string {
		noError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		return filepath.Join(dir, name)
	}
	write("shop", base64.StdEncoding.EncodeToString([]byte("0123456789abcdef")))
	c := nodetest.Start(t, 1, kinds, func(cfg *node.Config) { cfg.Secrets, cfg.Window = dir, 24*time.Hour })
	writ := func(args ...string) result { return call(t, append(args, "--addr", c.Addresses("n1").GRPC)...) }
	expectBegun := func(want int32) {
		t.Helper()
		if got := begun.Swap(0); got != want {
			t.Errorf("%d payments have begun, want %d", got, want)
		}
	}

	_, err := c.Client().Submit(t.Context(), "stubborn", "a", "k", &testingv1.Act{What: "pay"}, client.SubmitOptions{})
	if !client.IsUnknown(err) {
		t.Errorf("the Go client takes %v for a known outcome", err)
	}
	key := []string{"--kind", "stubborn", "--id", "a", "--key", "k", "--command", "writ.testing.v1.Act"}
	one := writ(append([]string{"submit", "--data", `{"what": "pay"}`}, key...)...)
	one.says(t, exitcode.Unknown, "may have taken effect", "do not send it with a new key")
	writ(append([]string{"outcome"}, key...)...).says(t, 0, "may have taken effect")
	writ("entities", "show", "--kind", "stubborn", "--id", "a").says(t, 0, "unknown REPLY_TIMEOUT")
	expectBegun(1)

	file, results := write("commands", actLine("b", "1", "pay")+"\n"+actLine("b", "2", "")), filepath.Join(dir, "results")
	many := writ("submit", issuedNow(), "--file", file, "--results", results)
	many.says(t, exitcode.Unknown, "rejected 0", "may have taken effect", "the outcome of line 1 of the same entity is unknown")
	if first := resultsIn(t, results)[0]; first.Executed != "unknown" || first.NeedsNewKey || strings.Contains(many.err, "needs a new key") {
		t.Errorf("line 1 is %+v: %v", first, many)
	}
	writ("submit", issuedNow(), "--file", file, "--keep-going").says(t, exitcode.Unknown, "executed 1")
	expectBegun(1)

	c.DefineSources(`{"shop": {"webhook": {"secret": "secret:shop", "retry_horizon": "1h"},
		"routes": {"*": {"kind": "stubborn", "command": "Act", "id": "/customer"}}}}`)
	send := []string{"sources", "send", "shop", "--secrets", dir, "--data", `{"customer": "c", "what": "pay"}`, "--http"}
	writ(append(send, c.Addresses("n1").HTTP, "--dry-run")...).says(t, 0, "would post")
	writ(append(send, c.Addresses("n1").HTTP)...).says(t, 0, `"executed":"unknown"`)
	writ("sources", "status", "shop").says(t, 0, "unknown", "open, may have taken effect")
	writ("sources", "retry", "shop", "--all", "--rejected").says(t, 0, "1 record may have taken effect")
	writ("sources", "retry", "shop", "1").says(t, 1, "--repeat-unknown")
	writ("sources", "retry", "shop", "--all", "--repeat-unknown").says(t, exitcode.Usage)
	writ("sources", "retry", "shop", "1", "--repeat-unknown", "--dry-run").says(t, 0, "would retry 1 problem")
	writ("sources", "retry", "shop", "2", "--dry-run").says(t, 1, "has no problem 2")
	expectBegun(1)
	for range 2 {
		writ("sources", "retry", "shop", "1", "--repeat-unknown").says(t, 1, "may have taken effect")
		expectBegun(1)
	}
	writ("entities", "show", "--kind", "stubborn", "--id", "c").says(t, 0, "Act (retry 1)", "Act (retry 2)")

	writ(append(send, nobody(t))...).says(t, 1, "the webhook was not sent")
}
