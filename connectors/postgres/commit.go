package postgres

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"writ/connectors"
)

// This file makes a sink's commit wait for the synchronous standbys. A commit whose wait was interrupted is visible
// on the primary, although a failover can still lose it. Finding an event's row therefore proves nothing.

const (
	logMessageSQL = `select pg_logical_emit_message(true, 'writ', ''::text)`
	reinsertSQL   = `insert into %s (lane, position, id) values ($1::text, $2::text, $3::uuid)`

	// waitCanceled is a key in a connection's custom data.
	waitCanceled = "wait canceled"
)

// commit ends the transaction that begins with the event "first". It returns the given results once they are durable.
func (w *writer) commit(ctx context.Context, conn *pgconn.PgConn, first *connectors.Event, results []connectors.Result) []connectors.Result {
	if !slices.ContainsFunc(results, func(r connectors.Result) bool { return r.Outcome == connectors.Taken }) {
		if err := w.touchLog(ctx, conn, first); err != nil {
			return []connectors.Result{connectors.Unknown.Because("table %s has the event, but it may not be replicated: %v", w.Table, err)}
		}
	}
	delete(conn.CustomData(), waitCanceled)
	if err := conn.Exec(ctx, "commit").Close(); err != nil {
		return []connectors.Result{failure(err, connectors.Unknown)}
	}
	if conn.CustomData()[waitCanceled] != nil {
		return []connectors.Result{connectors.Unknown.Because("the commit's wait for a synchronous standby was canceled: check pg_stat_replication")}
	}
	return results
}

// touchLog writes to the write-ahead log without changing any data. Only then does the commit wait until the standbys
// have the log, which includes the earlier commit of the duplicate e.
func (w *writer) touchLog(ctx context.Context, conn *pgconn.PgConn, e *connectors.Event) error {
	_, err := execAndUndo(ctx, conn, logMessageSQL, nil)
	if sqlState(err) == "" {
		return err
	}
	// The server denies that function. The event's own row fits the table's constraints, and is logged before the
	// primary key refuses it.
	tag, err := execAndUndo(ctx, conn, w.reinsert, markOf(e))
	switch {
	case sqlState(err) == uniqueViolation:
		return nil
	case err == nil && tag.RowsAffected() == 0:
		return errors.New("a trigger skips inserts: grant EXECUTE on pg_logical_emit_message")
	}
	return err
}

// execAndUndo runs a statement and rolls it back. The transaction continues even if the statement fails.
func execAndUndo(ctx context.Context, conn *pgconn.PgConn, sql string, arguments [][]byte) (pgconn.CommandTag, error) {
	if err := conn.Exec(ctx, "savepoint attempt").Close(); err != nil {
		return pgconn.CommandTag{}, err
	}
	tag, refusal := conn.ExecParams(ctx, sql, arguments, nil, nil, nil).Close()
	if err := conn.Exec(ctx, "rollback to attempt").Close(); err != nil {
		return tag, err
	}
	return tag, refusal
}

// noteCanceledWait records the warning with which a commit succeeds before a standby has confirmed it. That warning
// has no code of its own, and its text may be translated.
func noteCanceledWait(conn *pgconn.PgConn, notice *pgconn.Notice) {
	if notice.Routine == "SyncRepWaitForLSN" {
		conn.CustomData()[waitCanceled] = true
	}
}
