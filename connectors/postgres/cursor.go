package postgres

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/jackc/pgx/v5"

	"writ/connectors"
)

const (
	pollRows  = 500
	pollBytes = 4 << 20
	// These constants limit the cost of counting a backlog.
	maxCounted    = 100_000
	countInterval = 10 * time.Second
	countTimeout  = time.Second

	// rowColumns are the columns of a row that precede its payload in a query.
	rowColumns = "txid::text::int8, id, coalesce(aggregateid::text, ''), coalesce(type::text, '')"
)

// cursor reads a table, starting at a position. It must not be used after an error.
type cursor struct {
	conn  *pgx.Conn
	table string
	// strict enables extra checks for lost rows. It is false for sources created by version 0.2.0, because the
	// applications that write their tables may delete or update rows in ways that those checks would mistake
	// for a restore of the database.
	strict bool

	at     position
	stored string // the position as it was last reported
	sought bool
	// last is the highest id of the rows that the cursor is now paging through, and so marks their end. Those
	// rows were committed between two PostgreSQL snapshots, c.at.done and c.at.reading. The field is valid
	// only if c.bounded is set.
	last    int64
	bounded bool
	// identity is the SQL select list that identifies the server and its position in the write-ahead log. An
	// expression that the database user may not execute is replaced with 0.
	identity string
	// lock is the SQL that locks the table, or empty if the user may not lock it.
	lock string
	// url is the connection string of conn, and connected is when conn was opened.
	url       string
	connected time.Time
	// doubts holds signs of lost rows that are not certain enough to stop the source. cursor.next reports
	// them together as one problem.
	doubts []error
	// full is true if the last call of cursor.next stopped early, for example at a full page. The PostgreSQL
	// snapshot that is being read may then have more rows.
	full bool
	// When rows are read by txid, waiting is true while the committed rows of the transaction awaited cannot be
	// read yet. That transaction stays the same meanwhile, so that the reader of a busy table gets there.
	waiting bool
	awaited int64
	counted time.Time // when the unread rows were last counted
	// lastPoll is the end of the log at the previous call of cursor.next, and beforeRows its end at the last call that
	// did not see the rows that are now being read.
	lastPoll, beforeRows logMark
}

func (c *cursor) close(ctx context.Context) { _ = c.conn.Close(ctx) }

// view runs fn in one read-only transaction. All its queries therefore share one snapshot, and one server
// connection even through a pooler.
func (c *cursor) view(ctx context.Context, fn func(context.Context, *tableState) error) error {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	if err := c.probe(ctx); err != nil {
		return err
	}
	// Turn row_security off. If someone concurrently adds a row-level security policy, queries then fail
	// instead of silently omitting rows.
	begin := pgx.TxOptions{BeginQuery: "begin isolation level repeatable read read only; set local row_security = off"}
	begin.BeginQuery += c.lock
	return pgx.BeginTxFunc(ctx, c.conn, begin, func(pgx.Tx) error {
		t, err := c.inspect(ctx)
		if err != nil {
			return err
		}
		return fn(ctx, t)
	})
}

// limitStatements sets a timeout for each further statement of the current view.
func (c *cursor) limitStatements(ctx context.Context, timeout time.Duration) error {
	_, err := c.conn.Exec(ctx, fmt.Sprintf("set local statement_timeout = %d", timeout.Milliseconds()))
	return err
}

// next returns the next page of records. If committed rows cannot be read until an older transaction ends,
// the result "held" is an error that says so.
func (c *cursor) next(ctx context.Context) (records []connectors.Record, held, err error) {
	c.full = false
	err = c.view(ctx, func(ctx context.Context, t *tableState) (err error) {
		if err := c.verify(ctx, t); err != nil {
			return err
		}
		if err := c.checkAfterRestore(ctx, t); err != nil {
			return err
		}
		before := c.at.String()
		switch {
		case len(c.doubts) > 0:
			records = []connectors.Record{{Stream: outboxStream, Position: before, Name: "table " + t.quoted, Err: errors.Join(c.doubts...)}}
			c.doubts, c.full = nil, true
		case c.at.byTxid:
			records, held, err = c.nextByTxid(ctx, t)
		default:
			records, err = c.nextBySnapshot(ctx, t)
		}
		switch {
		case len(records) > 0:
			c.stored = records[len(records)-1].Position
		case before != c.stored && (c.sought || !c.at.blank()): // store a changed position even if no row was read
			records, c.stored = []connectors.Record{{Stream: outboxStream, Position: before}}, before
		}
		c.sought = false
		c.lastPoll = t.log
		return err
	})
	return records, held, err
}

