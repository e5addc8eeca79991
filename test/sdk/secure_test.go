package sdk

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"writ/test/conformance"
)

// secureWorker runs the meter on a node with tokens and TLS. The meter's own client checks the typed methods and
// the schedule, and then sends a command whose handler never returns.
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

	var log strings.Builder
	worker := command("token-of-a-worker")
	worker.Stderr = &log
	if err := worker.Start(); err != nil {
		t.Fatal(err)
	}
	client := command("token-of-the-shop", "client")
	client.Env = append(client.Env, "NODE_EXTRA_CA_CERTS="+node.ca)
	if out, err := client.CombinedOutput(); err != nil {
		t.Errorf("the client: %v\n%s", err, out)
		cancel()
	}
	// Python prints the stack of the handler.
	if err := worker.Wait(); err == nil || ctx.Err() != nil || !strings.Contains(log.String(), "five seconds") && !strings.Contains(log.String(), "in spin") {
		t.Errorf("the watchdog did not end the worker: %v\n%s", err, &log)
	}
}
