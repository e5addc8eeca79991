package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"writ/actors/sink"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// sinksCommand holds the operator's verbs for sinks.
type sinksCommand struct {
	Shared definitionCommands[ofSinks] `embed:""`
	Settle sinksSettleCommand          `cmd:"" help:"List a sink's calls of unknown outcome, or say what came of one."`
}

// backlog is what waits for a sink.
type backlog struct {
	events, lanes, parked, unknown uint64
	reason                         string // of one of the lanes
}

func (b backlog) String() string {
	return fmt.Sprintf("%s in %s, %d of them parked", events(b.events), count(b.lanes, "lane"), b.parked)
}

func backlogOf(ctx context.Context, admin nodev1.AdminServiceClient, name string) (b backlog, err error) {
	err = eachLane(ctx, admin, &nodev1.ListLanesRequest{Filter: &nodev1.LaneFilter{DestinationKind: name}}, func(l foundLane) error {
		lane := l.info.GetLane()
		b.lanes++
		b.events += waitingIn(l)
		b.reason = or(b.reason, or(l.info.GetTrouble(), lane.GetReason()))
		if lane.GetStatus() == recordv1.Lane_PARKED {
			b.parked++
		}
		if parkedAsUnknown(lane) {
			b.unknown++
		}
		return nil
	})
	return b, err
}

func parkedAsUnknown(lane *recordv1.Lane) bool {
	return lane.GetStatus() == recordv1.Lane_PARKED && strings.HasPrefix(lane.GetReason(), nodev1.Refusal_UNKNOWN_EFFECT.String())
}

// countCalls adds up the ledgers of all shards, by sink.
func countCalls(ctx context.Context, admin nodev1.AdminServiceClient) (map[string]*sinkv1.Counts, error) {
	// Without sinks the walk over all marks is spared.
	if status, err := admin.Status(ctx, &nodev1.StatusRequest{}); err != nil || len(status.GetMeta().GetSinks()) == 0 {
		return nil, err
	}
	sums := map[string]*sinkv1.Counts{}
	return sums, eachShard(ctx, admin, func(shard uint32) error {
		res, err := admin.CountCalls(ctx, &nodev1.CountCallsRequest{Shard: shard})
		for name, counts := range res.GetBySink() {
			sums[name] = sink.AddCounts(sums[name], counts)
		}
		return err
	})
}

func countsText(c *sinkv1.Counts) string {
	return fmt.Sprintf("%d taken, %d declined, %d discarded, %d skipped", c.GetTaken(), c.GetDeclined(), c.GetDiscarded(), c.GetSkipped())
}

// printSink tells what a sink has done, and what waits for it.
func printSink(ctx context.Context, admin nodev1.AdminServiceClient, out io.Writer, name string) error {
	sums, err := countCalls(ctx, admin)
	if err != nil {
		return err
	}
	b, err := backlogOf(ctx, admin, name)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "events: %s\nwaiting: %v\n", countsText(sums[name]), b)
	if b.reason != "" {
		fmt.Fprintf(out, "  %s\n  \"writ lanes list --destination %s\" has the reason of each lane\n", oneLine(b.reason), name)
	}
	if b.unknown > 0 {
		fmt.Fprintf(out, "unknown: %s, see \"writ sinks settle %s\"\n", count(b.unknown, "call"), name)
	}
	return nil
}

// sinksSettleCommand lists calls of unknown outcome, or settles one.
type sinksSettleCommand struct {
	target      `embed:""`
	Name        string `arg:"" help:"The sink."`
	Event       string `arg:"" optional:"" help:"The event's id, which is the key that the receiver was given."`
	Happened    bool   `xor:"verdict" help:"The call took effect: go on without repeating it."`
	NotHappened bool   `xor:"verdict" help:"The call had no effect: make it again."`
	Failed      bool   `xor:"verdict" help:"The call had no effect: go on without it. An emitter that takes answers is told."`
	JSON        bool   `name:"json" help:"List one JSON object per call."`
}

// unknownCall is a call with the lane that it has parked.
type unknownCall struct {
	*sinkv1.Call
	lane foundLane
}

