package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/status"

	"writ/actors/apps/saga"
	"writ/base/metastate"
	"writ/base/problem"
	"writ/cmd/node/node"
	"writ/internal/services/backup"
	"writ/internal/services/backup/restore"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// firstNodeFlags name the first node of a new cluster.
type firstNodeFlags struct {
	ID          string `required:"" name:"id" type:"word" env:"WRIT_ID" help:"Name of the first node of the new cluster. The other nodes start with empty directories and replicate from it."`
	Dir         string `required:"" env:"WRIT_DIR" type:"path" help:"Empty data directory for that node, with enough free space for all shards."`
	changeFlags `embed:""`
}

// plan plans to fill the node's directory from a source.
func (f *firstNodeFlags) plan(progress *tracker, c restore.Config, source restore.Source) adminclient.Operation[*restore.Report] {
	return func(ctx context.Context, dryRun bool) (*restore.Report, error) {
		ctx, stop := cleanUpOnSignals(ctx)
		defer stop()
		defer progress.end()
		c.Node, c.Dir, c.Preview, c.Progress = f.ID, f.Dir, dryRun, progress.set
		return restore.Run(ctx, c, source)
	}
}

// restore previews or applies that plan, and prints its report.
func (f *firstNodeFlags) restore(ctx context.Context, std streams, c restore.Config, source restore.Source) (any, error) {
	if err := node.CheckID(f.ID); err != nil {
		return nil, usage("--%v", err)
	}
	return perform(ctx, &f.changeFlags, f.plan(newTracker(std.err), c, source), func(report *restore.Report) {
		printRestore(std.out, report, f.Dir)
	})
}

// backupRestoreCommand restores a backup, or a point in time.
type backupRestoreCommand struct {
	backupPoint    `embed:""`
	firstNodeFlags `embed:""`
	Force          bool `help:"Restore what can be restored of a damaged backup: take damaged shards from older backups, and repair lanes whose ends disagree. Only a preview unless --yes is given."`
	Yes            bool `help:"With --force: perform the restore."`
	EmptyShards    bool `help:"With --force: start a shard empty if no backup has an intact copy. Its entities are lost."`
}

func (c *backupRestoreCommand) needsYes() bool { return c.Force }

func (c *backupRestoreCommand) change(ctx context.Context, std streams) (any, error) {
	switch {
	case c.Force:
		return c.restore(ctx, std, restore.Config{Force: true, EmptyShards: c.EmptyShards}, c.salvage(std))
	case c.Yes && !c.DryRun || c.EmptyShards:
		return nil, usage("--yes and --empty-shards need --force")
	}
	report, err := c.restore(ctx, std, restore.Config{}, c.source(std))
	if backup.IsDamage(err) {
		return nil, fmt.Errorf("%w; add --force to preview what can be restored all the same", err)
	}
	return report, err
}

func (p *backupPoint) salvage(std streams) restore.Source {
	return func(ctx context.Context, work string) (*restore.Material, error) {
		progress := newTracker(std.err)
		archive, point, err := p.open(ctx, progress)
		if err != nil {
			return nil, err
		}
		found, err := archive.Salvage(ctx, point, work, progress.follow)
		if err != nil {
			return nil, err
		}
		m := &restore.Material{Meta: found.Meta, Cut: found.Time, Damage: found.Damage}
		for _, s := range found.Shards {
			m.Shards = append(m.Shards, restore.Shard{Shard: s.Shard, File: s.File, From: "backup " + s.From})
		}
		return m, nil
	}
}

func (p *backupPoint) source(std streams) restore.Source {
	return func(ctx context.Context, work string) (*restore.Material, error) {
		cut, err := p.unpack(ctx, std, work)
		if err != nil {
			return nil, err
		}
		m := &restore.Material{Meta: cut.Meta, Cut: cut.Time}
		for _, s := range cut.Shards {
			m.Shards = append(m.Shards, restore.Shard{Shard: s.Shard, File: backup.ShardPath(work, s.Shard), From: "backup " + cut.ID})
		}
		return m, nil
	}
}

