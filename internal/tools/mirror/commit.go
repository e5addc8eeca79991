package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	writv1 "writ/proto/writ/v1"
)

// maxValues bounds the values that are decoded at a time. The size of a batch does not, because defaults take no space
// in it.
const maxValues = 50_000

var errWouldEmpty = errors.New("the copy would leave the table empty, so it waits until a row fits")

// batch is a part of a change stream.
type batch struct {
	entities []*writv1.Entity
	bytes    int
	cursor   string
	// complete is the time up to which the stream has delivered all changes. It is zero until it has caught up.
	complete time.Time
}

// transaction stores one batch.
type transaction struct {
	*table
	tx      pgx.Tx
	now     shape
	writer  writer
	pending pending
	// next becomes the table's progress.
	next progress
	// added is set once rows have been added to the pending table.
	added bool
	// scope is the result of [retries.scope].
	scope retryScope
}

// commit stores a batch together with its cursor. A complete batch also ends a copy, or retries the refused rows.
func (t *table) commit(ctx context.Context, b batch, states converter) error {
	t.retries.changed = t.retries.changed || len(b.entities) > 0
	unsettled := !b.complete.IsZero() && (t.at.copying || t.at.marks.Refused > 0)
	settles := unsettled && t.retries.due()
	if !settles {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, statementTimeout)
		defer cancel()
	}
	c := transaction{table: t}
	began := time.Now()
	err := t.db.transact(ctx, func(tx pgx.Tx) error {
		if err := c.begin(ctx, tx); err != nil {
			return err
		}
		if unsettled {
			if err := t.retries.checkRules(ctx, tx, t.name()); err != nil {
				return err
			}
			c.scope = t.retries.scope()
		}
		// A copy that has taken too long is still merged, or it might never be. The next commit then begins another.
		missed := t.tooLong(c.next.gap)
		if missed && !c.next.copying {
			return errGap
		}
		for entities := range slices.Chunk(b.entities, max(1, maxValues/(1+len(t.at.layout.Columns)))) {
			if err := c.write(ctx, states.rows(entities)); err != nil {
				return err
			}
		}
		if err := c.finish(ctx, settles); err != nil {
			return err
		}
		// Look again only after writing, so that a user's concurrent DELETE does not pass for the mirror's own work.
		if settles || len(b.entities) > 0 {
			var err error
			if c.now.filled, err = c.isFilled(ctx, tx); err != nil {
				return err
			}
		}
		return c.storeProgress(ctx, b, missed)
	})
	if err != nil {
		return err
	}
	if settles && (c.next.copying || c.next.marks.Refused > 0) {
		t.retries.attempted(began, c.scope, t.at.copying)
	}
	if c.next.marks.Refused < t.at.marks.Refused {
		t.retries.linkPause = 0
	}
	if !c.next.copying {
		t.retries.refused = c.next.marks.Refused
	}
	t.at = c.next
	return nil
}

// begin locks the cursor, and checks that the tables are as the last commit has left them.
func (c *transaction) begin(ctx context.Context, tx pgx.Tx) (err error) {
	c.tx = tx
	if c.next, err = c.lock(ctx, tx); err != nil {
		return err
	}
	c.next.marks = c.at.marks
	if c.now, err = c.inspect(ctx, tx); err != nil {
		return err
	}
	if c.at.damage(c.now) != "" {
		return errDamaged
	}
	c.writer = newWriter(c.name(), c.at.layout, c.now)
	c.pending = pending{tx, c.pendingName()}
	return nil
}

// write stores rows in the user's table, or else in the pending table.
func (c *transaction) write(ctx context.Context, rows []*row) (err error) {
	if err := c.report(ctx, rows); err != nil {
		return err
	}
	rows = slices.DeleteFunc(rows, func(r *row) bool { return !r.storable() })
	if len(rows) == 0 {
		return nil
	}
	if c.now.Restricted {
		if err := c.checkPolicies(ctx, c.tx, rows); err != nil {
			return err
		}
	}
	if !c.next.copying && !c.added && c.next.marks.Refused == 0 { // otherwise the pending table may have an older state
		if written, err := c.writer.write(ctx, c.tx, rows); written || err != nil {
			return err
		}
	}
	if c.now.PendingFile == 0 {
		if c.now.PendingFile, err = c.pending.create(ctx); err != nil {
			return err
		}
	}
	c.added = true
	return c.pending.add(ctx, rows)
}

