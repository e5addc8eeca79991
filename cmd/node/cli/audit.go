package cli

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/status"

	"writ/actors/client"
	adminclient "writ/internal/admin/client"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// auditCommand recounts the cluster.
type auditCommand struct {
	target `embed:""`
	Deep   bool          `help:"List the findings lane by lane, up to 1,000 lanes a shard, instead of only the first ones, and what the background auditors have found."`
	JSON   bool          `name:"json" help:"Print one JSON object."`
	Wait   time.Duration `default:"10s" help:"How long to wait for events in flight before counting, for shards that elect their leader, and, 3s at most, for a node that has just come back."`
}

// auditReport is the result over all shards.
type auditReport struct {
	Keys          uint64   `json:"keys"`
	Effects       uint64   `json:"effects"`
	Ratio         float64  `json:"ratio"`
	OutboxPending uint64   `json:"outbox_pending"`
	Parked        uint64   `json:"parked"`
	Paused        uint64   `json:"paused"`
	Applied       uint64   `json:"applied"`
	Phantoms      uint64   `json:"phantoms"`
	Lost          uint64   `json:"lost"`
	ReplicasEqual bool     `json:"replicas_equal"`
	OK            bool     `json:"ok"`
	Findings      []string `json:"findings,omitempty"`
	// Sinks are those that have had an event.
	Sinks []sinkAudit `json:"sinks,omitempty"`
	// Unreachable are nodes whose replicas could not be compared. Nothing is wrong
	// with what was counted; the audit is not ok because it is not complete.
	Unreachable []string `json:"unreachable,omitempty"`
	// Background is what the auditor of each shard's leader last saw; with --deep.
	Background []backgroundAudit `json:"background,omitempty"`
}

// findingsShown bounds the list without --deep.
const findingsShown = 20

// Run implements the subcommand.
func (c *auditCommand) Run(ctx context.Context, std streams) error {
	admin, closeConn, err := c.admin(ctx)
	if err != nil {
		return err
	}
	defer closeConn()
	report, err := audit(ctx, admin, c.Wait)
	if err != nil {
		return err
	}
	if c.Deep {
		if err := report.addBackground(ctx, admin); err != nil {
			return err
		}
	}
	if !c.Deep && len(report.Findings) > findingsShown {
		more := len(report.Findings) - findingsShown
		report.Findings = append(report.Findings[:findingsShown:findingsShown], fmt.Sprintf("and %d more: see --deep", more))
	}
	if c.JSON {
		err = printJSON(std.out, report)
	} else {
		err = report.print(std.out)
	}
	if err == nil && !report.OK {
		err = errSilent
	}
	return err
}

func (r *auditReport) print(w io.Writer) error {
	verdict, equal := "OK", fmt.Sprint(r.ReplicasEqual)
	switch {
	case r.OK:
	case r.healthy() && len(r.Unreachable) > 0:
		verdict = "INCOMPLETE"
		equal = fmt.Sprintf("those that answered are; %s could not be asked: audit again when all nodes are up", strings.Join(r.Unreachable, ", "))
	default:
		verdict = "NOT OK"
	}
	_, err := fmt.Fprintf(w, "%s: effects %d ÷ keys %d = %.3f\nevents applied %d, pending %d, parked lanes %d, phantom %d, lost %d\nreplicas equal: %s\n",
		verdict, r.Effects, r.Keys, r.Ratio, r.Applied, r.OutboxPending, r.Parked, r.Phantoms, r.Lost, equal)
	for _, s := range r.Sinks {
		fmt.Fprintln(w, s)
	}
	if standing := r.Parked + r.Paused; standing > 0 {
		fmt.Fprintf(w, "%s, %d parked and %d paused, and what waits there is not delivered: see writ lanes list\n",
			number(standing, "lane stands still", "lanes stand still"), r.Parked, r.Paused)
	}
	for _, f := range r.Findings {
		fmt.Fprintln(w, "-", f)
	}
	for _, b := range r.Background {
		fmt.Fprintln(w, b)
	}
	return err
}

// number is a count with its noun.
func number(n uint64, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}

// redialWithin is how long nodes may take to connect again to one that has come back. It
// is ready before that, because replication has connections of its own.
const redialWithin = 3 * time.Second

// audit counts all shards, and waits for what a node that has just come back causes.
func audit(ctx context.Context, admin nodev1.AdminServiceClient, wait time.Duration) (*auditReport, error) {
	return untilComplete(ctx, wait, func() (*auditReport, error) { return recount(ctx, admin, wait) })
}

