package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"writ/internal/tools/adminclient"
)

// auditCommand checks the consistency of the cluster's stored data.
type auditCommand struct {
	target      `embed:""`
	Deep        bool `help:"List all findings (up to 1,000 lanes per shard) instead of the first 20, and include those of the background auditors."`
	reportFlags `embed:""`
	Wait        time.Duration `default:"10s" help:"How long to wait for in-flight events, and then for elections and for replicas that are catching up. A node that is down is awaited for at most 3s."`
}

// findingsShown is the number of findings that are listed without --deep.
const findingsShown = 20

func (c *auditCommand) report(ctx context.Context, std streams) (any, error) {
	report, err := c.audit(ctx, std)
	if err != nil {
		return nil, err
	}
	if !c.Deep && len(report.Findings) > findingsShown {
		more := len(report.Findings) - findingsShown
		report.Findings = append(report.Findings[:findingsShown:findingsShown], fmt.Sprintf("and %d more: see --deep", more))
	}
	printAudit(std.out, report)
	return report, failUnless(report.OK)
}

func (c *auditCommand) audit(ctx context.Context, std streams) (*adminclient.AuditReport, error) {
	progress := newTracker(std.err)
	defer progress.end()
	report, err := adminclient.AuditWithProgress(ctx, c.admin, c.Wait, progress.set)
	if err != nil || !c.Deep {
		return report, err
	}
	progress.set("reading the background auditors' findings", 0, 0)
	return report, report.AddBackground(ctx, c.admin, c.Wait)
}

func printAudit(w io.Writer, r *adminclient.AuditReport) {
	verdict, equal := "OK", fmt.Sprint(r.ReplicasEqual)
	switch {
	case r.OK:
	case r.Healthy() && len(r.Unreachable) > 0:
		verdict = "INCOMPLETE"
		equal = fmt.Sprintf("yes, among the nodes that answered; %s could not be reached: audit again when all nodes are up", strings.Join(r.Unreachable, ", "))
	default:
		verdict = "NOT OK"
	}
	fmt.Fprintf(w, "%s: effects %d ÷ keys %d = %.3f\nevents applied %d, pending %d, parked lanes %d, phantom %d, lost %d\nreplicas equal: %s\n",
		verdict, r.Effects, r.Keys, r.Ratio, r.Applied, r.OutboxPending, r.Parked, r.Phantoms, r.Lost, equal)
	if t := r.Totals; t == nil || t.Applied == nil {
		fmt.Fprintln(w, "removed lanes were not checked, because an older release made the latest restore")
	}
	for _, s := range r.Sinks {
		fmt.Fprintln(w, oneLine(fmt.Sprint(s)))
	}
	if blocked := r.Parked + r.Paused; blocked > 0 {
		fmt.Fprintf(w, "%s (%d parked, %d paused), and their events are not being delivered: see writ lanes list\n",
			number(blocked, "lane is blocked", "lanes are blocked"), r.Parked, r.Paused)
	}
	for _, f := range r.Findings {
		fmt.Fprintln(w, "-", oneLine(f))
	}
	for _, b := range r.Background {
		fmt.Fprintln(w, b)
	}
}
