package postgres

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"writ/connectors"
)

// previewTimeout limits the count of the rows that a seek skips and repeats, which scans the table.
const previewTimeout = 5 * time.Second

// validity says what a position still tells about the rows of a table.
type validity int

const (
	intact      validity = iota // it tells which rows were read
	lostCommits                 // it does so for the rows that have survived, but later rows can look as if they were read
	foreign                     // its transaction ids mean nothing here
)

// seek moves the position from "old" to the given place, such as "latest". The committed rows before that place then
// count as read, unless the place is an id and the server has lost commits.
func (c *cursor) seek(ctx context.Context, old position, to string) error {
	first, err := firstID(to)
	if err != nil {
		return err
	}
	return c.view(ctx, func(ctx context.Context, t *tableState) error {
		c.at, c.sought = position{origin: t.origin, epoch: connectors.RestoreEpoch(ctx)}, true
		c.noteLog(t)
		switch to {
		case "earliest":
		case "latest":
			c.at.done, c.at.reading = t.snapshot(0), t.snapshot(0)
		default:
			if err := c.seekID(ctx, t, old, first); err != nil {
				return err
			}
		}
		return c.findAnchors(ctx, t)
	})
}

func (c *cursor) seekID(ctx context.Context, t *tableState, old position, first int64) error {
	// If only unread rows were lost, the position fits again once the server has reused their transaction ids. That
	// must not change the meaning of a seek, perhaps between its preview and its confirmation.
	lostEarlier := old.origin.restarted(t.origin) && (connectors.Stopped(ctx) || t.promotedBefore(old.wal))
	switch state, err := c.validityOf(ctx, t, old); {
	case err != nil:
		return err
	case state == lostCommits, state == intact && lostEarlier:
		return c.keepSurvivors(ctx, t, old, first)
	}
	c.at.reading, c.at.id = t.snapshot(0), first-1
	return nil
}

// keepSurvivors moves the position past those rows below the id "first" that were read at "old", and past no others.
// The server reuses only transaction ids above those of all surviving rows, so it is enough to cut the snapshots there.
func (c *cursor) keepSurvivors(ctx context.Context, t *tableState, old position, first int64) error {
	kept := fmt.Sprintf("(%s and id < %d)", old.readSQL(), first)
	last, err := c.readAnchor(ctx, t, kept+" order by o.txid desc", false)
	if err != nil || last.txid == 0 {
		return err
	}
	c.at.done = old.done.below(last.txid + 1)
	c.at.reading = old.reading.below(last.txid + 1)
	c.at.id = min(first-1, old.highest.id)
	if !c.at.done.covers(c.at.reading) {
		c.at.id = min(c.at.id, old.id)
	}
	// If "first" lies among the surviving rows, their transactions are no longer done.
	var reopened int64
	query := fmt.Sprintf("select coalesce(min(txid::text::int8), %d) from %s where id > %d and %s",
		int64(math.MaxInt64), t.quoted, min(first-1, old.highest.id), c.at.done.inside())
	if err := c.conn.QueryRow(ctx, query).Scan(&reopened); err != nil {
		return err
	}
	c.at.done = c.at.done.below(reopened)
	return nil
}

// validityOf compares a stored position with the table.
func (c *cursor) validityOf(ctx context.Context, t *tableState, old position) (validity, error) {
	trial := &cursor{conn: c.conn, strict: c.strict, at: old}
	if err := trial.verify(ctx, t); !errors.Is(err, connectors.ErrStopped) {
		return intact, err
	}
	was, is := old.origin, t.origin
	if !was.restarted(is) || changed(was.table, is.table) || was.moved(is) && !t.upgradedSince(&old) {
		return foreign, nil
	}
	survivor, err := c.readAnchor(ctx, t, old.readSQL(), false)
	if err != nil || survivor.txid != 0 {
		return lostCommits, err
	}
	// No row that was read is left. That is also so if the rows were reloaded or renumbered, and they must not repeat then.
	row, err := c.readAnchor(ctx, t, fmt.Sprintf("id = %d", old.highest.id), true)
	if was.moved(is) || changed(was.file, is.file) || row.txid != 0 && old.highest.sameContent(row) {
		return foreign, err
	}
	return lostCommits, err
}

// CountSeek implements [connectors.SeekCounter].
func (r *reader) CountSeek(ctx context.Context, before, after map[string]string) (counts connectors.SeekCounts, err error) {
	old, badOld := storedPosition(before)
	next, badNext := storedPosition(after)
	if err := errors.Join(badOld, badNext); err != nil {
		return counts, err
	}
	c, err := r.connect(ctx)
	if err != nil {
		return counts, err
	}
	defer c.close(ctx)
	err = c.view(ctx, func(ctx context.Context, t *tableState) error {
		if err := c.limitStatements(ctx, previewTimeout); err != nil {
			return err
		}
		state, err := c.validityOf(ctx, t, old)
		if err != nil {
			return err
		}
		read, maybeRead := old.passedSQL(), old.passedSQL()
		switch state {
		case intact:
		case lostCommits:
			read, maybeRead = old.readSQL(), old.readSQL()
		case foreign:
			read, maybeRead = "false", fmt.Sprintf("id <= %d", max(old.highest.id, old.id))
		}
		counts.Estimated = state != intact
		query := fmt.Sprintf("select count(*) filter (where %[1]s and not %[2]s), count(*) filter (where not %[1]s and %[3]s) from %[4]s",
			next.passedSQL(), read, maybeRead, t.quoted)
		return c.conn.QueryRow(ctx, query).Scan(&counts.Skipped, &counts.Repeated)
	})
	return counts, err
}

// storedPosition returns the position of a source, which is blank if none is stored or it is malformed.
func storedPosition(positions map[string]string) (position, error) {
	if positions[outboxStream] == "" {
		return position{}, nil
	}
	p, err := parsePosition(positions[outboxStream])
	if err != nil {
		return position{}, err
	}
	return p, nil
}
