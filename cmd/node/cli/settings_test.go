package cli

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"writ/actors/account"
	"writ/internal/tools/exitcode"
)

// TestSettingsAsWritten starts a node from variables as people leave them in files, and
// sends it SIGHUP: it ends nothing, and brings the new tokens.
func TestSettingsAsWritten(t *testing.T) {
	dir := t.TempDir()
	path := func(name, text string) string {
		file := filepath.Join(dir, name)
		noError(t, os.WriteFile(file, []byte(text), 0o600))
		return file
	}
	port, err := strconv.Atoi(freePorts(t))
	noError(t, err)
	grpc, http := fmt.Sprint("127.0.0.1:", port), fmt.Sprint("127.0.0.1:", port+1)
	for name, value := range map[string]string{
		"WRIT_INIT": "true", "WRIT_ID": " n1", "WRIT_CLUSTER": "shop ", "WRIT_DIR": filepath.Join(dir, "n1"), "WRIT_INITIAL_NODES": "n1 , ", "WRIT_JOIN": " 127.0.0.1:1,\n 127.0.0.1:2 ",
		"WRIT_GRPC": grpc + " ", "WRIT_HTTP": http, "WRIT_GOSSIP": "127.0.0.1:0", "WRIT_RAFT": "127.0.0.1:0",
		"WRIT_WINDOW": "", "WRIT_RETRY_HORIZON": "", "WRIT_SHARDS": "", "WRIT_TRACE_RATIO": "", "WRIT_FREE_MIN_MB": "", "WRIT_DEAD_GRACE": "", "WRIT_LIMITS": "",
		"WRIT_ZONE": "", "WRIT_ADVERTISE": "", "WRIT_TRACE_ENDPOINT": "", "WRIT_VERBOSE": "", "OTEL_EXPORTER_OTLP_ENDPOINT": "", "WRIT_GOSSIP_KEY": "",
		"WRIT_GOSSIP_KEY_FILE": path("gossip.key", "\ufeff"+base64.StdEncoding.EncodeToString(make([]byte, 32))+"\r\n"),
		"WRIT_TOKENS":          path("tokens.json", `{"the-old-token-of-the-shop": "shop"}`), "WRIT_LOG_FORMAT": "JSON",
	} {
		t.Setenv(name, value)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var logs locked
	ended := make(chan error, 1)
	go func() { ended <- run(ctx, []string{"serve"}, account.Kinds(), streams{out: &logs, err: &logs}) }()
	call(t, "health", "--http", http, "--wait", "40s").says(t, 0)
	read := func(token string) result {
		return call(t, "read", "--addr", grpc, "--token", token, "--kind", "account", "--id", "a")
	}
	read("the-old-token-of-the-shop").says(t, 0)
	read("the-new-token-of-the-shop").says(t, exitcode.Refused, "not recognized")

	path("tokens.json", `{"the-new-token-of-the-shop": "shop"}`)
	self, err := os.FindProcess(os.Getpid())
	noError(t, err)
	noError(t, self.Signal(syscall.SIGHUP))
	for read("the-new-token-of-the-shop").status != 0 {
		if ctx.Err() != nil {
			t.Fatalf("the new token is not known:\n%v", &logs)
		}
	}
	read("the-old-token-of-the-shop").says(t, exitcode.Refused, "not recognized")
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	for line := range strings.Lines(logs.String()) {
		if !json.Valid([]byte(line)) {
			t.Errorf("no JSON in the log: %s", line)
		}
	}
}

func TestMalformedTokenFileFailsOnlyItsUse(t *testing.T) {
	read := "read --kind account --id a --addr " + startNode(t, nil).Addresses().GRPC
	for _, content := range []string{"paßwort\n", "one\ntwo\n"} {
		file := filepath.Join(t.TempDir(), "token")
		noError(t, os.WriteFile(file, []byte(content), 0o600))
		with := func(line string) result {
			t.Setenv("WRIT_TOKEN", "") // the previous run has set it
			t.Setenv("WRIT_TOKEN_FILE", file)
			return call(t, strings.Fields(line)...)
		}
		with("version").says(t, 0)
		with(read+" --token another").says(t, 0)
		with(read).says(t, 1, "WRIT_TOKEN_FILE", "one line of printable ASCII")
	}
}

func TestTokensAreCreatedBeforeTheirFileExists(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "credentials")
	t.Setenv("WRIT_TOKEN_FILE", filepath.Join(dir, "tokens", "admin"))
	call(t, "security", "token").says(t, 0)
	call(t, "security", "init", "--dir", dir, "n1").says(t, 0)
}

// TestSettingsRefused covers what cannot be meant.
func TestSettingsRefused(t *testing.T) {
	empty := filepath.Join(t.TempDir(), "empty")
	noError(t, os.WriteFile(empty, []byte("\n"), 0o600))
	const serve = "serve --id n1 --dir %s/n1 --cluster c --initial-nodes n1 --insecure"
	for name, test := range map[string]struct {
		args, variable, value, says string
	}{
		"twice":          {serve + " --id n2", "", "", "--id is given twice"},
		"log format":     {serve + " --log-format xml", "", "", "give text or json"},
		"days":           {serve + " --window 2d", "", "", `--window: "2d" is not a duration`},
		"no unit":        {serve, "WRIT_WINDOW", "86400", `"86400" is not a duration`},
		"both":           {serve, "WRIT_GOSSIP_KEY", "a2V5", "both set"},
		"empty file":     {serve, "", "", "is empty"},
		"file not there": {serve, "", "", "no such file"},
	} {
		t.Run(name, func(t *testing.T) {
			switch name {
			case "both", "empty file":
				t.Setenv("WRIT_GOSSIP_KEY_FILE", empty)
			case "file not there":
				t.Setenv("WRIT_TOKEN_FILE", empty+"r")
			}
			if test.variable != "" {
				t.Setenv(test.variable, test.value)
			}
			call(t, strings.Fields(fmt.Sprintf(test.args, t.TempDir()))...).says(t, 2, test.says)
		})
	}
	// A list takes both.
	call(t, "read", "--addr", "127.0.0.1:"+freePorts(t), "--addr", startNode(t, nil).Addresses().GRPC, "--kind", "account", "--id", "a").says(t, 0)
}