// untilComplete counts again, for as long as wait at most, while a shard only elects its
// leader or a node is only out of reach. Never after a finding: the next count might hide it.
func untilComplete(ctx context.Context, wait time.Duration, count func() (*auditReport, error)) (*auditReport, error) {
	var first time.Time
	for {
		report, err := count()
		var timeout time.Duration
		switch {
		case err == nil && report.healthy() && len(report.Unreachable) > 0:
			timeout = min(wait, redialWithin)
		case err != nil && reasonOf(status.Convert(err)) == client.ReasonNotExecuted:
			timeout = wait
		}
		if first.IsZero() {
			first = time.Now()
		}
		if time.Since(first) >= timeout {
			return report, err
		}
		select {
		case <-ctx.Done():
			return report, err
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// recount orders a full round from the auditor of each shard's leader, and adds up the results.
func recount(ctx context.Context, admin nodev1.AdminServiceClient, wait time.Duration) (*auditReport, error) {
	if err := awaitQuiet(ctx, admin, wait); err != nil {
		return nil, err
	}
	callsBefore, err := adminclient.CountCalls(ctx, admin)
	if err != nil {
		return nil, err
	}
	r := &auditReport{ReplicasEqual: true}
	marks, skips := map[string]uint64{}, map[string]uint64{}
	if err := adminclient.EachShard(ctx, admin, func(shard uint32) error {
		res, err := admin.AuditShard(ctx, &nodev1.AuditShardRequest{Shard: shard, Lanes: true})
		if res.GetLanes() == nil {
			return cmp.Or(err, errors.New("its leader is of version 0.1 and has compared no lanes: audit with the program that the nodes run"))
		}
		r.addShard(res)
		for kind, marked := range res.GetLanes().GetMarked() {
			marks[kind] += marked
			skips[kind] += res.GetLanes().GetSkipped()[kind]
		}
		return nil
	}); err != nil {
		return nil, err
	}
	calls, err := adminclient.CountCalls(ctx, admin)
	if err != nil {
		return nil, err
	}
	r.compareSinks(callsBefore, calls, marks, skips)
	r.conclude()
	return r, nil
}

func (r *auditReport) conclude() {
	switch {
	case r.Keys > 0:
		r.Ratio = float64(r.Effects) / float64(r.Keys)
	case r.Effects == 0:
		r.Ratio = 1
	}
	r.OK = r.healthy() && r.ReplicasEqual
}

// healthy reports that nothing that was seen contradicts the guarantee.
func (r *auditReport) healthy() bool {
	return r.Effects == r.Keys && r.Phantoms == 0 && r.Lost == 0 && len(r.Findings) == 0
}

func (r *auditReport) addShard(s *nodev1.AuditShardResponse) {
	r.Keys += s.GetKeysLive() + s.GetKeysExpired()
	r.Effects += s.GetEffects()
	r.OutboxPending += s.GetRowsPending()
	r.Parked += s.GetLanesParked()
	r.Applied += s.GetApplied()
	r.Paused += s.GetLanes().GetPaused()
	r.Phantoms += s.GetLanes().GetPhantoms()
	r.Lost += s.GetLanes().GetLost()
	r.Findings = append(r.Findings, s.GetLanes().GetFindings()...)
	if more := s.GetLanes().GetUnlisted(); more > 0 {
		r.Findings = append(r.Findings, fmt.Sprintf("shard %d: the ends of %d more lanes disagree", s.GetShard(), more))
	}
	if s.GetEffects() != s.GetKeysLive()+s.GetKeysExpired() {
		r.Findings = append(r.Findings, fmt.Sprintf("shard %d: effects %d, keys %d", s.GetShard(), s.GetEffects(), s.GetKeysLive()+s.GetKeysExpired()))
	}
	for _, f := range s.GetFindings() {
		r.Findings = append(r.Findings, fmt.Sprintf("shard %d: %s", s.GetShard(), f))
	}
	if !s.GetReplicasEqual() {
		r.ReplicasEqual = false
		r.compareReplicas(s)
	}
}

// compareReplicas tells replicas that differ from those that were not compared.
func (r *auditReport) compareReplicas(s *nodev1.AuditShardResponse) {
	var first *nodev1.ReplicaHash
	for _, h := range s.GetReplicas() {
		switch {
		case h.GetError() != "":
			if !slices.Contains(r.Unreachable, h.GetNode()) {
				r.Unreachable = append(r.Unreachable, h.GetNode())
			}
		case first == nil:
			first = h
		case h.GetIndex() != first.GetIndex() || !bytes.Equal(h.GetHash(), first.GetHash()):
			r.Findings = append(r.Findings, fmt.Sprintf("shard %d: at index %d the replica on %s has hash %x, at index %d that on %s has %x",
				s.GetShard(), h.GetIndex(), h.GetNode(), h.GetHash(), first.GetIndex(), first.GetNode(), first.GetHash()))
		}
	}
	slices.Sort(r.Unreachable)
}

// awaitQuiet gives events on their way some time to arrive; rows that stay are
// counted, not waited for.
func awaitQuiet(ctx context.Context, admin nodev1.AdminServiceClient, wait time.Duration) error {
	deadline := time.NewTimer(wait)
	defer deadline.Stop()
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for {
		var pending uint64
		err := adminclient.EachLane(ctx, admin, &nodev1.ListLanesRequest{}, func(l adminclient.Lane) error {
			if lane := l.Info.GetLane(); lane.GetStatus() == recordv1.Lane_ACTIVE {
				pending += lane.GetNumbered() - lane.GetConfirmed()
			}
			return nil
		})
		if err != nil || pending == 0 {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-deadline.C:
			return nil
		case <-tick.C:
		}
	}
}
