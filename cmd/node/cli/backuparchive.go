package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"writ/internal/services/backup"
	"writ/internal/tools/adminclient"
)

// This file has the backup subcommands that need no cluster.

type backupPlace struct {
	From string `required:"" env:"WRIT_BACKUPS" placeholder:"PLACE" help:"Location of the backups: a directory, or s3://BUCKET/PREFIX."`
}

// list opens and lists the archive. It fails if there is no backup at all, because the location may be
// misspelled.
func (p *backupPlace) list(ctx context.Context, std streams) (*backup.Archive, *backup.Listing, error) {
	archive, err := backup.Open(ctx, backup.Place{URL: p.From, Remark: newTracker(std.err).remark})
	if err != nil {
		return nil, nil, err
	}
	l, err := archive.List(ctx)
	if err == nil && l.Empty() {
		err = fmt.Errorf("there is no backup in %q: give the location that was passed to \"writ backup create --to\"", p.From)
	}
	return archive, l, err
}

// backupPoint selects a backup or a point in time.
type backupPoint struct {
	backupPlace `embed:""`
	KeyFile     string  `env:"WRIT_BACKUP_KEY_FILE" placeholder:"FILE" help:"File with the secret key, if the backup is encrypted."`
	Backup      *string `xor:"point" placeholder:"ID" help:"ID of a backup, from \"writ backup list\". Default: the latest state, including the archived log."`
	At          *string `xor:"point" placeholder:"TIME" help:"Use the latest restore point that contains nothing after this time, e.g. 2026-03-01T14:30:00Z."`
}

// open returns the archive and the restore point that --backup or --at selects. It refuses an empty value of
// either flag, so that an unset shell variable does not select the newest state.
func (p *backupPoint) open(ctx context.Context, progress *tracker) (_ *backup.Archive, point backup.Point, err error) {
	if p.Backup != nil {
		point.ID = strings.Trim(*p.Backup, " /")
		if point.ID == "" {
			return nil, point, usage("--backup is empty: give an ID from \"writ backup list\"")
		}
	}
	if p.At != nil {
		if point.Time, err = time.Parse(time.RFC3339, strings.Replace(strings.ToUpper(strings.TrimSpace(*p.At)), " ", "T", 1)); err != nil || point.Time.IsZero() {
			return nil, point, usage("--at %q: give a date, time and zone, e.g. 2026-03-01T14:30:00Z or 2026-03-01T15:30:00+01:00", *p.At)
		}
	}
	archive, err := backup.Open(ctx, backup.Place{URL: p.From, KeyFile: p.KeyFile, Remark: progress.remark})
	return archive, point, err
}

// unpack unpacks the shards of the restore point into a directory.
func (p *backupPoint) unpack(ctx context.Context, std streams, dir string) (*backup.Cut, error) {
	progress := newTracker(std.err)
	archive, point, err := p.open(ctx, progress)
	if err != nil {
		return nil, err
	}
	return archive.Materialise(ctx, point, dir, progress.follow)
}

// backupReader holds the flags of the subcommands that can read the backup that their flag --from locates.
type backupReader struct {
	Backup  *string `xor:"point" placeholder:"ID" requires:"from" help:"With --from: ID of a backup, from \"writ backup list\". Default: the latest state, including the archived log."`
	At      *string `xor:"point" placeholder:"TIME" requires:"from" help:"With --from: use the latest restore point that contains nothing after this time, e.g. 2026-03-01T14:30:00Z."`
	KeyFile string  `env:"WRIT_BACKUP_KEY_FILE" placeholder:"FILE" help:"With --from: file with the secret key, if the backup is encrypted."`
	Scratch string  `placeholder:"DIR" requires:"from" help:"With --from: directory in which the shards are temporarily unpacked, unencrypted. Default: the system's temporary directory."`
}

// readBackup unpacks a backup into a temporary directory, and calls read with the paths of its shard files.
func (r *backupReader) readBackup(ctx context.Context, std streams, from string, read func(ctx context.Context, cut *backup.Cut, files []string) error) error {
	point := &backupPoint{backupPlace{from}, r.KeyFile, r.Backup, r.At}
	return inScratch(ctx, r.Scratch, "writ-export-", func(ctx context.Context, dir string) error {
		cut, err := point.unpack(ctx, std, dir)
		if err != nil {
			return err
		}
		fmt.Fprintf(std.err, "reading backup %s, cut at %s\n", cut.ID, cut.Until.Format(backup.TimeLayout))
		var files []string
		for _, s := range cut.Shards {
			files = append(files, backup.ShardPath(dir, s.Shard))
		}
		return read(ctx, cut, files)
	})
}

func (p *backupPoint) verify(ctx context.Context, std streams, dir string) (*backup.Cut, backup.Content, error) {
	progress := newTracker(std.err)
	archive, point, err := p.open(ctx, progress)
	if err != nil {
		return nil, backup.Content{}, err
	}
	return archive.Verify(ctx, point, dir, progress.follow)
}

