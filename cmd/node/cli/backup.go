package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"google.golang.org/grpc"

	"writ/internal/backup"
	nodev1 "writ/proto/writ/node/v1"
)

type backupCommand struct {
	Create   backupCreateCommand  `cmd:"" help:"Back a running cluster up, into a directory or an S3 bucket."`
	Schedule backupRunCommand     `cmd:"" name:"run" help:"Make backups by a schedule, and archive the log between them, until stopped."`
	List     backupListCommand    `cmd:"" help:"List backups, and the times that can be restored."`
	Verify   backupVerifyCommand  `cmd:"" help:"Check all data of a backup, without a cluster; exit 1 unless it is sound."`
	Restore  backupRestoreCommand `cmd:"" help:"Make the first data directory of a new cluster from a backup, or from a point in time."`
	Prune    backupPruneCommand   `cmd:"" help:"Remove old backups, and what unfinished ones have left."`
	Key      backupKeyCommand     `cmd:"" help:"Make a key to encrypt backups with."`
}

// backupFlags say how backups are made.
type backupFlags struct {
	target         `embed:""`
	To             string  `required:"" env:"WRIT_BACKUPS" placeholder:"PLACE" help:"A directory on this machine, or s3://BUCKET/FOLDER with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and, if not at AWS, AWS_ENDPOINT_URL."`
	KeyFile        *string `env:"WRIT_BACKUP_KEY_FILE" placeholder:"FILE" help:"Encrypt with the first key in this file; its public half will do."`
	Full           bool    `help:"Copy all shards, and take nothing over from earlier backups."`
	Share          uint32  `default:"10" help:"Percent of one processor that copying takes on a busy node; 100: no rests."`
	retentionFlags `embed:""`
	JSON           bool `name:"json" help:"Print one JSON object for a backup."`
}

// with opens the archive and the connection for a subcommand.
func (c *backupFlags) with(ctx context.Context, std streams, do func(*backup.Archive, backup.Options) error) error {
	place := backup.Place{URL: c.To}
	if c.KeyFile != nil {
		if place.KeyFile = *c.KeyFile; place.KeyFile == "" { // as from a variable that is not set
			return usage("--key-file is empty: name a file, or leave it out for a backup that is not encrypted")
		}
	}
	if c.Share < 1 || c.Share > 100 {
		return usage("--share is %d: it must be from 1 to 100", c.Share)
	}
	if _, err := c.retention(); err != nil {
		return err
	}
	archive, err := backup.Open(ctx, place)
	if err != nil {
		return err
	}
	conn, shut, err := c.connect(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		s, err := nodev1.NewAdminServiceClient(conn).Status(ctx, &nodev1.StatusRequest{})
		return cmp.Or(err, knowsShards(s))
	})
	if err != nil {
		return err
	}
	defer shut()
	return do(archive, backup.Options{
		Cluster: nodev1.NewBackupServiceClient(conn), Full: c.Full, Share: c.Share,
		Progress: backupProgress(std.err, isTerminal(std.err)), Remark: func(text string) { fmt.Fprintln(std.err, oneLine(text)) },
	})
}

// made prunes behind a backup, and tells of both.
func (c *backupFlags) made(ctx context.Context, out io.Writer, archive *backup.Archive, cut *backup.Cut) error {
	var pruned *backup.Pruned
	rules, err := c.retention()
	if rules != (backup.Retention{}) {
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
	fmt.Fprintf(out, "it holds every command answered before %s\n", s.Time.Format(backup.TimeLayout))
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
		return c.made(ctx, std.out, archive, cut)
	})
}

type backupRunCommand struct {
	backupFlags `embed:""`
	Schedule    string        `default:"24h" help:"Time between backups, or five fields of cron in UTC, as '30 2 * * *'. One that was missed is made at once."`
	LogEvery    time.Duration `placeholder:"10s" help:"Archive the log, with a point to restore this often: 1s to 1m."`
}

// Run implements the subcommand.
func (c *backupRunCommand) Run(ctx context.Context, std streams) error {
	schedule, err := backup.ParseSchedule(c.Schedule)
	if err != nil {
		return usage("--schedule: %v", err)
	}
	if c.LogEvery != 0 && (c.LogEvery < time.Second || c.LogEvery > backup.MaxLogEvery) {
		return usage("--log-every is %v: it must be from 1s to 1m, since the nodes keep their logs meanwhile", c.LogEvery)
	}
	return c.with(ctx, std, func(archive *backup.Archive, o backup.Options) error {
		return archive.Run(ctx, o, backup.Plan{Schedule: schedule, LogEvery: c.LogEvery, Made: func(cut *backup.Cut) {
			if err := c.made(ctx, std.out, archive, cut); err != nil {
				o.Remark(err.Error())
			}
		}})
	})
}

type backupKeyCommand struct {
	File string `arg:"" help:"A new file for the secret key."`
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
	fmt.Fprintf(std.err, "keep a copy of %s away from the cluster: nothing is restored without it. To make backups its public half will do:\n", oneLine(c.File))
	_, err = fmt.Fprintln(std.out, public)
	return err
}

// backupProgress tells in a line now and then. On a terminal the next output, which is
// longer, takes the line's place.
func backupProgress(w io.Writer, terminal bool) func(backup.Progress) {
	every, end := meterEvery, "\n"
	if terminal {
		every, end = 200*time.Millisecond, strings.Repeat(" ", 8)+"\r"
	}
	last := time.Now()
	return func(p backup.Progress) {
		if time.Since(last) >= every {
			last = time.Now()
			fmt.Fprintf(w, "%s: %d of %d, %.0f %%%s", p.Step, int(p.Done), p.Total, 100*p.Done/float64(p.Total), end)
		}
	}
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
