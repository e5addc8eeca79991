package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/status"

	"writ/actors/client"
	"writ/cmd/node/node"
	adminclient "writ/internal/admin/client"
	"writ/internal/backup"
	"writ/internal/backup/restore"
	nodev1 "writ/proto/writ/node/v1"
)

// firstNodeFlags name the node that a new cluster begins with.
type firstNodeFlags struct {
	ID   string `required:"" name:"id" type:"word" env:"WRIT_ID" help:"Name of the first node of the new cluster. The other nodes start with empty directories and replicate from it."`
	Dir  string `required:"" env:"WRIT_DIR" type:"path" help:"Empty data directory for that node, with enough free space for all shards."`
	JSON bool   `name:"json" help:"Print one JSON object."`
}

func (f firstNodeFlags) restore(ctx context.Context, std streams, c restore.Config, source restore.Source) error {
	if err := node.CheckID(f.ID); err != nil {
		return usage("--%v", err)
	}
	c.Node, c.Dir = f.ID, f.Dir
	report, err := restore.Run(ctx, c, source)
	switch {
	case err != nil:
		return err
	case f.JSON:
		return printJSON(std.out, report)
	}
	return printRestore(std.out, report, f.Dir)
}

// backupRestoreCommand restores a backup, or a point in time.
type backupRestoreCommand struct {
	backupPoint    `embed:""`
	firstNodeFlags `embed:""`
}

// Run implements the subcommand.
func (c *backupRestoreCommand) Run(ctx context.Context, std streams) error {
	return c.restore(ctx, std, restore.Config{}, c.source(std))
}

func (p *backupPoint) source(std streams) restore.Source {
	return func(ctx context.Context, work string) (*restore.Material, error) {
		archive, point, err := p.open(ctx)
		if err != nil {
			return nil, err
		}
		cut, err := archive.Materialise(ctx, point, work, backupProgress(std.err, isTerminal(std.err)))
		if err != nil {
			return nil, err
		}
		m := &restore.Material{Meta: cut.Meta, Cut: cut.Time}
		for _, s := range cut.Shards {
			m.Shards = append(m.Shards, restore.Shard{File: backup.ShardPath(work, s.Shard), From: "backup " + cut.ID})
		}
		return m, nil
	}
}

// clusterRecoverCommand is forced recovery.
type clusterRecoverCommand struct {
	Dirs           []string `arg:"" name:"folder" type:"path" help:"Data directories of all surviving nodes. The nodes must be stopped. The directories are not modified."`
	firstNodeFlags `embed:""`
	Yes            bool   `help:"Perform the recovery. Without this flag, only report what may be lost."`
	FillFrom       string `placeholder:"PLACE" help:"Location of backups. A shard is taken from the latest backup if the directories have no replica of it, or only an older one."`
	KeyFile        string `env:"WRIT_BACKUP_KEY_FILE" placeholder:"FILE" help:"File with the secret key of that backup."`
	EmptyShards    bool   `help:"Start a shard empty if no directory has a replica of it. Its entities are lost."`
}

// Run implements the subcommand.
func (c *clusterRecoverCommand) Run(ctx context.Context, std streams) error {
	if slices.Contains(c.Dirs, c.Dir) {
		return usage("--dir %s is one of the directories to recover from, which are never modified: give an empty directory", c.Dir)
	}
	survivors, err := restore.OpenSurvivors(c.Dirs...)
	if err != nil {
		return err
	}
	source := restore.Source(survivors.Source)
	if c.FillFrom != "" {
		source = source.Or((&backupPoint{backupPlace: backupPlace{c.FillFrom}, KeyFile: c.KeyFile}).source(std))
	}
	return errors.Join(c.restore(ctx, std, restore.Config{Preview: !c.Yes, EmptyShards: c.EmptyShards}, source), survivors.Close())
}

// clusterResumeCommand ends the pause after a restore.
type clusterResumeCommand struct {
	statusFlags `embed:""`
	RepeatCalls bool          `help:"Repeat the calls of http and mail sinks that the old cluster may already have made, instead of parking them as unknown. They may take effect twice."`
	Wait        time.Duration `default:"1m" help:"How long to wait for the shards to be replicated to all initial nodes."`
}

// Run implements the subcommand.
func (c *clusterResumeCommand) Run(ctx context.Context, std streams, admin nodev1.AdminServiceClient) error {
	for began := time.Now(); ; <-time.After(200 * time.Millisecond) {
		res, err := admin.Resume(ctx, &nodev1.ResumeRequest{RepeatCalls: c.RepeatCalls})
		switch {
		case err != nil && adminclient.ReasonOf(status.Convert(err)) == client.ReasonNotExecuted && time.Since(began) < c.Wait:
			continue
		case err != nil:
		case c.JSON:
			err = printMessage(std.out, res)
		case res.GetResumed():
			_, err = fmt.Fprintf(std.out, "event delivery has resumed; sinks resumed: %s; sources resumed: %s\n",
				or(strings.Join(res.GetSinks(), ", "), "none"), or(strings.Join(res.GetSources(), ", "), "none"))
		default:
			_, err = fmt.Fprintln(std.out, "the cluster has already been resumed")
		}
		return err
	}
}

// restoredLine says where a cluster has come from, with a line break; "" if it began empty.
func restoredLine(s *nodev1.MetaState) string {
	r := restore.Latest(s)
	if r == nil {
		return ""
	}
	line := fmt.Sprintf("restored from cluster %s at %s, epoch %d", r.GetFormerClusterId(), exactly(time.Unix(0, r.GetRestoredAt())), r.GetEpoch())
	if r.GetPaused() {
		line += `; PAUSED: events, sinks and sources wait for "writ cluster resume"`
	}
	return line + "\n"
}
