package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"writ/actors/client"
	adminclient "writ/internal/admin/client"
)

// readCommand prints an entity's state.
type readCommand struct {
	tenantTarget   `embed:""`
	entityFlags    `embed:""`
	helpOfStatuses `embed:""`

	Stale   bool          `help:"Read from any replica instead of the leader. The result may be out of date."`
	Timeout time.Duration `help:"How long to retry. Default: 60s, or 5s if no node is reachable."`
	JSON    bool          `name:"json" help:"Print one JSON object: {\"state\",\"version\"}; with --stale also its age."`
}

// readResult is what --json prints.
type readResult struct {
	State    json.RawMessage `json:"state"`
	Version  uint64          `json:"version"`
	LogIndex uint64          `json:"log_index,omitempty"`
	AgeMS    float64         `json:"age_ms,omitempty"`
}

// Run implements the subcommand.
func (c *readCommand) Run(ctx context.Context, std streams, cl *client.Client, types *adminclient.Types) error {
	ctx, cancel := c.cluster.WithTimeout(ctx, c.Timeout)
	defer cancel()
	res, err := cl.Read(ctx, c.Kind, c.ID, client.ReadOptions{Stale: c.Stale})
	if err != nil {
		return err
	}
	if c.JSON {
		return printJSON(std.out, readResult{State: types.JSON(res.State), Version: res.Version, LogIndex: res.LogIndex, AgeMS: float64(res.Age.Microseconds()) / 1e3})
	}
	if err := printJSON(std.out, types.JSON(res.State)); err != nil {
		return err
	}
	if res.Version == 0 {
		fmt.Fprintf(std.err, "version 0: %s/%s has not received any command or event yet; check the ID\n", oneLine(c.Kind), oneLine(c.ID))
	} else {
		fmt.Fprintf(std.err, "version %d\n", res.Version)
	}
	if c.Stale {
		fmt.Fprintf(std.err, "as of log index %d, which was current %v ago\n", res.LogIndex, res.Age)
	}
	return nil
}
