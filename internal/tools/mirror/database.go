package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"writ/base/pgdial"
)

const (
	// maxConnections also bounds how many batches are decoded at the same time.
	maxConnections = 8
	// statementTimeout ends a short transaction that PostgreSQL does not answer, so that it is reported and retried.
	statementTimeout = 2 * time.Minute
	// waitCanceled is a key in a connection's custom data.
	waitCanceled = "wait canceled"
)

var errUnreplicated = errors.New("the commit's wait for a synchronous standby was canceled: check pg_stat_replication")

// database is the PostgreSQL schema that holds the tables.
type database struct {
	pool   *pgxpool.Pool
	schema string
	// watchEvery is the pause between two reads of another cluster's tables.
	watchEvery time.Duration
	// abandoned holds, by kind, the [verdict] on another cluster's table.
	abandoned sync.Map
	// cursors holds, by kind, the result of [database.lastCursor].
	cursors sync.Map
}

// openDatabase does not connect yet. Its errors do not quote the URL.
func openDatabase(ctx context.Context, url, schema string) (*database, error) {
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, errors.New("the database's URL is not valid, or names a file that cannot be read: write postgres://USER:PASSWORD@HOST:5432/DATABASE, with special characters as %XX")
	}
	if schema == "" || len(schema) > maxName || !isText(schema) {
		return nil, fmt.Errorf("the name of the schema must have 1 to %d bytes", maxName)
	}
	if !strings.Contains(url, "pool_max_conns") {
		config.MaxConns = maxConnections
	}
	conn := config.ConnConfig
	db := &database{schema: schema, watchEvery: abandonedAfter / watchReads}
	pgdial.Configure(&conn.Config)
	pgdial.CloseIfLost(&conn.Config, func() { db.pool.Reset() }) // the idle connections may have met the same fate
	conn.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe   // named statements would fail behind a pooler
	conn.RuntimeParams["client_encoding"] = "UTF8"
	if conn.RuntimeParams["application_name"] == "" {
		conn.RuntimeParams["application_name"] = "writ mirror"
	}
	conn.OnNotice = noteCanceledWait
	config.BeforeConnect = followCertificates(url, &conn.Config)
	db.pool, err = pgxpool.NewWithConfig(ctx, config)
	return db, err
}

// followCertificates returns a hook that gives each new connection the last good content of the certificate files.
// Only the driver knows which files those are, so it parses the URL again.
func followCertificates(url string, first *pgconn.Config) func(context.Context, *pgx.ConnConfig) error {
	var latest atomic.Pointer[pgconn.Config]
	latest.Store(first)
	return func(_ context.Context, conn *pgx.ConnConfig) error {
		if parsed, err := pgconn.ParseConfig(url); err == nil {
			latest.Store(parsed)
		}
		good := latest.Load()
		conn.TLSConfig = good.TLSConfig
		conn.Fallbacks = good.Fallbacks
		return nil
	}
}

// noteCanceledWait records the warning with which a commit succeeds before a standby has confirmed it. That warning
// has no code of its own, and its text may be translated.
func noteCanceledWait(conn *pgconn.PgConn, notice *pgconn.Notice) {
	if notice.Routine == "SyncRepWaitForLSN" {
		conn.CustomData()[waitCanceled] = true
	}
}

// name returns the quoted name of a table in the schema.
func (d *database) name(table string) string { return quote(d.schema, table) }

// transact runs a transaction. PostgreSQL ends it if this process freezes, so that another mirror can take over.
// A wait for a lock fails soon, so that it is reported and frees its connection. Deferred constraints are checked at
// once, because a refusal at the commit would not say which row to leave out. A commit that a synchronous standby
// has not confirmed counts as failed, because a failover can still lose it.
func (d *database) transact(ctx context.Context, do func(pgx.Tx) error) error {
	const begin = `BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = '30s';
		SET LOCAL lock_timeout = '2s'; SET LOCAL jit = off; SET LOCAL client_min_messages = warning; SET CONSTRAINTS ALL IMMEDIATE`
	err := d.pool.AcquireFunc(ctx, func(conn *pgxpool.Conn) error {
		notes := conn.Conn().PgConn().CustomData()
		delete(notes, waitCanceled)
		err := pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{BeginQuery: begin}, do)
		if err == nil && notes[waitCanceled] != nil {
			return errUnreplicated
		}
		return err
	})
	if hasCode(err, "25006") { // after a failover, the open connections lead to a standby
		d.pool.Reset()
	}
	return err
}

