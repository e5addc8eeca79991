package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	writv1 "writ/proto/writ/v1"
)

// maxValues bounds the values that are decoded at a time. The size of a batch does not, because defaults take no
// space in it.
const maxValues = 50_000

var (
	errConflict = errors.New("another process has moved the cursor")
	errGap      = errors.New("the stream may have missed entities that were purged")
	errMerge    = errors.New("PostgreSQL has refused the copy")
)

// progress is a kind's row in the table _cursors.
type progress struct {
	// revision counts the changes of the row, because a cursor can recur.
	revision int64
	cursor   string
	// gap is the time for which the stream may not have delivered deletions.
	gap time.Duration
	// copying is set while the stream's rows go to the staging table.
	copying     bool
	fingerprint string
	provisional bool
	layout      layout
	// lag is nil until the table has been complete.
	lag      *time.Duration
	problems int64
}

// table is the table of one kind. It is not safe for concurrent use.
type table struct {
	db   *database
	kind *kind
	// at is what this process last read or wrote.
	at progress
}

func (t *table) name() string    { return t.db.name(shorten(t.kind.name)) }
func (t *table) staging() string { return t.db.name(shorten("_copy_" + t.kind.name)) }

// queryer is a transaction or a pool.
type queryer interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

// read returns the stored progress. The suffix ends the query.
func (t *table) read(ctx context.Context, from queryer, suffix string) (p progress, err error) {
	err = from.QueryRow(ctx, `SELECT revision, cursor, clock_timestamp() - cursor_time, copying, fingerprint, provisional, layout,
		clock_timestamp() - complete_at, problems FROM `+t.db.name("_cursors")+` WHERE kind = $1 `+suffix, t.kind.name).
		Scan(&p.revision, &p.cursor, &p.gap, &p.copying, &p.fingerprint, &p.provisional, &p.layout, &p.lag, &p.problems)
	return p, err
}

// lock locks the cursor until the transaction ends. It fails unless the cursor is the one that t began from.
func (t *table) lock(ctx context.Context, tx pgx.Tx) (progress, error) {
	p, err := t.read(ctx, tx, "FOR UPDATE")
	if errors.Is(err, pgx.ErrNoRows) || (err == nil && (p.revision != t.at.revision || p.cursor != t.at.cursor)) {
		err = errConflict
	}
	return p, err
}

// tooLong reports whether a gap allows for a purge. A negative gap means that PostgreSQL's clock was set back.
func (t *table) tooLong(gap time.Duration) bool { return gap > t.kind.maxGap || gap < -time.Second }

// open reads the progress, and creates or alters the table. If the stream cannot continue from the stored cursor,
// or if that is the cursor "unusable", it begins a copy and returns the reason.
func (t *table) open(ctx context.Context, unusable string) (reason string, err error) {
	if err := t.db.create(ctx); err != nil {
		return "", err
	}
	err = t.db.transact(ctx, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "INSERT INTO "+t.db.name("_cursors")+" (kind, table_name) VALUES ($1, $2) ON CONFLICT DO NOTHING",
			t.kind.name, shorten(t.kind.name)); err != nil {
			return err
		}
		if t.at, err = t.read(ctx, tx, "FOR UPDATE"); err != nil {
			return err
		}
		change := alteration{tx: tx, table: t.name()}
		if change.existing, err = columnTypes(ctx, tx, t.name()); err != nil {
			return err
		}
		staged, err := columnTypes(ctx, tx, t.staging())
		switch at := t.at; {
		case err != nil:
			return err
		case at.fingerprint == "" && len(change.existing) > 0:
			return &setupError{fmt.Errorf("%s exists, and is not a mirror's table: rename it, or choose another --schema", t.name())}
		case at.fingerprint == "":
			reason = "the table is new"
		case at.fingerprint != t.kind.fingerprint || (at.provisional && !t.kind.provisional):
			reason = "a deploy has changed the kind"
		case len(change.existing) == 0 || !change.fits(at.layout) || (at.copying && len(staged) == 0):
			reason = "a table or column was changed in PostgreSQL"
		case at.cursor == "" && !at.copying:
			reason = "the cursor was cleared"
		case at.cursor != "" && at.cursor == unusable:
			reason = "the cursor is no longer valid"
		case t.tooLong(at.gap):
			reason = errGap.Error()
		default:
			return nil
		}
		return t.beginCopy(ctx, change)
	})
	return reason, err
}

