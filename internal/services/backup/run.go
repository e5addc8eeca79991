package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v5"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/base/cron"
	"writ/base/syncutil"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	// announceInterval limits how often the time of the latest recovery point is reported to the cluster, so
	// that these reports do not fill the meta group's log.
	announceInterval = time.Minute
	// The pause after a failed backup doubles from minRetryPause up to maxRetryPause.
	minRetryPause, maxRetryPause = 5 * time.Second, 10 * time.Minute
	// checkInterval is how often Run checks that it still talks to the same cluster.
	checkInterval = 30 * time.Second
	// refusalGrace is how long the cluster must keep rejecting the backup's token or arguments before Run
	// gives up. A rejection can be transient, because a node may briefly pass on another node's rejection,
	// for example when a tunnel between them closes.
	refusalGrace = 5 * time.Second
)

// Schedule returns the time of the next backup, given the time of the last one.
type Schedule func(last time.Time) time.Time

// ParseSchedule parses a duration, or a cron expression in UTC.
func ParseSchedule(text string) (Schedule, error) {
	text = strings.ToLower(strings.TrimSpace(text))
	if d, err := time.ParseDuration(text); err == nil && d >= time.Second {
		return func(last time.Time) time.Time { return last.Add(d) }, nil
	}
	s, err := cron.Parse(text)
	if err != nil {
		return nil, fmt.Errorf("%q is not a valid schedule (%w): write an interval of at least 1s, such as 6h, or five cron fields in UTC, such as '30 2 * * *'", text, err)
	}
	return s.Next, nil
}

// Plan holds the settings of [Archive.Run].
type Plan struct {
	Schedule Schedule
	// LogEvery is the interval between recovery points. If it is 0, the log is not archived.
	LogEvery time.Duration
	// Made is called after each backup. That is a good time to prune old backups.
	Made func(*Cut)
}

// Run makes backups and archives the log between them, until the context ends. The schedule counts from
// the archive's newest backup, so a restart neither skips a backup nor adds one.
//
// Run returns an error if it cannot start, if the cluster keeps refusing it, or if another cluster or history has
// taken the place of the one that it began with. It reports all other failures, and retries.
func (a *Archive) Run(ctx context.Context, o Options, p Plan) error {
	o = o.withDefaults()
	meta, err := o.readMeta(ctx, 0)
	if err != nil {
		return err
	}
	l, last, _, err := a.newest(ctx, o, meta, a.relatesIfAvailable)
	if err != nil {
		return err
	}
	// Run the periodic check of the cluster in its own goroutine, so that it does not wait for a backup that
	// is retrying. If the check fails, it cancels the backups.
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	check := func(ctx context.Context) {
		if err := a.checkCluster(ctx, o, meta.GetClusterId()); err != nil {
			fail(fatalError{err})
		}
	}
	defer repeat(ctx, checkInterval, check)()
	var due time.Time
	var broken <-chan error
	stop := func() {}
	defer func() { stop() }()
	if last != nil {
		last.Meta, last.MetaFile = meta, File{}
		due = p.Schedule(l.Backups[len(l.Backups)-1].Until)
		broken, stop = a.newClient(o, *last).follow(ctx, p.LogEvery, check)
	}
	pauses := backoff.ExponentialBackOff{InitialInterval: minRetryPause, Multiplier: 2, MaxInterval: maxRetryPause}
	for {
		if time.Until(due) > 0 {
			o.Remark("the next backup is due at " + due.UTC().Format(time.RFC3339))
		}
		select {
		case <-ctx.Done():
			return fatalCause(ctx)
		case <-time.After(time.Until(due)):
		case err := <-broken:
			o.Remark(err.Error())
		}
		// While the new backup is made, recovery points continue to be archived for the previous one.
		made, err := a.create(ctx, o)
		if err != nil {
			check(ctx)
		}
		switch _, contradicts := errors.AsType[*contradictionError](err); {
		case ctx.Err() != nil:
			return fatalCause(ctx)
		case contradicts, err != nil && last == nil && !mayPass(err):
			return err
		case err != nil:
			o.Remark(fmt.Sprintf("the backup has failed: %v", err))
			due = time.Now().Add(pauses.NextBackOff())
		default:
			stop()
			last, due = made.cut, p.Schedule(made.cut.Until)
			broken, stop = made.follow(ctx, p.LogEvery, check)
			pauses.Reset()
			p.Made(last)
		}
	}
}

// fatalError wraps an error that ends [Archive.Run]. Run passes it as the cause when it cancels its context.
type fatalError struct{ err error }

func (e fatalError) Error() string { return e.err.Error() }

// fatalCause returns the error with which [Archive.Run] has cancelled its own context, ctx. It returns nil if
// the context was ended by Run's caller instead.
func fatalCause(ctx context.Context) error {
	fatal, _ := errors.AsType[fatalError](context.Cause(ctx))
	return fatal.err
}

