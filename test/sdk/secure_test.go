package sdk

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/test/conformance"
)

// secureWorker runs the meter on a node with tokens and TLS. The meter's own client checks the typed methods and
// the schedule, and then sends two commands whose handler never returns. The first is refused in the end, and may
// cost a worker only in TypeScript. The second ends the last worker.
func secureWorker(t *testing.T, program, script string) {
	t.Helper()
	node := startSecureNode(t)
	deploy(t, node.admin, conformance.Command(program, script).Manifest(t))
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	command := func(token string, args ...string) *exec.Cmd {
		cmd := exec.CommandContext(ctx, program, append([]string{script}, args...)...)
		cmd.Env = append(os.Environ(), "WRIT_URL="+node.url, "WRIT_TOKEN="+token, "WRIT_CA="+node.ca, "NODE_EXTRA_CA_CERTS=")
		return cmd
	}

	refused := command("token-of-the-shop")
	complaints, err := refused.StderrPipe()
	if err == nil {
		err = refused.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(complaints)
	for lines.Scan() && !strings.HasPrefix(lines.Text(), "writ:") {
		t.Log(lines.Text())
	}
	if !strings.Contains(lines.Text(), "403") {
		t.Errorf("a worker without the permission wrote %q", lines.Text())
	}
	_, _ = refused.Process.Kill(), refused.Wait()

	var workers sync.WaitGroup
	defer workers.Wait()
	workers.Go(func() {
		for range map[string]int{".py": 1, ".mjs": 2}[filepath.Ext(script)] {
			if log, err := command("token-of-a-worker").CombinedOutput(); err == nil || ctx.Err() != nil || !strings.Contains(string(log), "so the worker exits") {
				t.Errorf("the watchdog did not end the worker: %v\n%s", err, log)
			}
		}
	})
	client := command("token-of-the-shop", "client")
	client.Env = append(client.Env, "NODE_EXTRA_CA_CERTS="+node.ca)
	if out, err := client.CombinedOutput(); err != nil {
		t.Errorf("the client: %v\n%s", err, out)
		cancel()
	}
}
