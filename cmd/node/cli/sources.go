package cli

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	adminclient "writ/internal/admin/client"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
)

type ofSources struct{}

func (ofSources) class() nodev1.Definition_Class { return nodev1.Definition_SOURCE }

type sourcesCommand struct {
	Shared definitionCommands[ofSources] `embed:""`
	Status sourceStatusCommand           `cmd:"" help:"Show a source's progress, and the records that were unreadable or rejected."`
}

type sourceStatusCommand struct {
	target `embed:""`
	Name   string `arg:"" help:"Name of the sink or source."`
	From   uint64 `placeholder:"N" help:"List all problems starting at this number; the first is 1. Default: only the latest."`
	JSON   bool   `name:"json" help:"Print one JSON object, with the beginning of each listed record."`
}

// Run implements the subcommand.
func (c *sourceStatusCommand) Run(ctx context.Context, std streams, cluster *adminclient.Cluster) error {
	service := sourcev1.NewSourceServiceClient(cluster.Conn(adminclient.AnswersReflection))
	res, err := service.Status(ctx, &sourcev1.StatusRequest{Name: c.Name, From: c.From})
	total := res.GetIntake().GetUnreadable() + res.GetIntake().GetRejected()
	for more := res; err == nil && c.From > 0 && len(more.GetProblems()) > 0 && c.From+uint64(len(res.GetProblems())) <= total; {
		more, err = service.Status(ctx, &sourcev1.StatusRequest{Name: c.Name, From: c.From + uint64(len(res.GetProblems()))})
		res.Problems = append(res.Problems, more.GetProblems()...)
	}
	switch {
	case err != nil:
		return err
	case c.JSON:
		return printMessage(std.out, res)
	}
	return printSource(std.out, res)
}

func printSource(out io.Writer, res *sourcev1.StatusResponse) error {
	in := res.GetIntake()
	switch {
	case res.GetPaused():
		fmt.Fprintln(out, "paused")
	case in.GetFailure() != "":
		fmt.Fprintln(out, "failing:", oneLine(in.GetFailure()))
	}
	if res.GetType() == "webhook" {
		fmt.Fprintf(out, "%d rejected, %d unreadable\n", in.GetRejected(), in.GetUnreadable())
	} else {
		fmt.Fprintf(out, "%s (%d rejected), %d unreadable, %d ignored\n", count(int(in.GetCommands()), "command"), in.GetRejected(), in.GetUnreadable(), in.GetIgnored())
	}
	for _, stream := range slices.Sorted(maps.Keys(in.GetPositions())) {
		fmt.Fprintf(out, "%s is at %s\n", oneLine(stream), oneLine(in.GetPositions()[stream]))
	}
	if len(res.GetProblems()) == 0 {
		return nil
	}
	fmt.Fprintln(out)
	table := newTable(out)
	fmt.Fprintln(table, "PROBLEM\tTIME\tRECORD\tWAS\tREASON")
	for _, p := range res.GetProblems() {
		was := "unreadable"
		if p.GetRejected() {
			was = "rejected"
		}
		if err := row(table, p.GetNumber(), p.GetAt().AsTime().Format(time.RFC3339), p.GetRecord(), was, p.GetReason()); err != nil {
			return err
		}
	}
	return table.Flush()
}
