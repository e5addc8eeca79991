package chaos

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"writ/actors/client"
	"writ/base/format"
	accountv1 "writ/proto/writ/account/v1"
	"writ/test/releases"
)

// A cluster of the last release that listens beyond loopback is upgraded node by node, and no command fails. Each node
// first starts without the changelog's steps, one at a time.
func TestProcessUpgradeSteps(t *testing.T) {
	beside(t)
	old, err := releases.Last().Binary()
	must(t, err)
	config := ProcessConfig{Binary: old, Args: []string{"--shards", "3"}}
	file := func(content string) string {
		path := filepath.Join(t.TempDir(), "file.json")
		must(t, os.WriteFile(path, []byte(content), 0o600))
		return path
	}

	t.Run("open", func(t *testing.T) {
		t.Parallel()
		r, _ := prepareLAN(t, config)
		r.upgradeBySteps("WRIT_INSECURE=true", map[string]string{"WRIT_INSECURE=false": "--insecure"})
	})
	t.Run("secured", func(t *testing.T) {
		t.Parallel()
		const wideRule = `[{"name": "corp", "issuer": "https://127.0.0.1:1", "audience": "writ", "rules": [{"when": {"aud": "writ"}, "tenant": "acme"}]}]`
		prepareSecuredLAN(t, config).upgradeBySteps("WRIT_INSECURE=false", map[string]string{
			"WRIT_TLS_OPTIONAL=true":                   "--insecure",
			"WRIT_TOKENS=" + file(`{"admin": "acme"}`): "writ security token",
			"WRIT_ISSUERS=" + file(wideRule):           `add a group, a role or`,
		})
	})
}

// upgradeBySteps upgrades all nodes under load, with the given variable. The keys of lacking are variables that stand
// for a missing step, and its values are what the refusals must say.
func (r *rig) upgradeBySteps(variable string, lacking map[string]string) {
	t, nodes := r.t, r.cluster.Nodes()
	next, err := buildNode()
	must(t, err)
	r.up(nodes...)
	stop := r.depositWithoutFailure()
	defer stop()
	for _, node := range nodes {
		r.succeeds("cluster", "can-stop", node, "--wait", "1m", "--addr", r.addr())
		r.stop(node)
		r.process.SetBinary(node, next)
		before := r.listing(node)
		for fault, advice := range lacking {
			r.process.SetEnv(node, "WRIT_INIT=false", variable, fault)
			r.endsWith(node, advice)
			if diff := cmp.Diff(before, r.listing(node)); diff != "" {
				t.Fatalf("with %s, %s has changed its directory:\n%s", fault, node, diff)
			}
		}
		r.process.SetEnv(node, "WRIT_INIT=false", variable)
		r.up(node)
		r.awaitRegistered(t.Context(), node, format.Max)
	}
	r.succeeds("cluster", "upgrade", "--addr", r.addr())
	r.wantFormats(t.Context(), format.Max)
	stop()
	r.audit()
}

// depositWithoutFailure sends commands until the returned function is called, and fails the test if one of them fails.
func (r *rig) depositWithoutFailure() (stop func()) {
	ctx, cancel := context.WithCancel(r.t.Context())
	var wg sync.WaitGroup
	for first := range 4 {
		wg.Go(func() {
			for n := first; ctx.Err() == nil; n++ {
				deposit := &accountv1.Deposit{AmountMinor: 1, Currency: currency}
				if _, err := r.client.Submit(r.t.Context(), "account", fmt.Sprint(n%16), client.NewKey(), deposit, client.SubmitOptions{}); err != nil {
					r.t.Errorf("a command has failed: %v", err)
					return
				}
				pause(ctx, 30*time.Millisecond)
			}
		})
	}
	return func() {
		cancel()
		wg.Wait()
	}
}

// listing returns the size and the time of the last change of everything in a node's directory.
func (r *rig) listing(node string) map[string]string {
	all := map[string]string{}
	must(r.t, filepath.Walk(r.process.Dir(node), func(path string, info fs.FileInfo, err error) error {
		if err == nil {
			all[path] = fmt.Sprint(info.Size(), info.ModTime())
		}
		return err
	}))
	return all
}
