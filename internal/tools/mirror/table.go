package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
)

const (
	// unaltered is appended to the stored fingerprint while readers keep the table from getting that version's columns.
	unaltered = " unaltered"
	// reasonEmpty is the reason for a copy that only confirms that a kind has no entities, unless it has some.
	reasonEmpty = "the table is empty"
)

var (
	errConflict = errors.New("another process has moved the cursor")
	errGap      = errors.New("the stream may have missed entities that were purged")
	errDamaged  = errors.New("a table was changed in PostgreSQL")
	errTaken    = errors.New("is not a mirror's table: rename it, or choose another --schema")
)

// progress is a kind's row in the table _cursors.
type progress struct {
	// revision counts the changes of the row, because a cursor can recur.
	revision int64
	cursor   string
	// activity is as in [ownership], and is set only by a read.
	activity int64
	// gap is the time for which the stream may not have delivered deletions.
	gap time.Duration
	// copying is set while the stream's rows go to the pending table.
	copying     bool
	fingerprint string
	provisional bool
	layout      layout
	marks       marks
	// lag is nil until the table has been complete.
	lag      *time.Duration
	problems int64
	// failure is the error of the last attempt, if it had one.
	failure string
}

// marks is what a commit notes to recognize its cluster and its tables. It shares the column "layout", because
// a new column would have to wait for the readers of _cursors.
type marks struct {
	// Revision differs from that of the progress if a mirror of 0.7.0 has written since.
	Revision int64  `json:"revision"`
	Lineage  string `json:"lineage"`
	// File and PendingFile are those of the [shape].
	File        uint32 `json:"file"`
	PendingFile uint32 `json:"pending_file"`
	// Filled is set if the table has a row.
	Filled bool `json:"filled"`
	// Refused is the number of rows in the pending table, except during a copy.
	Refused int64 `json:"refused"`
}

// damage says how users have changed the tables so that only a copy can repair them, or is empty.
func (p progress) damage(now shape) string {
	types := now.types()
	switch {
	case !now.IsTable || slices.ContainsFunc(p.layout.Columns, func(c column) bool { return types[c.Name] != c.Type }):
		return "a table or column was changed in PostgreSQL"
	case (p.copying || p.marks.Refused > 0) && now.PendingFile != p.marks.PendingFile:
		return "the pending rows were removed in PostgreSQL"
	case !p.copying && (now.file != p.marks.File || (p.marks.Filled && !now.filled)):
		return "the table was emptied or rewritten in PostgreSQL"
	}
	return ""
}

// table is the table of one kind. It is not safe for concurrent use.
type table struct {
	db   *database
	kind *kind
	// at is what this process last read or wrote.
	at  progress
	log *slog.Logger

	retries retries
	// blockers are the transactions that have kept the table from being altered.
	blockers []holder
	// refusedCopy says why the last merge was undone.
	refusedCopy error
}

func (t *table) name() string        { return t.db.name(shorten(t.kind.name)) }
func (t *table) pendingName() string { return t.db.name(shorten("_pending_" + t.kind.name)) }

func (t *table) isUnaltered() bool { return t.at.fingerprint == t.kind.fingerprint+unaltered }

// obstacle says why the table is incomplete although its commits succeed, or is nil.
func (t *table) obstacle() error {
	if t.isUnaltered() {
		return fmt.Errorf("%s gets changes only in its existing columns: altering it waits for a lock of %s", t.name(), describeHolders(t.blockers))
	}
	return t.refusedCopy
}

// queryer is a transaction or a pool.
type queryer interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