// Run implements the subcommand.
func (c *sinksSettleCommand) Run(ctx context.Context, std streams) error {
	if (c.Event != "") != (c.Happened || c.NotHappened || c.Failed) {
		return usage("give an event's id with --happened, --not-happened or --failed; \"writ sinks settle %s\" lists the ids", c.Name)
	}
	admin, closeConn, err := c.admin(ctx)
	if err != nil {
		return err
	}
	defer closeConn()
	calls, err := c.find(ctx, admin)
	if err != nil {
		return err
	}
	if c.Event == "" {
		return c.list(std, calls)
	}
	at := slices.IndexFunc(calls, func(u unknownCall) bool { return strings.EqualFold(u.GetEventId(), strings.TrimSpace(c.Event)) })
	if at < 0 {
		return fmt.Errorf("no call of event %q is unknown; \"writ sinks settle %s\" lists those that are", c.Event, c.Name)
	}
	u, verdict := calls[at], sinkv1.Call_OPEN
	if c.Happened {
		verdict = sinkv1.Call_TAKEN
	} else if c.Failed {
		verdict = sinkv1.Call_REFUSED
	}
	if _, err := admin.SettleCall(ctx, &nodev1.SettleCallRequest{
		Entity: u.lane.info.GetDestination(), EventId: u.GetEventId(), Attempts: u.GetAttempts(), Verdict: verdict,
	}); err != nil {
		return err
	}
	if err := changeLane(ctx, admin, &u.lane, []*nodev1.ChangeLaneRequest{{Verb: nodev1.ChangeLaneRequest_REPLAY}}); err != nil {
		return fmt.Errorf("the call is settled, but its lane may still be parked; run this again: %w", err)
	}
	fmt.Fprintf(std.err, "the call of event %s is settled, and its lane goes on\n", u.GetEventId())
	return nil
}

// find also yields calls that are settled and whose lane was not replayed, so that a
// settlement that broke off can be run again.
func (c *sinksSettleCommand) find(ctx context.Context, admin nodev1.AdminServiceClient) (calls []unknownCall, err error) {
	if _, err := admin.ListDefinitions(ctx, &nodev1.ListDefinitionsRequest{Class: nodev1.Definition_SINK, Name: c.Name}); err != nil {
		return nil, err
	}
	err = eachLane(ctx, admin, &nodev1.ListLanesRequest{ParkedOnly: true, Filter: &nodev1.LaneFilter{DestinationKind: c.Name}}, func(l foundLane) error {
		if !parkedAsUnknown(l.info.GetLane()) {
			return nil
		}
		seen, err := admin.Inspect(ctx, &nodev1.InspectRequest{Entity: l.info.GetDestination()})
		for _, call := range seen.GetLedger().GetPending() {
			if emitterOf(call) == nameOf(l.info.GetSource()) {
				calls = append(calls, unknownCall{call, l})
			}
		}
		return err
	})
	return calls, err
}

func emitterOf(call *sinkv1.Call) string { return call.GetSourceKind() + "/" + call.GetSourceId() }

func (c *sinksSettleCommand) list(std streams, calls []unknownCall) (err error) {
	if c.JSON {
		for _, u := range calls {
			err = errors.Join(err, printLine(std.out, u.Call))
		}
		return err
	}
	if len(calls) == 0 {
		fmt.Fprintf(std.err, "no call of sink %s is unknown\n", c.Name)
		return nil
	}
	table := newTable(std.out)
	fmt.Fprintln(table, "EVENT\tTENANT\tEMITTER\tFIRST ATTEMPT\tATTEMPTS\tREASON")
	for _, u := range calls {
		err = errors.Join(err, row(table, u.GetEventId(), u.lane.info.GetSource().GetTenant(), emitterOf(u.Call),
			time.Unix(0, u.GetFirstAt()).UTC().Format(time.RFC3339), u.GetAttempts(), u.GetReason()))
	}
	err = errors.Join(err, table.Flush())
	fmt.Fprintf(std.err, "ask the receiver about each, then: writ sinks settle %s EVENT --happened, --not-happened or --failed\n", c.Name)
	return err
}
