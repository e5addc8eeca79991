package cli

import (
	"crypto/rand"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"writ/actors/entity"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	sinkv1 "writ/proto/writ/sink/v1"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// At first, "bank" is a kind that stores a ledger as version 0.3.0 did. Then it becomes a sink.
func TestEraseReceiversErrorTexts(t *testing.T) {
	t.Parallel()
	stored, answered, earlier := rand.Text(), rand.Text(), true
	kinds := func() []entity.Definer {
		payer := entity.NewKind[*testingv1.Sum]("payer")
		entity.Handle(payer, func(c *entity.Context, s *testingv1.Sum, _ *testingv1.Touch) (*testingv1.Sum, error) {
			c.Emit(entity.To("bank", c.ID()), &testingv1.Touch{})
			return s, nil
		})
		entity.On(payer, func(*entity.Context, *testingv1.Sum, *sinkv1.Answer) error { return nil })
		if !earlier {
			return []entity.Definer{payer}
		}
		bank := entity.NewKind[*sinkv1.Ledger]("bank")
		entity.On(bank, func(_ *entity.Context, l *sinkv1.Ledger, _ *testingv1.Touch) error {
			l.Ended = []*sinkv1.Call{{State: sinkv1.Call_REFUSED, Status: http.StatusPaymentRequired, Reason: stored}}
			return nil
		})
		return []entity.Definer{payer, bank}
	}
	dir := t.TempDir()
	c := nodetest.Start(t, 1, kinds, func(cfg *node.Config) { cfg.Dir, cfg.Shards = filepath.Join(dir, cfg.ID), 1 })
	writ := func(args ...string) result { return call(t, append(args, "--addr", c.Addresses("n1").GRPC)...) }
	pay := func(id string) {
		writ("submit", "--kind", "payer", "--id", id, "--key", "k", "--command", "writ.testing.v1.Touch").says(t, 0)
		c.Quiesce()
	}
	pay("old")
	earlier = false
	c.Kill("n1")
	c.Restart("n1")
	c.Quiesce()
	writ("cluster", "compact", "--purge-log").says(t, 1, "error texts of the removed sink bank remain")
	if len(filesWith(t, dir, stored)) == 0 {
		t.Fatal("the search misses the stored text")
	}

	receiver := virtual.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, answered, http.StatusPaymentRequired)
	}))
	defer receiver.Close()
	c.DefineSinks(`{"bank": {"http": {"key_window": "1h", "url": "` + receiver.URL + `"}}}`)
	pay("new")
	if res := writ("explain", "--entity", "bank/new"); !strings.Contains(res.out, "402") || strings.Contains(res.out, answered) {
		t.Errorf("an ended call must keep its status, and nothing else: %v", res)
	}
	writ("cluster", "compact", "--purge-log").says(t, 0)
	if found := append(filesWith(t, dir, stored), filesWith(t, dir, answered)...); len(found) > 0 {
		t.Errorf("a receiver's text is still in %q", found)
	}
}
