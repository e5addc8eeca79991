package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"writ/internal/services/backup"
	"writ/internal/tools/adminclient"
)

type backupCommand struct {
	Create   backupCreateCommand  `cmd:"" help:"Back up a running cluster to a directory or an S3 bucket."`
	Schedule backupRunCommand     `cmd:"" name:"run" help:"Create backups on a schedule, and optionally archive the log between them, until stopped."`
	List     backupListCommand    `cmd:"" help:"List the backups and the points in time that can be restored."`
	Verify   backupVerifyCommand  `cmd:"" help:"Verify all data in a backup. Needs no cluster. Exits with 1 if the backup is damaged."`
	Restore  backupRestoreCommand `cmd:"" help:"Restore a backup or a point in time into the first data directory of a new cluster."`
	Prune    backupPruneCommand   `cmd:"" help:"Remove old backups and the files of unfinished ones."`
	Key      backupKeyCommand     `cmd:"" help:"Generate a key for encrypting backups."`
}

// backupFlags are the flags of the subcommands that create backups.
type backupFlags struct {
	target         `embed:""`
	To             string `required:"" env:"WRIT_BACKUPS" placeholder:"PLACE" help:"Destination: a local directory, or s3://BUCKET/PREFIX. S3 uses the AWS credential chain: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, a profile or a role. Set AWS_REGION and, outside AWS, AWS_ENDPOINT_URL."`
	KeyFile        string `env:"WRIT_BACKUP_KEY_FILE" placeholder:"FILE" nonempty:"" help:"Encrypt with the first key in this file. The public key is sufficient."`
	Unencrypted    bool   `env:"WRIT_BACKUP_UNENCRYPTED" help:"Back up without a key. Whoever can read the destination can then read the data of all tenants."`
	Full           bool   `help:"Copy all shards, even those that are unchanged since an earlier backup."`
	Share          uint32 `default:"10" help:"Percentage of one CPU that copying may use under full load. 100 turns this limit off."`
	retentionFlags `embed:""`
	JSON           bool `name:"json" help:"Print one JSON object per backup."`
}

// with validates the flags, opens the backup archive and connects to the cluster. It then calls the function
// "do" with the archive and the backup options.
func (c *backupFlags) with(ctx context.Context, std streams, do func(*backup.Archive, backup.Options) error) error {
	switch {
	case c.KeyFile == "" && !c.Unencrypted:
		return usage(`a backup needs a key: create one with "writ backup key FILE" and give it with --key-file (WRIT_BACKUP_KEY_FILE), ` +
			"or give --unencrypted (WRIT_BACKUP_UNENCRYPTED) if whoever can read the destination may read all data")
	case c.KeyFile != "" && c.Unencrypted:
		return usage("give either --key-file (WRIT_BACKUP_KEY_FILE) or --unencrypted")
	}
	if c.Share < 1 || c.Share > 100 {
		return usage("--share is %d: it must be from 1 to 100", c.Share)
	}
	progress := newTracker(std.err)
	archive, err := backup.Open(ctx, backup.Place{URL: c.To, KeyFile: c.KeyFile, Remark: progress.remark})
	if err != nil {
		return err
	}
	conns, err := c.cluster.Conns(ctx, adminclient.HasShards)
	if err != nil {
		return err
	}
	return do(archive, backup.Options{
		Cluster: backup.Failover(conns...), Tokens: c.cluster.Tokens(), Full: c.Full, Retention: c.retention(), Share: c.Share,
		Progress: progress.follow, Remark: progress.remark,
	})
}

// pruneAndReport removes the old backups that the retention flags no longer keep. It then prints a summary of
// the backup that has just been taken, and lists the removed ones.
func (c *backupFlags) pruneAndReport(ctx context.Context, out io.Writer, archive *backup.Archive, cut *backup.Cut) error {
	var pruned *backup.Pruned
	var err error
	if rules := c.retention(); rules != (backup.Retention{}) && !cut.Unrelated {
		if pruned, err = archive.Prune(ctx, rules); err != nil {
			err = fmt.Errorf("the backup is complete, but old ones were not removed: %w", err)
		}
	}
	s := cut.Summary()
	if c.JSON {
		return errors.Join(err, printJSON(out, struct {
			backup.Summary
			*backup.Pruned
		}{s, pruned}))
	}
	fmt.Fprintf(out, "backup %s: %d of %s copied, %s new of %s, %s\n", s.ID, s.Copied, count(s.Shards, "shard"), sizeText(s.NewBytes), sizeText(s.Bytes), encryption(s))
	fmt.Fprintf(out, "it contains every command acknowledged before %s\n", s.Time.Format(backup.TimeLayout))
	if pruned != nil {
		printPruned(out, pruned)
	}
	return err
}

type backupCreateCommand struct {
	backupFlags `embed:""`
}

// Run implements the subcommand.
func (c *backupCreateCommand) Run(ctx context.Context, std streams) error {
	return c.with(ctx, std, func(archive *backup.Archive, o backup.Options) error {
		cut, err := archive.Create(ctx, o)
		if err != nil {
			return fmt.Errorf("the backup is not finished: %w", cmp.Or(context.Cause(ctx), err))
		}
		warnOfLanes(ctx, c.cluster, o.Remark)
		return c.pruneAndReport(ctx, std.out, archive, cut)
	})
}

type backupRunCommand struct {
	backupFlags `embed:""`
	Schedule    string        `default:"24h" help:"Interval between backups, or a five-field cron expression in UTC, e.g. '30 2 * * *'. A missed backup is created immediately."`
	LogEvery    time.Duration `placeholder:"10s" help:"Archive the log and record a restore point at this interval, from 1s to 1m."`
}

// Run implements the subcommand.
func (c *backupRunCommand) Run(ctx context.Context, std streams) error {
	schedule, err := backup.ParseSchedule(c.Schedule)
	if err != nil {
		return usage("--schedule: %v", err)
	}
	if c.LogEvery != 0 && (c.LogEvery < time.Second || c.LogEvery > backup.MaxLogEvery) {
		return usage("--log-every is %v: it must be from 1s to 1m, because the nodes must retain their logs for that long", c.LogEvery)
	}
	return c.with(ctx, std, func(archive *backup.Archive, o backup.Options) error {
		return archive.Run(ctx, o, backup.Plan{Schedule: schedule, LogEvery: c.LogEvery, Made: func(cut *backup.Cut) {
			warnOfLanes(ctx, c.cluster, o.Remark)
			if err := c.pruneAndReport(ctx, std.out, archive, cut); err != nil {
				o.Remark(err.Error())
			}
		}})
	})
}

type backupKeyCommand struct {
	File string `arg:"" help:"File to create for the secret key."`
	JSON bool   `name:"json" help:"Print one JSON object."`
}

// Run implements the subcommand.
func (c *backupKeyCommand) Run(std streams) error {
	public, err := backup.NewKey(c.File)
	if err != nil {
		return err
	}
	if c.JSON {
		return printJSON(std.out, map[string]string{"file": c.File, "public_key": public})
	}
	fmt.Fprintf(std.err, "keep a copy of %s outside the cluster: backups cannot be restored without it. Creating backups needs only this public key:\n", oneLine(c.File))
	_, err = fmt.Fprintln(std.out, public)
	return err
}

func encryption(s backup.Summary) string {
	if s.Key == "" {
		return "not encrypted"
	}
	return "encrypted"
}

func sizeText(bytes int64) string {
	size, units := float64(bytes)/1024, "KMGT"
	for ; size >= 1024 && len(units) > 1; units = units[1:] {
		size /= 1024
	}
	return fmt.Sprintf("%.1f %ciB", size, units[0])
}
