package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/client"
	"writ/base/commandjson"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/exitcode"
)

// readCommand prints an entity's state, or its answer to a query.
type readCommand struct {
	tenantTarget   `embed:""`
	entityFlags    `embed:""`
	helpOfStatuses `embed:""`

	Query   string        `placeholder:"TYPE" help:"Ask this query, e.g. GetInvoices, and print its answer in the place of the state."`
	Data    string        `placeholder:"{...}" requires:"query" help:"The query's fields as JSON."`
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
func (c *readCommand) Run(ctx context.Context, std streams) error {
	types := c.schemas.Of(c.Kind)
	ctx, cancel := c.cluster.WithTimeout(ctx, c.Timeout)
	defer cancel()
	query, err := c.query(ctx, types)
	if err != nil {
		return err
	}
	res, err := c.client.Read(ctx, c.Kind, c.ID, client.ReadOptions{Query: query, Stale: c.Stale})
	if err != nil {
		return err
	}
	c.doubtTenant(ctx, std, c.Kind, res.Version == 0)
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

// query builds the query from --query and --data. It returns nil if there is none.
func (c *readCommand) query(ctx context.Context, types *adminclient.Types) (proto.Message, error) {
	if c.Query == "" {
		return nil, nil
	}
	fields, err := commandjson.Parse([]byte(cmp.Or(c.Data, "{}")))
	if err != nil {
		return nil, usage("--data: %w; give the query's fields in single quotation marks", err)
	}
	query, err := commandjson.Command(types, c.Query, fields)
	// The user may have given the query's name without its protobuf package. Send a query with that name
	// anyway, because the node's error reveals the full name.
	if adminclient.IsUnknownType(err) {
		_, refusal := c.client.Read(ctx, c.Kind, c.ID, client.ReadOptions{Query: &anypb.Any{TypeUrl: "type.googleapis.com/" + c.Query}, Stale: c.Stale})
		full, ok := fullName(c.Query, refusal)
		if !ok {
			return nil, cmp.Or(refusal, err)
		}
		query, err = commandjson.Command(types, full, fields)
	}
	if err != nil && !adminclient.Unavailable(err) {
		err = &exitcode.RefusedError{Err: fmt.Errorf("query %s: %w", c.Query, err)}
	}
	return query, err
}