type backupVerifyCommand struct {
	backupPoint `embed:""`
	Scratch     string `placeholder:"DIR" help:"Directory in which the shards are temporarily unpacked, unencrypted. Default: the system's temporary directory."`
	reportFlags `embed:""`
}

func (c *backupVerifyCommand) report(ctx context.Context, std streams) (any, error) {
	var cut *backup.Cut
	var found backup.Content
	began := false // a wrong --scratch says nothing about the backup
	err := inScratch(ctx, c.Scratch, "writ-verify-", func(ctx context.Context, dir string) (err error) {
		began = true
		cut, found, err = c.verify(ctx, std, dir)
		return err
	})
	if err != nil && began {
		return map[string]any{"sound": false, "error": err.Error()}, err
	} else if err != nil {
		return nil, err
	}
	fmt.Fprintf(std.out, "backup %s is intact: checksums, state hashes, recounts and lanes agree\ncut at %s; shards: %d, entities: %d, keys: %d, lanes: %d, events in flight: %d\n",
		cut.ID, cut.Until.Format(backup.TimeLayout), len(cut.Shards), found.Entities, found.Keys, found.Lanes, found.Pending)
	return struct {
		Healthy bool `json:"sound"`
		backup.Summary
		backup.Content
	}{true, cut.Summary(), found}, nil
}

type backupListCommand struct {
	backupPlace `embed:""`
	reportFlags `embed:""`
}

func (c *backupListCommand) report(ctx context.Context, std streams) (any, error) {
	_, l, err := c.list(ctx, std)
	if err != nil {
		return nil, err
	}
	var wrong []error
	for _, line := range l.Damaged {
		wrong = append(wrong, errors.New(line))
	}
	for _, b := range l.Backups {
		if len(b.Missing) > 0 {
			wrong = append(wrong, fmt.Errorf("backup %s needs files that are missing or have the wrong size: %s", b.ID, strings.Join(b.Missing, ", ")))
		}
	}
	table := newTable(std.out, "BACKUP", "CUT", "SIZE", "NEW", "DATA", "ARCHIVED LOG")
	for _, b := range l.Backups {
		var spans []string
		for _, s := range b.Log {
			spans = append(spans, fmt.Sprintf("%s to %s (%s)", s.From.Format(backup.TimeLayout), s.To.Format(backup.TimeLayout), count(s.Points, "point")))
		}
		table.row(b.ID, b.Until.Format(backup.TimeLayout), sizeText(b.Bytes), sizeText(b.NewBytes), encryption(b.Summary), cmp.Or(strings.Join(spans, ", a gap, "), "-"))
	}
	for _, id := range l.Running {
		table.row(id, "not finished")
	}
	return l, errors.Join(append(wrong, table.Flush())...)
}

type retentionFlags struct {
	Keep    int           `placeholder:"N" help:"Keep the newest N backups. With --keep-for, a backup is kept if either flag keeps it. With neither, all are kept."`
	KeepFor time.Duration `placeholder:"168h" help:"Keep the backups that are needed to restore any time within this period."`
}

// Validate is a hook of the parser.
func (f *retentionFlags) Validate() error {
	if f.Keep < 0 || f.KeepFor < 0 {
		return errors.New("--keep and --keep-for must not be negative")
	}
	return nil
}

func (f *retentionFlags) retention() backup.Retention {
	return backup.Retention{Count: f.Keep, Age: f.KeepFor}
}

type backupPruneCommand struct {
	backupPlace    `embed:""`
	retentionFlags `embed:""`
	changeFlags    `embed:""`
}

// plan plans to remove the backups that the flags do not keep. The result of a dry run has only their ids.
func (c *backupPruneCommand) plan(std streams) adminclient.Operation[*backup.Pruned] {
	return func(ctx context.Context, dryRun bool) (*backup.Pruned, error) {
		archive, l, err := c.list(ctx, std)
		switch {
		case err != nil:
			return nil, err
		case dryRun:
			return &backup.Pruned{Removed: c.retention().Expired(l)}, nil
		}
		return archive.Prune(ctx, c.retention())
	}
}

func (c *backupPruneCommand) change(ctx context.Context, std streams) (any, error) {
	pruned, err := c.plan(std).Run(ctx, c.preview)
	switch {
	case err != nil:
		return nil, err
	case c.preview:
		fmt.Fprintln(std.out, "would remove", cmp.Or(strings.Join(pruned.Removed, ", "), "no backup"))
		return map[string][]string{"would_remove": pruned.Removed}, nil
	}
	printPruned(std.out, pruned)
	return pruned, nil
}

func printPruned(out io.Writer, p *backup.Pruned) {
	fmt.Fprintf(out, "removed %s; %s freed\n", cmp.Or(strings.Join(p.Removed, ", "), "no backup"), sizeText(p.Bytes))
	if p.Deferred != "" {
		fmt.Fprintln(out, "some files are left for the next prune:", p.Deferred)
	}
}
