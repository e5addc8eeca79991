package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// entitiesCommandsCommand searches the past commands of a kind's entities. It can find only commands whose
// idempotency keys are still stored.
type entitiesCommandsCommand struct {
	target `embed:""`

	Tenant    string `placeholder:"TENANT" help:"Search this tenant instead of the token's own."`
	Kind      string `required:"" help:"Kind of the entities, e.g. account."`
	Prefix    string `help:"Only entities whose ID starts with this prefix. This makes the search faster."`
	Key       string `help:"Only commands with exactly this idempotency key."`
	Since     string `placeholder:"TIME" help:"Only commands accepted at or after this time, e.g. 2026-01-05T10:00:00Z, or 15m for so long ago."`
	Until     string `placeholder:"TIME" help:"Only commands accepted before this time."`
	Outcome   string `help:"Only commands with this outcome: executed, rejected, cancelled, pending or unknown."`
	Limit     uint32 `default:"1000" help:"Stop after this many commands and print a page token. 0 means no limit."`
	PageToken string `help:"Continue an earlier search from its page token."`
	JSON      bool   `name:"json" help:"Print one JSON object per command."`
}

// Run implements the subcommand. It prints each page of results as it arrives, because a search can take
// long.
func (c *entitiesCommandsCommand) Run(ctx context.Context, std streams) (err error) {
	req, now := &nodev1.FindCommandsRequest{Tenant: c.Tenant, Kind: c.Kind, Prefix: c.Prefix, Key: []byte(c.Key), Outcome: c.Outcome, PageToken: c.PageToken}, time.Now()
	if req.Since, err = adminclient.ParseMoment(c.Since, now); err != nil {
		return usage("--since: %v", err)
	}
	if req.Until, err = adminclient.ParseMoment(c.Until, now); err != nil {
		return usage("--until: %v", err)
	}
	service, printed, warned := nodev1.NewTenantServiceClient(c.cluster.Conn(adminclient.HasShards)), uint32(0), map[string]bool{}
	for more := true; more; more = req.GetPageToken() != "" && (c.Limit == 0 || printed < c.Limit) {
		req.PageSize = cmp.Or(c.Limit, printed+1000) - printed
		var res *nodev1.FindCommandsResponse
		if res, err = service.FindCommands(ctx, req); err != nil {
			break
		}
		if err := c.print(std.out, res.GetCommands(), printed == 0); err != nil {
			return err
		}
		for _, id := range res.GetIncomplete() {
			if !warned[id] {
				warned[id] = true
				fmt.Fprintln(std.err, "warning:", oneLine(adminclient.IncompleteSearch(c.Kind, id)))
			}
		}
		req.PageToken, printed = res.GetNextPageToken(), printed+uint32(len(res.GetCommands()))
	}
	switch {
	case req.GetPageToken() != "" && grpcstatus.Code(err) != codes.InvalidArgument:
		fmt.Fprintf(std.err, "the search has not ended: continue with%s%s --page-token %s\n", timeFlag("since", req.GetSince()), timeFlag("until", req.GetUntil()), req.GetPageToken())
	case err == nil && printed == 0:
		fmt.Fprintln(std.err, "no remembered command matches")
		c.noteAssumedTenant(ctx, c.Tenant)
	}
	return err
}

// timeFlag formats --since or --until for the hint on how to continue a search, or returns "" if nanos is 0.
// It uses an absolute time, because a page token is valid only for the time range of the original search.
func timeFlag(name string, nanos int64) string {
	if nanos == 0 {
		return ""
	}
	return fmt.Sprintf(" --%s %s", name, time.Unix(0, nanos).UTC().Format(time.RFC3339Nano))
}

func (c *entitiesCommandsCommand) print(out io.Writer, commands []*nodev1.FoundCommand, first bool) (err error) {
	table := newTable(out)
	for i, found := range commands {
		if c.JSON {
			err = cmp.Or(err, printJSON(out, found))
			continue
		}
		if first && i == 0 {
			fmt.Fprintln(table, "ID\tACCEPTED\tCOMMAND\tKEY\tOUTCOME")
		}
		command := found.GetCommand()
		table.row(found.GetId(), command.GetAcceptedAt().AsTime().Format(time.RFC3339), command.GetType(),
			cmp.Or(command.GetKey(), fmt.Sprintf("%q", command.GetKeyBytes())), strings.TrimSpace(found.GetOutcome()+" "+command.GetReason()))
	}
	return cmp.Or(err, table.Flush())
}