// report replaces the problems of the rows' entities.
func (c *transaction) report(ctx context.Context, rows []*row) error {
	var all, troubled keyArrays
	var problems []string
	for _, r := range rows {
		if c.next.problems > 0 {
			all.add(r.key)
		}
		if len(r.problems) > 0 {
			troubled.add(r.key)
			problems = append(problems, r.problem())
		}
	}
	table := c.db.name("_problems")
	if len(all.ids) > 0 {
		done, err := c.tx.Exec(ctx, "DELETE FROM "+table+" WHERE kind = $1 AND (tenant, id) IN (SELECT * FROM unnest($2::text[], $3::text[]))",
			c.kind.name, all.tenants, all.ids)
		if err != nil {
			return err
		}
		c.next.problems -= done.RowsAffected()
	}
	if len(problems) == 0 {
		return nil
	}
	done, err := c.tx.Exec(ctx, "INSERT INTO "+table+" SELECT $1, * FROM unnest($2::text[], $3::text[], $4::text[]) ON CONFLICT DO NOTHING",
		c.kind.name, troubled.tenants, troubled.ids, problems)
	c.next.problems += done.RowsAffected()
	return err
}

// finish moves rows from the pending table to the user's table: all of them if "settles" is set, and otherwise
// those of this batch, except during a copy.
func (c *transaction) finish(ctx context.Context, settles bool) (err error) {
	switch {
	case settles && c.next.copying:
		err = c.merge(ctx)
	case settles:
		if err = c.pending.retry(ctx, c.scope); err == nil {
			c.next.marks.Refused, _, err = c.pending.apply(ctx, c.writer, !c.now.Cascades)
		}
	case c.added && !c.next.copying:
		c.next.marks.Refused, _, err = c.pending.apply(ctx, c.writer, !c.now.Cascades)
	}
	if err == nil && c.now.HasLegacyStaging {
		_, err = dropUnlessUsed(ctx, c.tx, c.legacyStaging())
	}
	if err != nil || c.next.copying || c.now.PendingFile == 0 {
		return err
	}
	applied := settles || c.added
	if applied {
		if c.next.problems, err = c.pending.report(ctx, c.db.name("_problems"), c.kind.name); err != nil {
			return err
		}
	}
	if c.next.marks.Refused == 0 {
		if dropped, err := dropUnlessUsed(ctx, c.tx, c.pending.name); dropped || err != nil {
			return err
		}
	}
	if applied {
		return c.pending.removeApplied(ctx)
	}
	return nil
}

// merge ends a copy: it makes the user's table equal to the pending table, without blocking readers. If that would
// leave nothing of a table that had rows, it applies only the deletions, and the copy remains.
func (c *transaction) merge(ctx context.Context) error {
	if err := c.pending.addDeletions(ctx, c.name()); err != nil {
		return err
	}
	err := savepoint(ctx, c.tx, func() error {
		refused, example, err := c.pending.apply(ctx, c.writer, !c.now.Cascades)
		if err != nil {
			return err
		}
		c.retries.refused = refused
		filled, err := c.isFilled(ctx, c.tx)
		if err == nil && c.now.filled && !filled && refused > 0 {
			return fmt.Errorf("%w: change the constraint, or the entities: %s", errWouldEmpty, example)
		}
		c.next.marks.Refused = refused
		return err
	})
	if errors.Is(err, errWouldEmpty) {
		c.refusedCopy = err
		return c.pending.applyDeletions(ctx, c.writer)
	}
	c.next.copying = false
	c.refusedCopy = nil
	return err
}

// storeProgress moves the cursor. If "missed" is set, the time of the cursor stays behind.
func (c *transaction) storeProgress(ctx context.Context, b batch, missed bool) error {
	next := &c.next
	next.revision++
	next.cursor = b.cursor
	next.marks.Revision = next.revision
	next.marks.Lineage = c.kind.origin.lineage()
	next.marks.Filled = c.now.filled
	next.marks.File = c.now.file
	next.marks.PendingFile = c.now.PendingFile
	var delay *time.Duration
	if !b.complete.IsZero() {
		delay = new(max(0, time.Since(b.complete)))
	}
	var unresolved string
	if delay == nil && len(b.entities) == 0 { // each retry begins with such a batch, which succeeds even behind a lock
		unresolved = next.failure
	}
	next.failure = ""
	next.lag = delay
	if obstacle := c.obstacle(); obstacle != nil {
		next.failure = printable(obstacle.Error())
		next.lag = nil
	}
	_, err := c.tx.Exec(ctx, "UPDATE "+c.db.name("_cursors")+` SET revision = $2, cursor = $3, copying = $4, problems = $5, error = nullif($6, ''),
		layout = layout || $7::jsonb, complete_at = coalesce(clock_timestamp() - $8::interval, complete_at),
		cursor_time = coalesce(CASE WHEN NOT $10 THEN clock_timestamp() - $9::interval END, cursor_time) WHERE kind = $1`,
		c.kind.name, next.revision, next.cursor, next.copying, next.problems, cmp.Or(next.failure, unresolved), next.marks, next.lag, delay, missed)
	return err
}