// columnTypes returns the columns of a table, or none if it does not exist.
func columnTypes(ctx context.Context, tx pgx.Tx, table string) (types map[string]sqlType, err error) {
	err = tx.QueryRow(ctx, `SELECT coalesce(jsonb_object_agg(attname, format_type(atttypid, NULL)), '{}') FROM pg_attribute
		WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped`, table).Scan(&types)
	return types, err
}

func (t *table) beginCopy(ctx context.Context, change alteration) (err error) {
	tx := change.tx
	// While ALTER TABLE waits for a long query, it blocks all other readers. So it gives up, and is retried.
	statements := "SET LOCAL lock_timeout = '1s'; SET LOCAL statement_timeout = 0; DROP TABLE IF EXISTS " + t.staging()
	if len(change.existing) == 0 {
		statements += "; CREATE TABLE " + t.name() + " (tenant text, id text, version bigint NOT NULL, PRIMARY KEY (tenant, id))"
		change.existing, t.at.lag = map[string]sqlType{"tenant": typeText, "id": typeText, "version": typeBigint}, nil
	}
	if _, err := tx.Exec(ctx, statements); err != nil {
		return err
	}
	columns, err := change.apply(ctx, t.at.layout, t.kind.state.Descriptor())
	if err != nil {
		return err
	}
	// With the user's indexes and constraints, the staging table refuses a row before the merge would.
	if _, err := tx.Exec(ctx, fmt.Sprintf("CREATE TABLE %s (LIKE %s INCLUDING ALL)", t.staging(), t.name())); err != nil {
		return err
	}
	if _, err := tx.Exec(ctx, "DELETE FROM "+t.db.name("_problems")+" WHERE kind = $1", t.kind.name); err != nil {
		return err
	}
	t.at = progress{revision: t.at.revision + 1, copying: true, layout: columns, lag: t.at.lag}
	_, err = tx.Exec(ctx, "UPDATE "+t.db.name("_cursors")+` SET revision = $2, cursor = '', cursor_time = clock_timestamp(), copying = true,
		fingerprint = $3, provisional = $4, layout = $5, problems = 0, complete_at = CASE WHEN $6 THEN complete_at END WHERE kind = $1`,
		t.kind.name, t.at.revision, t.kind.fingerprint, t.kind.provisional, columns, t.at.lag != nil)
	return err
}

// batch is a part of a change stream.
type batch struct {
	entities []*writv1.Entity
	bytes    int
	cursor   string
	// complete is the time up to which the stream has delivered all changes. It is zero until it has caught up.
	complete time.Time
}

