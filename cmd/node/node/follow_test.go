package node_test

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"writ/cmd/node/node"
	"writ/test/helpers/hashed"
)

// The manual's recipe for a change stream with a token misses nothing across a restart.
func TestFollowRecipe(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("node"); err != nil {
		t.Skip("SKIP node: it is not installed (Debian: nodejs)")
	}
	recipe, err := os.ReadFile("../../../examples/javascript/follow.mjs")
	tokens, addr := filepath.Join(t.TempDir(), "tokens.json"), ports(t, 1)[0]
	if err != nil || os.WriteFile(tokens, hashed.Tokens(`{"t": "shop"}`), 0o600) != nil {
		t.Fatal(err)
	}
	c := newCluster(t, 1, func(cfg *node.Config) {
		cfg.Tokens, cfg.GossipKey, cfg.HTTP, cfg.Shards = tokens, strings.Repeat("A", 32), addr, 1
	})
	script := exec.CommandContext(t.Context(), "node", "--input-type=module", "-e",
		fmt.Sprintf(`%s follow("http://%s/v1/account:watch", "t", (list) => console.log("ids", list.map((e) => e.id).join()))`, recipe, addr))
	script.Stderr = t.Output()
	out, err := script.StdoutPipe()
	if err != nil || script.Start() != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = script.Process.Kill(), script.Wait() }()
	lines := bufio.NewScanner(out)
	lines.Scan() // the stream has begun
	for _, id := range []string{"before", "after"} {
		expectWeb(t, addr, []webCall{{"POST /v1/account/" + id + "/Deposit", "Authorization: Bearer t\nConnection: close\n" + webKey + "1", fiveEuros, 200, ""}})
		for lines.Scan() && lines.Text() == "ids " {
		}
		if lines.Text() != "ids "+id {
			t.Fatalf("the recipe says %q after a deposit to %s", lines.Text(), id)
		}
		if id == "before" {
			c.stop()
			c.start()
		}
	}
}
