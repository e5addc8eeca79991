package releases

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"os"
	"strings"
	"sync"
	"testing"

	"writ/cmd/node/cli"
	"writ/test/releases/sample"
)

func TestDevRaisesTheFormatOfARelease(t *testing.T) {
	t.Parallel()
	n := unpack(t, Release{Version: "0.13.0"})
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() {
		var log bytes.Buffer
		args := []string{"dev", "--nodes", "1", "--cluster", "sample", "--window", "87600h", "--dir", n.dir, "--base-port", "0", "--ready-file", n.path("ready.json")}
		if code := cli.Run(ctx, args, io.Discard, &log, sample.Kinds()...); code != 0 {
			t.Errorf("exit status %d: %s", code, &log)
		}
	})
	var ready struct{ Nodes []struct{ GRPC string } }
	n.await(func() error {
		text, err := os.ReadFile(n.path("ready.json"))
		if err != nil {
			return err
		}
		return json.Unmarshal(text, &ready)
	})
	out, err := n.run("cluster", "upgrade", "--dry-run", "--addr", ready.Nodes[0].GRPC)
	must(t, err)
	if !strings.Contains(string(out), "nothing to do") {
		t.Errorf("%s", out)
	}
}