// commit stores a batch together with its cursor. The first complete batch also ends a copy.
func (t *table) commit(ctx context.Context, b batch, states converter) error {
	complete := !b.complete.IsZero()
	merges := t.at.copying && complete
	if !merges {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, statementTimeout)
		defer cancel()
	}
	var next progress
	err := t.db.transact(ctx, func(tx pgx.Tx) (err error) {
		if next, err = t.lock(ctx, tx); err != nil {
			return err
		}
		// A copy that has taken too long is still merged, or it might never be. The next commit then begins another.
		missed := t.tooLong(next.gap)
		if missed && !next.copying {
			return errGap
		}
		w := writer{tx: tx, table: t.name(), columns: next.layout.Columns}
		if next.copying {
			w.table = t.staging()
		}
		for entities := range slices.Chunk(b.entities, max(1, maxValues/(1+len(w.columns)))) {
			rows := states.rows(entities)
			if err := w.write(ctx, rows); err != nil {
				return err
			}
			if next.problems, err = t.report(ctx, tx, rows, next.problems); err != nil {
				return err
			}
		}
		if merges {
			if err := t.merge(ctx, tx); err != nil {
				return err
			}
		}
		var lag *time.Duration
		if complete {
			lag = new(max(0, time.Since(b.complete)))
		}
		next.revision++
		next.cursor = b.cursor
		next.copying = next.copying && !merges
		_, err = tx.Exec(ctx, "UPDATE "+t.db.name("_cursors")+` SET revision = $2, cursor = $3, copying = $4, problems = $5, error = NULL,
			complete_at = coalesce(clock_timestamp() - $6::interval, complete_at),
			cursor_time = coalesce(CASE WHEN NOT $7 THEN clock_timestamp() - $6::interval END, cursor_time) WHERE kind = $1`,
			t.kind.name, next.revision, next.cursor, next.copying, next.problems, lag, missed)
		return err
	})
	if err == nil {
		t.at = next
	}
	return err
}

// report replaces the problems of the rows' entities. It returns the new number of entities that have one.
func (t *table) report(ctx context.Context, tx pgx.Tx, rows []*row, count int64) (int64, error) {
	var all, troubled keyArrays
	var problems []string
	for _, r := range rows {
		if count > 0 {
			all.add(r.key)
		}
		if len(r.problems) > 0 {
			troubled.add(r.key)
			problems = append(problems, printable(fmt.Sprintf("%.1000s", strings.Join(r.problems, "; "))))
		}
	}
	table := t.db.name("_problems")
	if len(all.ids) > 0 {
		done, err := tx.Exec(ctx, "DELETE FROM "+table+" WHERE kind = $1 AND (tenant, id) IN (SELECT * FROM unnest($2::text[], $3::text[]))",
			t.kind.name, all.tenants, all.ids)
		if err != nil {
			return 0, err
		}
		count -= done.RowsAffected()
	}
	if len(problems) == 0 {
		return count, nil
	}
	done, err := tx.Exec(ctx, "INSERT INTO "+table+" SELECT $1, * FROM unnest($2::text[], $3::text[], $4::text[]) ON CONFLICT DO NOTHING",
		t.kind.name, troubled.tenants, troubled.ids, problems)
	return count + done.RowsAffected(), err
}

// merge makes the table equal to the staging table, and drops that. It writes only the rows that differ, and
// does not block readers. Rows are compared as text, because 1.0 and 1.00 are equal as numbers.
func (t *table) merge(ctx context.Context, tx pgx.Tx) error {
	columns := t.at.layout.Columns
	_, err := tx.Exec(ctx, fmt.Sprintf(`SET LOCAL statement_timeout = 0; ANALYZE %[2]s (tenant, id);
		DELETE FROM %[1]s t WHERE NOT EXISTS (SELECT FROM %[2]s s WHERE s.tenant = t.tenant AND s.id = t.id);
		INSERT INTO %[1]s (tenant, id, %[3]s) SELECT s.tenant, s.id, %[4]s FROM %[2]s s LEFT JOIN %[1]s t ON s.tenant = t.tenant AND s.id = t.id
			WHERE t.id IS NULL OR ROW(%[4]s)::text <> ROW(%[5]s)::text %[6]s;
		DROP TABLE %[2]s`,
		t.name(), t.staging(), columnList("", columns), columnList("s.", columns), columnList("t.", columns), onConflict(columns)))
	if isRefusal(err) { // an index or constraint was added during the copy
		return fmt.Errorf("%w: %w", errMerge, err)
	}
	return err
}

// noteError shows an error in the view _status, if PostgreSQL answers.
func (d *database) noteError(ctx context.Context, kind string, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, _ = d.pool.Exec(ctx, "UPDATE "+d.name("_cursors")+" SET error = $2 WHERE kind = $1", kind, printable(err.Error())) // it is also logged
}