// read returns the stored progress. The suffix ends the query.
func (t *table) read(ctx context.Context, from queryer, suffix string) (p progress, err error) {
	err = from.QueryRow(ctx, `SELECT revision, cursor, clock_timestamp() - cursor_time, copying, fingerprint, provisional, layout, layout,
		clock_timestamp() - complete_at, problems, coalesce(error, ''), `+activityExpression+` FROM `+t.db.name("_cursors")+` WHERE kind = $1 `+suffix, t.kind.name).
		Scan(&p.revision, &p.cursor, &p.gap, &p.copying, &p.fingerprint, &p.provisional, &p.layout, &p.marks, &p.lag, &p.problems, &p.failure, &p.activity)
	return p, err
}

// lock locks the cursor until the transaction ends. It fails unless the cursor is the one that t began from.
func (t *table) lock(ctx context.Context, tx pgx.Tx) (progress, error) {
	p, err := t.read(ctx, tx, "FOR UPDATE")
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		err = errDamaged
	case err != nil:
	case p.revision > t.at.revision:
		err = errConflict
	case p.revision < t.at.revision || p.cursor != t.at.cursor: // a failover has lost commits, or a user has cleared the cursor
		err = errDamaged
	}
	return p, err
}

// tooLong reports whether a gap allows for a purge. A negative gap means that PostgreSQL's clock was set back.
func (t *table) tooLong(gap time.Duration) bool { return gap > t.kind.maxGap || gap < -time.Second }

// open reads the progress, and creates or alters the table. If the stream cannot continue from the stored cursor,
// or if that is the cursor "unusable", it begins a copy from the cursor that "first" returns.
func (t *table) open(ctx context.Context, unusable string, first func(context.Context) (string, error)) error {
	if err := t.db.create(ctx); err != nil {
		return err
	}
	var reason string
	var taken error
	err := t.db.transact(ctx, func(tx pgx.Tx) (err error) {
		if _, err := tx.Exec(ctx, "INSERT INTO "+t.db.name("_cursors")+" (kind, table_name) VALUES ($1, $2) ON CONFLICT DO NOTHING",
			t.kind.name, shorten(t.kind.name)); err != nil {
			return err
		}
		if t.at, err = t.read(ctx, tx, "FOR UPDATE"); err != nil {
			return err
		}
		if t.at.fingerprint == "" { // a user has dropped the other cluster's table, if there was one
			t.db.cursors.Delete(t.kind.name)
		}
		last := t.db.lastCursor(t.kind.name, t.at.cursor)
		if !t.kind.origin.mayWrite(t.at.cursor, t.at.marks.Lineage) {
			return t.db.unrelated(t.kind.origin, t.at.cursor, t.kind.name)
		}
		if t.kind.origin.isForeign(last) && t.kind.unresumed {
			return unresumed(t.kind.origin, last)
		}
		if t.kind.origin.isForeign(last) && !t.db.isAbandoned(t.kind.name, t.at.activity) {
			return owned(t.kind.origin, last)
		}
		now, err := t.inspect(ctx, tx)
		if err != nil {
			return err
		}
		if now.Exists && (!now.IsTable || t.at.fingerprint == "") {
			taken = fmt.Errorf("%s exists, and %w", t.name(), errTaken)
			return nil // the kind's row commits, so that _status can show the error
		}
		if reason, err = t.reasonToCopy(ctx, tx, now, unusable); err != nil || (reason == "" && !t.isUnaltered()) {
			return err
		}
		cursor, err := first(ctx)
		if err != nil {
			return err
		}
		columns, altered, err := t.alter(ctx, tx, now)
		if err != nil || (reason == "" && !altered) {
			return err
		}
		reason = cmp.Or(reason, "the table has got its new columns")
		return t.beginCopy(ctx, tx, now, cursor, columns, altered)
	})
	if err == nil && reason != "" && reason != reasonEmpty {
		t.log.Info("copying all entities", slog.String("reason", reason))
	}
	return cmp.Or(err, taken)
}