// clusterRecoverCommand performs a forced recovery.
type clusterRecoverCommand struct {
	Dirs           []string `arg:"" name:"directory" type:"path" help:"Data directories of all surviving nodes. The nodes must be stopped. The directories are not modified."`
	firstNodeFlags `embed:""`
	Yes            bool   `help:"Perform the recovery. Without this flag, only report what may be lost."`
	FillFrom       string `placeholder:"PLACE" help:"Location of backups. A shard is taken from the latest backup if the directories have no replica of it, or only an older one."`
	KeyFile        string `env:"WRIT_BACKUP_KEY_FILE" placeholder:"FILE" help:"File with the secret key of that backup."`
	EmptyShards    bool   `help:"Start a shard empty if no directory has a replica of it. Its entities are lost."`
}

func (c *clusterRecoverCommand) change(ctx context.Context, std streams) (any, error) {
	if slices.Contains(c.Dirs, c.Dir) {
		return nil, usage("--dir %s is one of the directories to recover from, which are never modified: give an empty directory", c.Dir)
	}
	survivors, err := restore.OpenSurvivors(c.Dirs...)
	if err != nil {
		return nil, err
	}
	source := restore.Source(func(ctx context.Context, work string) (*restore.Material, error) {
		defer showWait(std.err, "reading the directories")()
		return survivors.Source(ctx, work)
	})
	if c.FillFrom != "" {
		source = source.Or((&backupPoint{backupPlace: backupPlace{c.FillFrom}, KeyFile: c.KeyFile}).source(std))
	}
	report, err := c.restore(ctx, std, restore.Config{EmptyShards: c.EmptyShards}, source)
	return report, errors.Join(err, survivors.Close())
}

// clusterResumeCommand resumes events, sinks, sources and timers, which are paused after a restore.
type clusterResumeCommand struct {
	target      `embed:""`
	changeFlags `embed:""`
	RepeatCalls bool          `help:"Make the calls that the old cluster may already have made, instead of parking them as unknown. They may take effect twice."`
	HoldTimers  bool          `xor:"timers" help:"Keep the timers from firing, so that clients can first send what cancels overdue ones. To release them, resume again without this flag."`
	Timers      bool          `xor:"timers" help:"Release the timers now, even if lanes and sources have not caught up."`
	Wait        time.Duration `default:"1m" help:"How long to wait for the shards to be replicated to all initial nodes and for the old cluster to stop, and then for the timers to be released."`
}

func (c *clusterResumeCommand) change(ctx context.Context, std streams) (any, error) {
	if s, _ := c.cluster.Status(ctx); !c.preview && metastate.LatestRestore(s.GetMeta()).GetPaused() {
		fmt.Fprintln(std.err, "resuming takes up to a minute, so that a client whose clock is ahead causes no duplicate")
	}
	req := &nodev1.ResumeRequest{RepeatCalls: c.RepeatCalls, Timers: c.Timers, HoldTimers: c.HoldTimers}
	return perform(ctx, &c.changeFlags, c.cluster.PlanResume(req, c.Wait), func(res *nodev1.ResumeResponse) {
		events := "the cluster has already been resumed"
		if res.GetResumed() {
			format := c.tense("event delivery has resumed; sinks resumed: %s; sources resumed: %s", "would resume event delivery; sinks: %s; sources: %s")
			events = fmt.Sprintf(format, cmp.Or(strings.Join(res.GetSinks(), ", "), "none"), cmp.Or(strings.Join(res.GetSources(), ", "), "none"))
		}
		timers := c.tense("timers are running", "")
		if res.GetTimersHeld() {
			timers = c.tense(heldTimers(res.GetWaitingFor()), "timers would wait for "+res.GetWaitingFor())
		}
		printLines(std.out, []string{events, timers})
		if !c.preview {
			warnOfHeldSagas(ctx, std, c.admin)
		}
	})
}

