package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"writ/internal/tools/adminclient"
	"writ/internal/tools/bulk"
)

// fileFlags are the flags of submit that require --file.
type fileFlags struct {
	File      string  `help:"Send the commands in this file, one per line: {\"kind\",\"id\",\"key\",\"issued_at\",\"command\":{\"@type\":…}}. Commands for the same entity keep their order. The whole file is checked before anything is sent. Use - for standard input; a pipe is checked and sent line by line."`
	Check     bool    `requires:"file" help:"With --file: check the file, and count the lines that would be executed or replayed and the entities that would be created. Nothing is sent."`
	DryRun    bool    `requires:"file" help:"With --file: the same as --check."`
	Results   string  `placeholder:"FILE" requires:"file" help:"With --file: write the result of every line to this file, as JSON objects in input order."`
	From      int     `placeholder:"LINE" requires:"file" help:"With --file: start at this line, to resume an interrupted run. The --results file is appended to."`
	KeepGoing bool    `requires:"file" help:"With --file: keep sending an entity's commands after one of them was refused or rejected."`
	Clients   int     `default:"64" help:"With --file: number of commands in flight. With 1, all lines are sent in file order."`
	Rate      float64 `placeholder:"N" requires:"file" help:"With --file: send at most this many commands per second. Default: no limit."`
	Private   bool    `requires:"file" help:"With --file: also send commands that are declared private. The token needs the permissions write and repair."`

	csvFlags `embed:""`
}

func (c *submitCommand) runFile(ctx context.Context, std streams, types *adminclient.Types) error {
	if c.Clients < 1 {
		return usage("--clients must be at least 1")
	}
	if c.From < 0 {
		return usage("--from must be a line of the file, from 1 on")
	}
	if c.Rate != 0 && !(c.Rate >= 0.001) { // also refuses NaN
		return usage("--rate must be at least 0.001 commands per second")
	}
	layout, err := c.csvLayout(ctx, types)
	if err != nil {
		return err
	}
	c.cluster.Private = c.Private
	sum, err := bulk.Run(ctx, c.cluster, bulk.Config{
		File: c.File, Results: c.Results, From: c.From, Clients: c.Clients, Check: c.Check, KeepGoing: c.KeepGoing, Timeout: c.Timeout,
		IssuedAt: time.Time(c.Issued), Rate: c.Rate, CSV: layout,
		Log: std.err, NewMeter: func(total int, what string) bulk.Meter { return newMeter(std.err, total, "commands "+what) },
	})
	var printErr error
	switch {
	case c.JSON.output:
		printErr = printJSON(std.out, sum)
	case !c.Check:
		_, printErr = fmt.Fprintf(std.out, "executed %d, replayed %d, rejected %d, failed %d, retries %d, %.1f s\n",
			sum.Executed, sum.Replayed, sum.Rejected, sum.Failed, sum.Retries, sum.Seconds)
		if sum.NotCompared > 0 {
			fmt.Fprintf(std.out, "%s could not be compared with the first payloads, because the command's schema has changed\n", count(sum.NotCompared, "replay"))
		}
	case err == nil && sum.Checked > 0:
		_, printErr = fmt.Fprintf(std.out, "%s checked, the file is well-formed; nothing was sent\n%v\n%s\n", count(sum.Checked, "command"), sum.Forecast,
			"the check runs no validators or handlers, so they can still refuse a command")
	}
	return errors.Join(printErr, err)
}

// checkJSONFlags refuses the flags that do not apply to a file of JSON objects.
func (c *submitCommand) checkJSONFlags() error {
	for _, other := range []struct{ flag, value string }{
		{"kind", c.Kind}, {"id", c.ID}, {"key", c.Key}, {"command", c.Command}, {"json '{...}'", c.JSON.body},
	} {
		if other.value != "" {
			return usage("--%s cannot be used with --file: each line of the file has its own (for a CSV file, add --csv)", other.flag)
		}
	}
	return nil
}