// checkCluster returns an error if the backup process cannot continue with its current settings, because the
// cluster's id has changed or the cluster keeps refusing its calls. A cluster that does not answer is not an
// error.
func (a *Archive) checkCluster(ctx context.Context, o Options, id string) error {
	for began := time.Now(); ; {
		call, cancel := context.WithTimeout(ctx, callTimeout)
		res, err := o.Cluster.ReadMeta(call, &nodev1.ReadMetaRequest{})
		cancel()
		switch found := res.GetMeta().GetClusterId(); {
		case found != "" && found != id:
			return a.errOtherCluster(id, found)
		case !refused(err):
			return nil
		case time.Since(began) >= refusalGrace:
			return err
		case !syncutil.Sleep(ctx, refusalGrace/10):
			return nil
		}
	}
}

// mayPass reports whether a backup has failed because of a problem in the cluster that may be temporary. A
// refused call counts as temporary here, because [Archive.checkCluster] detects a lasting refusal.
func mayPass(err error) bool {
	_, gap := errors.AsType[*gapError](err)
	return gap || transient(err) || refused(err) && status.Code(err) != codes.InvalidArgument
}

// refused reports whether the cluster has rejected a call for its token or its arguments.
func refused(err error) bool {
	code := status.Code(err)
	return code == codes.Unauthenticated || code == codes.PermissionDenied || code == codes.InvalidArgument
}

// follow starts archiving recovery points (the log entries since the previous cut) in the background, at the
// given interval. If the archived log cannot be continued without a gap, archiving ends and the reason is
// sent on the returned channel. If only nodes that do not answer may have the entries, the reason is sent too,
// but archiving goes on. The callback "check" is called whenever the cluster rejects a call.
//
// The returned function "stop" ends the archiving, and tells the nodes that they may trim their logs. If the
// context has ended, it does not tell them, because the backup process may be restarting and would then still
// need the logs.
func (c *client) follow(running context.Context, every time.Duration, check func(context.Context)) (_ <-chan error, stop func()) {
	if every == 0 {
		c.release(running)
		return nil, func() {}
	}
	broken := make(chan error, 1)
	report := func(err error) {
		select {
		case broken <- err:
		default: // a new backup is already due
			c.Remark(err.Error())
		}
	}
	ctx, cancel := context.WithCancel(running)
	var announced time.Time
	stopKeeping := repeat(ctx, keepInterval, c.keep)
	stopPoints := repeat(ctx, every, func(ctx context.Context) {
		err := c.point(ctx)
		if refused(err) {
			check(ctx)
		}
		switch lacks, gap := errors.AsType[*gapError](err); {
		case ctx.Err() != nil:
		case gap && len(lacks.silent) > 0:
			report(fmt.Errorf("the log is archived only up to %s: %w; they are asked again while a new backup is made", c.cut.Until.Format(TimeLayout), err))
		case gap, errors.Is(err, fs.ErrNotExist), errors.Is(err, errCorrupt):
			report(fmt.Errorf("the archived log has a gap from %s on: %w; a new backup closes the gap", c.cut.Until.Format(TimeLayout), err))
			cancel()
		case err != nil:
			c.Remark(fmt.Sprintf("the log is archived only up to %s: %v", c.cut.Until.Format(TimeLayout), err))
		case time.Since(announced) > announceInterval:
			announced = time.Now()
			c.announce(ctx, &nodev1.BackupTimes{Log: c.cut.Time.UnixNano()})
		}
	})
	return broken, func() {
		cancel()
		stopPoints()
		stopKeeping()
		if running.Err() == nil {
			c.release(running)
		}
	}
}

// point archives a new recovery point, which consists of the log entries since the previous cut. After an
// error, c.cut is unchanged.
func (c *client) point(ctx context.Context) error {
	// Check that the backup that this recovery point extends still exists. Another process may have pruned
	// the backup, and a recovery point is useless without it.
	if _, err := c.archive.readManifest(ctx, c.cut.Backup, c.cut.Backup); err != nil {
		return err
	}
	next := c.archive.newClient(c.Options, *c.cut)
	next.cut.After, next.cut.Logs = c.cut.ID, nil
	if err := next.advance(ctx); err != nil {
		return err
	}
	// Check that each shard's log still has the entry at which the previous cut ended. Do this after
	// next.advance and not before, because that call can wait for the cluster. Meanwhile, the cluster may
	// restart from older data directories, which lack the entry.
	if err := parallel(ctx, len(c.cut.Shards), func(ctx context.Context, i int) error {
		before := c.cut.Shards[i]
		if now := next.cut.shard(before.Shard); now.Index == before.Index && bytes.Equal(now.Entry, before.Entry) {
			return nil // no check is needed, because next.advance has just read the same entry
		}
		return c.continues(ctx, before)
	}); err != nil {
		return err
	}
	for _, s := range slices.Concat(next.cut.Sealed, next.cut.Shards) {
		next.cut.shard(s.Shard).File = File{}
	}
	next.cut.ID = newID(next.cut.Until)
	if err := c.archive.writeManifest(ctx, next.cut); err != nil {
		return err
	}
	c.cut = next.cut
	c.want()
	return nil
}