// savepoint undoes what a function has done if it fails, so that the transaction can continue.
func savepoint(ctx context.Context, tx pgx.Tx, do func() error) error {
	if _, err := tx.Exec(ctx, "SAVEPOINT attempt"); err != nil {
		return err
	}
	failure, end := do(), "RELEASE attempt"
	if failure != nil {
		end = "ROLLBACK TO attempt; " + end
	}
	if _, err := tx.Exec(ctx, end); err != nil {
		return err
	}
	return failure
}

// create creates the schema and the mirror's own tables, unless they exist.
func (d *database) create(ctx context.Context) error {
	return d.transact(ctx, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "SELECT pg_advisory_xact_lock(hashtext('writ mirror ' || $1))", d.schema); err != nil {
			return err
		}
		var encoding string
		var hasSchema bool
		var own int
		if err := tx.QueryRow(ctx, `SELECT current_setting('server_encoding'), EXISTS (SELECT FROM pg_namespace WHERE nspname = $1),
			(SELECT count(*) FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname = $1 AND relname IN ('_cursors', '_problems', '_status'))`,
			d.schema).Scan(&encoding, &hasSchema, &own); err != nil || own == 3 {
			return err
		}
		if encoding != "UTF8" {
			return &setupError{fmt.Errorf("the database has the encoding %s, which cannot hold every text: create one with ENCODING 'UTF8'", encoding)}
		}
		if !hasSchema { // IF NOT EXISTS would need the permission to create it
			if _, err := tx.Exec(ctx, "CREATE SCHEMA "+quote(d.schema)); err != nil {
				return err
			}
		}
		_, err := tx.Exec(ctx, fmt.Sprintf(`
			CREATE TABLE IF NOT EXISTS %[1]s (
				kind text PRIMARY KEY, table_name text NOT NULL, revision bigint NOT NULL DEFAULT 0,
				cursor text NOT NULL DEFAULT '', cursor_time timestamptz NOT NULL DEFAULT now(), copying boolean NOT NULL DEFAULT true,
				fingerprint text NOT NULL DEFAULT '', provisional boolean NOT NULL DEFAULT false, layout jsonb NOT NULL DEFAULT '{}',
				complete_at timestamptz, problems bigint NOT NULL DEFAULT 0, error text);
			CREATE TABLE IF NOT EXISTS %[2]s (kind text, tenant text, id text, problem text NOT NULL, PRIMARY KEY (kind, tenant, id));
			CREATE OR REPLACE VIEW %[3]s AS
				SELECT kind, table_name, copying, complete_at, clock_timestamp() - complete_at AS lag, problems, error FROM %[1]s`,
			d.name("_cursors"), d.name("_problems"), d.name("_status")))
		return err
	})
}

// These are SQLSTATEs.
const (
	undefinedTable    = "42P01"
	lockNotAvailable  = "55P03"
	protocolViolation = "08P01"
)

// hasCode reports whether PostgreSQL has returned an SQLSTATE that begins with one of the prefixes.
func hasCode(err error, prefixes ...string) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(e.Code, prefix) })
}

// isRefusal reports whether PostgreSQL has refused a value: it is invalid, violates a constraint, is too large, or
// makes a trigger raise an exception.
func isRefusal(err error) bool { return hasCode(err, "22", "23", "54", "P0") }

// refusalConditions names the same classes of errors in PL/pgSQL.
const refusalConditions = "data_exception OR integrity_constraint_violation OR program_limit_exceeded OR plpgsql_error"

// isPoolerRefusal reports whether PgBouncer has refused the user, password or database. It uses one code for those
// and for passing failures, so only the message tells.
func isPoolerRefusal(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && e.Code == protocolViolation && slices.ContainsFunc([]string{"authentication failed", "no such ", "login rejected", "does not exist"},
		func(words string) bool { return strings.Contains(e.Message, words) })
}