// reportRemaining reports the number of committed rows that follow the position. It skips a count that is
// slow or fails, because reading does not depend on it.
func (c *cursor) reportRemaining(ctx context.Context) {
	if !c.full && !c.waiting {
		connectors.Remaining(ctx, 0)
		return
	}
	if time.Since(c.counted) < countInterval {
		return
	}
	unread := fmt.Sprintf("%s and not (%s and id <= %d)", c.at.done.outside(), c.at.reading.inside(), c.at.id)
	if c.at.byTxid {
		unread = fmt.Sprintf("(txid, id) > ('%d', %d)", c.at.done.next, c.at.id)
	}
	// The next read reports any error that concerns the connection or the table.
	_ = c.view(ctx, func(ctx context.Context, t *tableState) error {
		if err := c.limitStatements(ctx, countTimeout); err != nil {
			return err
		}
		// Keep the limit from the planner, which would otherwise prefer a scan of the table to the index on txid.
		query := fmt.Sprintf("with unread as materialized (select from %s where %s) select count(*) from (select from unread limit %d) counted", t.quoted, unread, maxCounted)
		var rows uint64
		if err := c.conn.QueryRow(ctx, query).Scan(&rows); err != nil {
			return err
		}
		connectors.Remaining(ctx, rows)
		return nil
	})
	c.counted = time.Now()
}

// nextBySnapshot returns the next page of unread rows in the current snapshot, c.at.reading. When none are
// left, it takes a new snapshot and returns the first page of the rows that were committed since.
func (c *cursor) nextBySnapshot(ctx context.Context, t *tableState) ([]connectors.Record, error) {
	if records, err := c.page(ctx, t); err != nil || len(records) > 0 {
		return records, err
	}
	before := c.at
	c.at.done, c.at.reading, c.at.id, c.bounded = before.reading, t.snapshot(before.reading.next), math.MinInt64, false
	c.noteLog(t)
	records, err := c.page(ctx, t)
	if len(records) == 0 { // no new rows, so keep the old position
		c.at, c.last, c.bounded = before, math.MinInt64, true
	}
	return records, err
}

// page reads the next page of rows that were committed between the cursor's two snapshots: after c.at.done,
// and no later than c.at.reading.
func (c *cursor) page(ctx context.Context, t *tableState) ([]connectors.Record, error) {
	added := c.at.done.outside() + " and " + c.at.reading.inside()
	from := c.at.id
	if !c.bounded {
		// Use the index on txid to find the lowest and highest id of the unread rows. Without these bounds,
		// the query for the page might scan the whole primary key.
		var first, last *int64
		if err := c.conn.QueryRow(ctx, fmt.Sprintf(`with added as materialized (select id from %s where %s) select min(id), max(id) from added where id > $1::int8`,
			t.quoted, added), from).Scan(&first, &last); err != nil {
			return nil, err
		}
		c.last, c.bounded = math.MinInt64, true
		if first != nil {
			from, c.last = *first-1, *last
		}
	}
	if from >= c.last {
		return nil, nil
	}
	return c.fetch(ctx, t, fmt.Sprintf("%s and id > %d and id <= %d order by o.id", added, from, c.last), func(_, id int64) {
		c.at.id = id
		if id == c.last {
			c.at.done = c.at.reading
		}
	})
}

// nextByTxid returns rows in the order of (txid, id). It reads only rows whose txid is lower than that of the
// oldest running transaction, because no new row can appear among those.
func (c *cursor) nextByTxid(ctx context.Context, t *tableState) (records []connectors.Record, held, err error) {
	records, err = c.fetch(ctx, t, fmt.Sprintf("(txid, id) > ('%d', %d) and txid < '%d' order by o.txid, o.id", c.at.done.next, c.at.id, t.oldest), func(txid, id int64) {
		c.at.moveTo(txid, id)
		c.noteLog(t)
	})
	if !c.waiting {
		c.awaited = t.newest
	}
	c.waiting = c.awaited >= t.oldest && t.newest >= t.oldest
	if len(records) == 0 && t.newest >= t.oldest {
		held = fmt.Errorf("rows wait until transaction %d has ended: look for it in pg_stat_activity and pg_prepared_xacts", uint32(t.oldest))
	}
	return records, held, err
}

// fetch returns up to one page of the rows that match selection, an SQL condition with an ORDER BY. It calls
// advance to move the position past each row.
func (c *cursor) fetch(ctx context.Context, t *tableState, selection string, advance func(txid, id int64)) (records []connectors.Record, err error) {
	rows, err := c.conn.Query(ctx, fmt.Sprintf(`select %s, payload, %s::text from %s o where %s limit %d`, rowColumns, t.evidenceSQL(), t.quoted, selection, pollRows))
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for size := 0; size < pollBytes && rows.Next(); {
		r := connectors.Record{Stream: outboxStream}
		var row anchor
		var evidence string
		if err := rows.Scan(&row.txid, &row.id, &r.Key, &r.Type, &r.Body, &evidence); err != nil {
			return nil, err
		}
		row.sign(r.Key, r.Type, r.Body)
		advance(row.txid, row.id)
		c.at.anchorAt(row, c.beforeRows.floorOf(row.txid), t.evidenceSum(evidence))
		r.Name, r.Position = fmt.Sprintf("%s id %d", t.quoted, row.id), c.at.String()
		records, size = append(records, r), size+len(r.Body)+len(r.Position)
		c.full = len(records) == pollRows || size >= pollBytes
	}
	return records, rows.Err()
}
