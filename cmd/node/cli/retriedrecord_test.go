package cli

import (
	"encoding/base64"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"writ/actors/account"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
)

func TestRetriedWebhookIsShownAsExecuted(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	noError(t, os.WriteFile(filepath.Join(dir, "shop"), []byte(base64.StdEncoding.EncodeToString([]byte("0123456789abcdef"))), 0o600))
	c := nodetest.Start(t, 1, account.Kinds, func(cfg *node.Config) { cfg.Secrets, cfg.Window = dir, 24*time.Hour })
	c.DefineSources(`{"shop": {"webhook": {"secret": "secret:shop", "retry_horizon": "1h"},
		"routes": {"*": {"kind": "account", "command": "Withdraw", "id": "/customer", "idempotency_key": "/reference"}}}}`)
	writ := func(args ...string) result { return call(t, append(args, "--addr", c.Addresses("n1").GRPC)...) }
	withdraw := func() result {
		return writ("sources", "send", "shop", "--secrets", dir, "--http", c.Addresses("n1").HTTP,
			"--data", `{"customer": "ann", "amount_minor": 50, "currency": "EUR", "reference": "r7"}`)
	}
	explain := func() result { return writ("explain", "--entity", "account/ann", "--key", "shop/r7") }
	const retried = "writ.account.v1.Withdraw (retry 1)"

	withdraw().says(t, 0, "OVERDRAFT")
	writ("sources", "retry", "shop", "1").says(t, 1, "OVERDRAFT")
	explain().says(t, 0, "The state did not change")

	writ("submit", "--kind", "account", "--id", "ann", "--key", "d", "--command", "writ.account.v1.Deposit",
		"--data", `{"amount_minor": 200, "currency": "EUR"}`).says(t, 0)
	writ("sources", "retry", "shop", "1").says(t, 0, "executed")
	withdraw().says(t, 0, "OVERDRAFT") // the sender's duplicate gets the first answer, and has no effect

	writ("entities", "show", "--kind", "account", "--id", "ann").says(t, 0, retried, "150")
	writ("entities", "commands", "--kind", "account", "--key", "shop/r7", "--outcome", "executed").says(t, 0, retried)
	found := explain()
	found.says(t, 0, "OVERDRAFT", "An operator has retried its record", retried+" was executed once")
	if strings.Contains(found.out, "did not change") {
		t.Errorf("the explanation denies the withdrawal: %v", found)
	}
	writ("audit").says(t, 0)
}
