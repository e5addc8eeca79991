package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"writ/internal/tools/bench"
)

// benchCommand measures a running cluster.
type benchCommand struct {
	target      `embed:""`
	Load        string        `default:"commands" enum:"commands,transfers,events,reads,stale-reads,file" help:"What to measure: commands (deposits), transfers (between random accounts), events (a transfer, until its receiver shows it), reads, stale-reads, or file (as \"writ submit --file\" sends it)."`
	Lines       int           `default:"50000" help:"Number of commands in the file for --load file. The whole file is sent once."`
	Unary       bool          `help:"Use one gRPC call per command, as clients in other languages usually do."`
	Clients     int           `default:"64" help:"Number of concurrent clients, each with one command in flight."`
	Entities    int           `default:"1000" help:"Number of accounts, chosen at random. Use 1 to measure a hot entity."`
	Payload     int           `default:"256" help:"Bytes of free text in each command, 0 to 4096."`
	Duration    time.Duration `default:"10s" help:"How long to measure."`
	Warmup      time.Duration `default:"1s" help:"How long to send load before measuring."`
	Rate        float64       `default:"0" help:"Maximum commands per second across all clients. 0 means no limit."`
	Open        bool          `help:"Make commands due at --rate, and count their latency from that time, including any wait for a free client."`
	Every       time.Duration `help:"Also report on each interval of this length."`
	Duplicates  float64       `default:"0.01" help:"Fraction of commands that are sent a second time with the same key."`
	reportFlags `embed:""`
}

func (c *benchCommand) report(ctx context.Context, std streams) (any, error) {
	if err := c.validate(); err != nil {
		return nil, err
	}
	c.cluster.Unary = c.Unary
	config := bench.Config{
		Load: c.Load, Lines: c.Lines, Clients: c.Clients, Entities: c.Entities, Payload: c.Payload,
		Duration: c.Duration, Warmup: c.Warmup, Every: c.Every, Rate: c.Rate, Open: c.Open, Duplicates: c.Duplicates,
	}
	config.OnInterval = func(in bench.Interval) {
		fmt.Fprintf(std.out, "%6.0f s  %6.0f/s  p50 %.2f ms  p99 %.2f ms\n", in.EndS, in.AckedPerS, in.P50MS, in.P99MS)
	}
	report, err := bench.Run(ctx, c.cluster, config)
	if err != nil {
		return nil, err
	}
	printBench(std.out, report)
	if !report.Audit.OK || report.DuplicatesMismatch > 0 {
		err = errors.New("the audit did not pass, so the figures above are not valid")
	}
	return report, err
}

// maxRate is the highest --rate: one command per nanosecond.
const maxRate = 1e9

func (c *benchCommand) validate() error {
	switch {
	case c.Clients < 1 || c.Entities < 1:
		return usage("--clients and --entities must be at least 1")
	case c.Lines < 1:
		return usage("--lines must be at least 1")
	case c.Load == "file" && (c.Rate != 0 || c.Every != 0):
		return usage("--rate and --every cannot be used with --load file: a file is sent as fast as possible")
	case c.Load == "transfers" && c.Entities < 2:
		return usage("--load transfers needs at least 2 --entities")
	case c.Open && c.Rate == 0:
		return usage("--open needs a --rate")
	case c.Payload < 0 || c.Payload > 4096:
		return usage("--payload must be 0 to 4096 bytes")
	case c.Duplicates < 0 || c.Duplicates > 1:
		return usage("--duplicates must be between 0 and 1")
	case c.Duration <= 0:
		return usage("--duration must be positive")
	case c.Every < 0:
		return usage("--every must not be negative")
	case !(c.Rate >= 0 && c.Rate <= maxRate): // negated so that NaN is refused too
		return usage("--rate must be between 0 (no limit) and %g per second", float64(maxRate))
	}
	return nil
}

func printBench(w io.Writer, r *bench.Report) {
	what, events := "command", fmt.Sprintf("    applied at the consumer  %.0f/s (drained %.1f s after the last answer)", r.AppliedPerS, r.DrainS)
	if bench.ReadsOnly(r.Load) {
		what, events = "read", ""
	}
	fmt.Fprintf(w, "%s, %s, %d B: %s in %.1f s\n", count(r.Clients, "client"), count(r.Entities, "account"), r.Payload, count(r.Commands, what), r.Seconds)
	fmt.Fprintf(w, "acknowledged  %.0f/s%s\n", r.AckedPerS, events)
	if r.Load != "file" {
		fmt.Fprintf(w, "answer        p50 %.2f ms   p90 %.2f ms   p99 %.2f ms   max %.1f ms\n", r.LatencyMS.P50, r.LatencyMS.P90, r.LatencyMS.P99, r.LatencyMS.Max)
		fmt.Fprintf(w, "fdatasync     p50 %.2f ms one after the other (answer p50 ÷ it = %.2f), %.2f ms one at a time (%.2f)\n",
			r.Fdatasync.P50MS, r.Fdatasync.AnswerRatio, r.LoneFdatasync.P50MS, r.LoneFdatasync.AnswerRatio)
	}
	if b := r.Backlog; b != nil && b.Grew {
		fmt.Fprintf(w, "backlog       grew from %d to %d events: the cluster cannot sustain this throughput\n", b.Before, b.After)
	}
	if r.ProcessorS > 0 {
		fmt.Fprintf(w, "CPU           %.3f s on all nodes per 1,000 %ss\n", r.ProcessorS, what)
	} else {
		fmt.Fprintln(w, "CPU           unknown: --addr must name every node, and each must report its CPU time")
	}
	fmt.Fprintf(w, "retries %d, duplicates sent %d (answered differently: %d), failed %d\n", r.Retries, r.DuplicatesSent, r.DuplicatesMismatch, r.Failed)
	printAudit(w, r.Audit)
}