// clusterStageCommand makes a restored cluster a staging cluster.
type clusterStageCommand struct {
	target      `embed:""`
	changeFlags `embed:""`
}

func (c *clusterStageCommand) change(ctx context.Context, std streams) (any, error) {
	return perform(ctx, &c.changeFlags, c.cluster.PlanStage(), func(res *nodev1.StageResponse) {
		fmt.Fprintf(std.out, "the cluster %s commands and events between entities; sinks, sources and timers stay paused\n", c.tense("executes", "would execute"))
	})
}

// warnOfHeldSagas warns if sagas are held, or if it cannot tell.
func warnOfHeldSagas(ctx context.Context, std streams, admin nodev1.AdminServiceClient) {
	const manual = "docs/operate/disaster-recovery.md#release-sagas-after-a-restore"
	held, err := adminclient.Sagas(ctx, admin, &nodev1.ListSagasRequest{States: []string{saga.Held}, Count: true})
	var n uint64
	for _, c := range held.GetCounts() {
		n += c.GetCount()
	}
	if err != nil {
		n = reportedHeldSagas(ctx, admin)
	}
	switch {
	case n > 0:
		fmt.Fprintf(std.err, "warning: %s held until you decide: see %s\n", number(n, "saga is", "sagas are"), manual)
	case err != nil:
		fmt.Fprintf(std.err, "warning: held sagas were not counted (%s): if \"writ cluster status\" lists some in a minute, see %s\n",
			oneLine(adminclient.Readable(err).Error()), manual)
	}
}

// reportedHeldSagas returns the number of held sagas in the cluster's problems, which every operator may read. The nodes
// count them in the background, so 0 does not prove that there are none.
func reportedHeldSagas(ctx context.Context, admin nodev1.AdminServiceClient) (n uint64) {
	s, _ := admin.Status(ctx, &nodev1.StatusRequest{Links: true}) // the caller says that they were not counted
	for _, p := range s.GetProblems() {
		if p.GetCode() == problem.SagasHeld {
			n += p.GetCount()
		}
	}
	return n
}

func heldTimers(waitingFor string) string {
	return fmt.Sprintf(`TIMERS ARE HELD: they wait for %s; "writ cluster resume --timers" releases them now`, oneLine(waitingFor))
}

// restoredLine returns a line that names the cluster from which this one was restored, or "" if it was not.
func restoredLine(s *nodev1.MetaState) string {
	r := metastate.LatestRestore(s)
	if r == nil {
		return ""
	}
	line := fmt.Sprintf("restored from cluster %s at %s, epoch %d", r.GetFormerClusterId(), exactly(time.Unix(0, r.GetRestoredAt())), r.GetEpoch())
	switch {
	case metastate.RefusesClients(r):
		line += `; PAUSED: commands, events, sinks, sources and timers wait for "writ cluster resume"`
	case r.GetPaused():
		line += `; PAUSED: it takes commands, but has not replaced that cluster, and sinks, sources and timers wait for "writ cluster resume"`
	case r.GetTimersHeld():
		line += "; " + heldTimers(r.GetWaitingFor())
	}
	return line + "\n"
}

// warnOfLanes warns if the audit has found lanes whose emitter and destination disagree, because every backup
// will contain that inconsistency.
func warnOfLanes(ctx context.Context, cluster *adminclient.Cluster, warn func(string)) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	g, err := cluster.Guarantee(ctx, false)
	if err != nil {
		warn(fmt.Sprintf(`cannot tell whether the cluster's lanes agree (%s): "writ backup verify" checks the backup`, status.Convert(err).Message()))
	}
	for _, p := range g.GetPreconditions() {
		if p.GetName() == "lanes_agree" && !p.GetMet() && !p.GetUnknown() {
			warn(fmt.Sprintf(`WARNING: the ends of some lanes disagree, so only "writ backup restore --force" can restore this backup; see "writ audit --deep": %s`, strings.Join(p.GetReasons(), "; ")))
		}
	}
}
