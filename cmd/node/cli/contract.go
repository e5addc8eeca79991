package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// contractCommand groups the subcommands that show whether the cluster's guarantee holds, and that change the
// deduplication settings (the contract).
type contractCommand struct {
	Show contractShowCommand `cmd:"" default:"withargs" help:"Show the five clauses of the guarantee and whether each holds. Exits with 1 unless all do."`
	Set  contractSetCommand  `cmd:"" calls:"node.v1.AdminService/SetContract" help:"Change the key retention window or the retry horizon."`
}

// contractShowCommand prints the guarantee.
type contractShowCommand struct {
	target      `embed:""`
	Local       bool `help:"Show only the view of the node that answers."`
	reportFlags `embed:""`
}

func (c *contractShowCommand) report(ctx context.Context, std streams) (any, error) {
	g, err := c.cluster.Guarantee(ctx, c.Local)
	if err != nil {
		return nil, err
	}
	printGuarantee(std.out, g)
	return g, failUnless(g.GetHeld())
}

func printGuarantee(w io.Writer, g *writv1.Guarantee) {
	fmt.Fprintf(w, "as seen by %s", cmp.Or(strings.Join(g.GetNodes(), ", "), "the cluster (nodes and evidence need a token with the permission view)"))
	if len(g.GetSilent()) > 0 {
		fmt.Fprintf(w, "; no answer from %s", strings.Join(g.GetSilent(), ", "))
	}
	fmt.Fprintln(w)
	if c := g.GetContract(); c != nil {
		fmt.Fprintf(w, "window %v, retry horizon %v, replicas %d\n", c.GetWindow().AsDuration(), c.GetRetryHorizon().AsDuration(), c.GetReplication())
		for _, kind := range slices.Sorted(maps.Keys(c.GetWindowByKind())) {
			fmt.Fprintf(w, "  kind %s: %v\n", kind, c.GetWindowByKind()[kind].AsDuration())
		}
	}
	for _, c := range g.GetClauses() {
		state := "HELD"
		switch {
		case len(c.GetViolated()) > 0:
			state = "NOT HELD"
		case !c.GetHeld():
			state = "UNKNOWN"
		}
		fmt.Fprintf(w, "\n%s: %s since %s\n  %s\n", c.GetName(), state, c.GetSince().AsTime().UTC().Format(time.RFC3339), c.GetPromise())
		if v := c.GetViolated(); len(v) > 0 {
			fmt.Fprintf(w, "  not met: %s\n", strings.Join(v, ", "))
		}
		if u := c.GetUnknown(); len(u) > 0 {
			fmt.Fprintf(w, "  unknown, because a node did not answer: %s\n", strings.Join(u, ", "))
		}
		for _, e := range c.GetEvidence() {
			fmt.Fprintf(w, "  - %s\n", oneLine(e))
		}
	}
	if len(g.GetProblems()) > 0 {
		fmt.Fprintln(w, "\nproblems:")
		printProblemList(w, g.GetProblems())
	}
}

// contractSetCommand changes the contract.
type contractSetCommand struct {
	target       `embed:""`
	changeFlags  `embed:"" set:"dryRun=Show the resulting contract, and change nothing. Only the real run checks the windows of single kinds."`
	Window       *time.Duration    `help:"Minimum time for which idempotency keys are remembered."`
	Kind         map[string]string `placeholder:"KIND=DURATION" help:"The window for one kind, e.g. --kind account=48h. 0 removes that kind's override."`
	RetryHorizon *time.Duration    `help:"How long clients may retry one key."`
}

func (c *contractSetCommand) change(ctx context.Context, std streams) (any, error) {
	req := &nodev1.SetContractRequest{WindowByKind: map[string]int64{}}
	if c.Window != nil {
		req.Window = new(int64(*c.Window))
	}
	if c.RetryHorizon != nil {
		req.RetryHorizon = new(int64(*c.RetryHorizon))
	}
	for kind, text := range c.Kind {
		window, err := time.ParseDuration(text)
		if err != nil || window < 0 {
			return nil, usage("--kind %s=%s: give a duration with its unit, e.g. %s=48h, 30m or 90s", kind, text, kind)
		}
		req.WindowByKind[kind] = int64(window)
	}
	if req.Window == nil && req.RetryHorizon == nil && len(req.GetWindowByKind()) == 0 {
		return nil, usage("nothing to change: give --window, --kind or --retry-horizon")
	}
	return perform(ctx, &c.changeFlags, c.cluster.PlanContract(req), func(res *nodev1.SetContractResponse) {
		fmt.Fprintf(std.out, "window %v, retry horizon %v\n", time.Duration(res.GetContract().GetWindow()), time.Duration(res.GetContract().GetRetryHorizon()))
		for _, kind := range slices.Sorted(maps.Keys(res.GetContract().GetWindowByKind())) {
			fmt.Fprintf(std.out, "  kind %s: %v\n", kind, time.Duration(res.GetContract().GetWindowByKind()[kind]))
		}
		fmt.Fprintln(std.out, "Keys that are already stored keep their expiry time. A node that was started with a different --window reports window_agreed as not met; give it the new value at its next start.")
	})
}
