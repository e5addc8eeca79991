package cli

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"writ/actors/account"
	"writ/test/conformance"
)

func TestDevDefinesTheSinksOfFunctions(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	var out, errs locked
	var dev sync.WaitGroup
	defer dev.Wait()
	defer stop()
	args := []string{"dev", "--nodes", "1", "--dir", t.TempDir(), "--base-port", freePorts(t)}
	dev.Go(func() {
		if err := run(ctx, args, account.Kinds(), streams{out: &out, err: &errs}); err != nil {
			t.Error(err)
		}
	})
	awaitText(t, out.String, "Ctrl-C")
	_, example, _ := strings.Cut(out.String(), " submit --addr ")
	writ := towards("--addr", strings.Fields(example)[0])
	expectOutput(t, writ(t, "deploy", "--min-workers", "0", "--file", manifestFileOf(t, conformance.App())), 0, "version")
	awaitText(t, func() string { return writ(t, "sinks", "show", "vendor").out }, `"provisional": true`)
	own := filepath.Join(t.TempDir(), "sinks.json")
	noError(t, os.WriteFile(own, []byte(`{"vendor": {"worker": {"timeout": "9s"}}}`), 0o600))
	expectOutput(t, writ(t, "sinks", "set", "-f", own), 0, "is changed")
	expectOutput(t, writ(t, "sinks", "list"), 0, "missing") // the HTTP sink still needs its address
}