// reasonToCopy says why the stream cannot continue from the stored cursor, or is empty.
func (t *table) reasonToCopy(ctx context.Context, tx pgx.Tx, now shape, unusable string) (string, error) {
	switch at := t.at; {
	case at.fingerprint == "":
		return "the table is new", nil
	case (at.fingerprint != t.kind.fingerprint && !t.isUnaltered()) || (at.provisional && !t.kind.provisional):
		return "a deploy has changed the kind", nil
	case at.cursor == "":
		return "the cursor was cleared", nil
	case at.cursor == unusable, t.kind.origin.isForeign(at.cursor):
		return "the cursor is no longer valid", nil
	case t.tooLong(at.gap):
		return errGap.Error(), nil
	case at.marks.Revision != at.revision && now.IsTable:
		if reason, err := t.adopt(ctx, tx, now); reason != "" || err != nil {
			return reason, err
		}
	}
	return t.at.damage(now), nil
}

// alter creates the table or gives it the kind's columns, and returns its layout. If readers prevent that, it
// returns false, and the layout that makes the best of the existing columns.
func (t *table) alter(ctx context.Context, tx pgx.Tx, now shape) (columns layout, altered bool, err error) {
	if !now.Exists {
		if _, err := tx.Exec(ctx, "CREATE TABLE "+t.name()+" (tenant text, id text, version bigint NOT NULL, PRIMARY KEY (tenant, id))"); err != nil {
			return layout{}, false, err
		}
		if now, err = t.inspect(ctx, tx); err != nil {
			return layout{}, false, err
		}
	}
	// While ALTER TABLE waits for a long query, it blocks all other readers. So it gives up sooner than other statements.
	if _, err := tx.Exec(ctx, "SET LOCAL lock_timeout = '1s'; SET LOCAL statement_timeout = 0"); err != nil {
		return layout{}, false, err
	}
	change := alteration{tx: tx, table: t.name(), existing: now, log: t.log}
	err = savepoint(ctx, tx, func() (err error) {
		columns, err = change.apply(ctx, t.at.layout, t.kind.state.Descriptor())
		return err
	})
	if !hasCode(err, lockNotAvailable) {
		return columns, true, err
	}
	t.blockers, err = t.users(ctx, tx)
	return change.without(t.at.layout, t.kind.state.Descriptor()), false, err
}

func (t *table) beginCopy(ctx context.Context, tx pgx.Tx, now shape, cursor string, columns layout, altered bool) (err error) {
	rows := pending{tx, t.pendingName()}
	if now.PendingFile == 0 {
		now.PendingFile, err = rows.create(ctx)
	} else {
		err = rows.reset(ctx)
	}
	if err != nil {
		return err
	}
	if _, err := tx.Exec(ctx, "DELETE FROM "+t.db.name("_problems")+" WHERE kind = $1", t.kind.name); err != nil {
		return err
	}
	next := progress{revision: t.at.revision + 1, cursor: cursor, copying: true, fingerprint: t.kind.fingerprint, layout: columns}
	next.marks = marks{Revision: next.revision, Lineage: t.kind.origin.lineage(), PendingFile: now.PendingFile}
	if now.filled { // readers still see the former rows
		next.lag = t.at.lag
	}
	if !altered {
		next.fingerprint += unaltered
	}
	t.at = next
	_, err = tx.Exec(ctx, "UPDATE "+t.db.name("_cursors")+` SET revision = $2, cursor = $3, cursor_time = clock_timestamp(), copying = true,
		fingerprint = $4, provisional = $5, layout = $6::jsonb || $7::jsonb, problems = 0, complete_at = CASE WHEN $8 THEN complete_at END WHERE kind = $1`,
		t.kind.name, next.revision, cursor, next.fingerprint, t.kind.provisional, columns, next.marks, next.lag != nil)
	return err
}

// noteError shows an error in the view _status, if PostgreSQL answers.
func (d *database) noteError(ctx context.Context, kind string, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, _ = d.pool.Exec(ctx, "UPDATE "+d.name("_cursors")+" SET error = $2 WHERE kind = $1", kind, printable(err.Error())) // it is also logged
}
