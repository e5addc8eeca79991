package cli

import (
	"context"
	"fmt"
	"os"
	"time"

	"writ/base/syncutil"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/exitcode"
	nodev1 "writ/proto/writ/node/v1"
)

// clusterCanStopCommand checks whether a node can stop now.
type clusterCanStopCommand struct {
	statusFlags `embed:""`
	Node        string        `arg:"" help:"Name of the node."`
	Wait        time.Duration `help:"Wait up to this long until the node can stop."`
	Reserve     time.Duration `xor:"reserve" help:"If the node can stop, answer no to all other callers for this long, or until --release. At most 1h."`
	Release     bool          `xor:"reserve" help:"End this holder's reservation for the node, once the node is ready again."`
	Holder      string        `help:"Who holds the reservation. The default is this machine's host name."`
}

// canStopResult is the JSON output of can-stop.
type canStopResult struct {
	Node    string   `json:"node"`
	CanStop bool     `json:"can_stop"`
	Reasons []string `json:"reasons"`
}

// canStopRetry is the pause between two checks with --wait.
const canStopRetry = 500 * time.Millisecond

func (c *clusterCanStopCommand) report(ctx context.Context, std streams) (any, error) {
	if c.Node == "" || c.Wait < 0 || c.Reserve < 0 {
		return nil, usage("give the name of a node, and a --wait and a --reserve that are not negative")
	}
	if c.Holder == "" {
		c.Holder, _ = os.Hostname() // the cluster refuses an empty name
	}
	if c.Release {
		if _, err := c.reserve(ctx); err != nil {
			return nil, err
		}
		fmt.Fprintf(std.out, "%s has no reservation for %s any more\n", c.Holder, c.Node)
		return canStopResult{c.Node, false, []string{}}, nil
	}
	check, err := c.await(ctx)
	if err != nil {
		return nil, err
	}
	result := canStopResult{c.Node, check.GetCanStop(), append([]string{}, check.GetReasons()...)}
	if result.CanStop {
		fmt.Fprintf(std.out, "%s can stop\n", c.Node)
		return result, nil
	}
	fmt.Fprintf(std.out, "%s cannot stop now:\n", c.Node)
	for _, reason := range result.Reasons {
		fmt.Fprintf(std.out, "  %s\n", oneLine(reason))
	}
	return result, &exitcode.StatusError{Err: errSilent, Status: exitcode.Rejected}
}

// await repeats the check until the node can stop or --wait has passed, and returns the last result.
func (c *clusterCanStopCommand) await(ctx context.Context) (*nodev1.StopCheck, error) {
	deadline := time.Now().Add(c.Wait)
	for {
		check, err := c.check(ctx)
		final := check.GetCanStop() || err != nil && !adminclient.Unreachable(err)
		if final || !time.Now().Before(deadline) || !syncutil.Sleep(ctx, canStopRetry) {
			return check, err
		}
	}
}

func (c *clusterCanStopCommand) check(ctx context.Context) (*nodev1.StopCheck, error) {
	s, err := adminclient.Ask(ctx, c.cluster, nodev1.NewAdminServiceClient, nodev1.AdminServiceClient.Status, &nodev1.StatusRequest{StopNode: c.Node})
	if c.Reserve > 0 && s.GetStopCheck().GetCanStop() { // not sooner, because each attempt is written to the audit log
		return c.reserve(ctx)
	}
	return s.GetStopCheck(), err
}

func (c *clusterCanStopCommand) reserve(ctx context.Context) (*nodev1.StopCheck, error) {
	res, err := c.admin.ReserveStop(ctx, &nodev1.ReserveStopRequest{Node: c.Node, Holder: c.Holder, Duration: int64(c.Reserve)})
	return res.GetCheck(), err
}
