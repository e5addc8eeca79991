// Package postgres implements the sink connector "postgres", and the reader with which a source reads outbox
// tables. The connector runs an SQL statement for each event. In the same transaction it inserts a row into
// processed_events, which keeps the statement from running twice.
package postgres

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"writ/connectors"
)

const (
	createSQL = `create table if not exists %s (
		lane text collate "C", position text collate "C", id uuid not null,
		processed_at timestamptz not null default now(), primary key (lane, position))`

	// markSQL records an event in processed_events, and inserts nothing if the event is a duplicate. If
	// another transaction is still inserting the same event, the primary key makes this one wait for it. An
	// event also counts as a duplicate if the table has a later position of the same lane, so all but the
	// latest row of a lane can be pruned.
	markSQL = `insert into %[1]s (lane, position, id) select $1::text, $2::text, $3::uuid
		where not exists (select from %[1]s where lane = $1 and position >= $2)
		on conflict (lane, position) do nothing`

	// fenceSQL detects that the sending cluster has been replaced by a restored one, and must no longer
	// write. It returns a row if the table holds a higher epoch than the sender's ($2). If the sender's epoch
	// is instead the highest so far and is not zero, the statement stores it in the "position" column of a
	// row with the reserved lane name $1.
	fenceSQL = `with latest as (select coalesce(max(position), '') as epoch from %[1]s where lane = $1),
		raised as (insert into %[1]s (lane, position, id) select $1::text, $2::text, $3::uuid from latest
			where epoch < $2 and ltrim($2, '0') <> '' on conflict (lane, position) do nothing)
		select from latest where epoch > $2`

	// limitsSQL sets timeouts, so that a transaction left open by a stalled shard leader cannot block the
	// next leader indefinitely. It also makes commits wait until they are on disk, and warn if their wait
	// for a standby is canceled.
	limitsSQL = `select set_config('idle_in_transaction_session_timeout', $1, true),
		set_config('statement_timeout', $1, true),
		set_config('client_min_messages', 'warning', true),
		set_config('synchronous_commit', replace(current_setting('synchronous_commit'), 'off', 'on'), true)`

	undefinedTable        = "42P01"
	insufficientPrivilege = "42501"
	readOnlyTransaction   = "25006"
	uniqueViolation       = "23505"
)

type writer struct {
	URL       connectors.Secret   `json:"url" need:"secret:NAME, for a secret that holds the connection string"`
	Statement statement           `json:"statement" need:"the SQL to run for each event"`
	Table     string              `json:"processed_table"`
	Timeout   connectors.Duration `json:"timeout"`

	database
	secrets                       connectors.Secrets
	create, mark, fence, reinsert string
}

var processedTableForm = regexp.MustCompile(`^([a-z_][a-z0-9_]{0,62}\.)?[a-z_][a-z0-9_]{0,62}$`)

// Open implements [connectors.Open].
func Open(settings []byte, secrets connectors.Secrets) (connectors.Connector, error) {
	w := &writer{Table: "processed_events", Timeout: connectors.Duration(connectors.DefaultTimeout), secrets: secrets}
	if err := connectors.Decode(settings, w); err != nil {
		return nil, err
	}
	if !processedTableForm.MatchString(w.Table) {
		return nil, errors.New(`"processed_table": write table or schema.table, in lowercase letters, digits and "_"`)
	}
	table := pgx.Identifier(strings.Split(w.Table, ".")).Sanitize()
	w.create, w.mark, w.fence = fmt.Sprintf(createSQL, table), fmt.Sprintf(markSQL, table), fmt.Sprintf(fenceSQL, table)
	w.reinsert = fmt.Sprintf(reinsertSQL, table)
	return w, nil
}

// Exposure implements [connectors.CredentialSender].
func (w *writer) Exposure() error {
	config, _ := Config(w.URL, w.secrets) // a connection reports the error
	return exposure(&w.Plaintext, config)
}

func (w *writer) Promise() connectors.Promise {
	return connectors.Promise{
		Timeout:    time.Duration(w.Timeout),
		Target:     "the database of secret:" + string(w.URL),
		Duplicates: "once: the table " + w.Table + " stops duplicates in the statement's own transaction",
		Secrets:    connectors.Names(w.URL),
	}
}

func (w *writer) Send(ctx context.Context, events []connectors.Event) []connectors.Result {
	held, err := w.acquire(ctx, w.URL, w.secrets)
	if err != nil {
		return []connectors.Result{connectors.Trouble.Because("%v", err)}
	}
	defer held.Release() // closes a connection that is broken, or still in a transaction
	conn := held.Conn().PgConn()
	results := w.transact(ctx, conn, events)
	if len(events) == 1 || results[0].Outcome != connectors.Refused {
		return results
	}
	// One of the events was refused, but the error may not say which, for example if it came at the commit.
	// Send them one by one, so that the events before the refused one get through.
	return connectors.OneByOne(ctx, events, func(e *connectors.Event) connectors.Result {
		return w.transact(ctx, conn, []connectors.Event{*e})[0]
	})
}

// transact runs the sink's SQL statement once per event, all in one transaction, and returns a result for
// each event. If time runs short, it may leave out the last events and their results. If the transaction
// fails, it returns a single result with the reason.
func (w *writer) transact(ctx context.Context, conn *pgconn.PgConn, events []connectors.Event) []connectors.Result {
	defer rollback(ctx, conn)
	switch replaced, err := w.begin(ctx, conn, &events[0]); {
	case err != nil:
		return []connectors.Result{connectors.Trouble.Because("%v", err)}
	case replaced:
		return []connectors.Result{events[0].Replaced()}
	}
	results := connectors.OneByOne(ctx, events, func(e *connectors.Event) connectors.Result {
		fresh, err := w.recordEvent(ctx, conn, e)
		if err != nil {
			return connectors.Trouble.Because("table %s: %v", w.Table, err)
		}
		if !fresh {
			return connectors.Result{Outcome: connectors.Replayed}
		}
		if _, err := conn.ExecParams(ctx, w.Statement.sql, w.Statement.arguments(e), w.Statement.types, nil, nil).Close(); err != nil {
			return failure(err, connectors.Trouble)
		}
		return connectors.Result{Outcome: connectors.Taken}
	})
	if last := results[len(results)-1:]; !last[0].Outcome.Done() {
		return last
	}
	return w.commit(ctx, conn, &events[0], results)
}

// begin starts a transaction. It reports whether the cluster that sends e has been replaced by a restored
// cluster. On a connection's first use, it creates the table of processed events if necessary.
func (w *writer) begin(ctx context.Context, conn *pgconn.PgConn, e *connectors.Event) (replaced bool, err error) {
	if seen := conn.CustomData(); seen[w.Table] == nil {
		if err := w.ensureTable(ctx, conn); err != nil {
			return false, fmt.Errorf("table %s: %w", w.Table, err)
		}
		seen[w.Table] = true
	}
	var batch pgconn.Batch
	batch.ExecParams("begin", nil, nil, nil, nil)
	batch.ExecParams(limitsSQL, [][]byte{fmt.Append(nil, time.Duration(w.Timeout).Milliseconds())}, nil, nil, nil)
	name, epoch := e.Fence()
	batch.ExecParams(w.fence, [][]byte{[]byte(name), []byte(epoch), []byte(e.ID)}, nil, nil, nil)
	results, err := conn.ExecBatch(ctx, &batch).ReadAll()
	if sqlState(err) == undefinedTable {
		delete(conn.CustomData(), w.Table)
	}
	if err != nil {
		return false, fmt.Errorf("table %s: %w", w.Table, err)
	}
	return results[len(results)-1].CommandTag.RowsAffected() > 0, nil
}

// ensureTable creates the table unless it exists. It checks first, because the user may be allowed to use the
// table but not to create one.
func (w *writer) ensureTable(ctx context.Context, conn *pgconn.PgConn) error {
	if _, err := conn.Prepare(ctx, "", w.mark, nil); sqlState(err) != undefinedTable {
		return err
	}
	// Without the lock, concurrent "create table if not exists" statements can fail.
	return conn.Exec(ctx, "select pg_advisory_xact_lock(hashtext('writ'));"+w.create).Close()
}

func (w *writer) recordEvent(ctx context.Context, conn *pgconn.PgConn, e *connectors.Event) (fresh bool, err error) {
	tag, err := conn.ExecParams(ctx, w.mark, markOf(e), nil, nil, nil).Close()
	return tag.RowsAffected() == 1, err
}

// markOf returns the columns of an event's row in processed_events.
func markOf(e *connectors.Event) [][]byte {
	return [][]byte{[]byte(e.Lane()), []byte(e.Position()), []byte(e.ID)}
}

func rollback(ctx context.Context, conn *pgconn.PgConn) {
	if conn.TxStatus() != 'I' {
		_ = conn.Exec(ctx, "rollback").Close() // a failed rollback closes the connection, which also rolls back
	}
}

// failure converts an error into a result. If the event itself caused the error, the outcome is Refused. In
// all other cases it is the second argument. A missing table or permission does not count as Refused, so that
// lanes keep retrying, and continue by themselves once an operator has fixed the problem.
func failure(err error, otherwise connectors.Outcome) connectors.Result {
	state := sqlState(err)
	switch state[:min(len(state), 2)] {
	case "", "08", "0A", "25", "28", "3D", "3F", "40", "42", "53", "55", "57", "58", "XX":
		return otherwise.Because("%v", err)
	}
	return connectors.Refused.Because("%v", err)
}

func sqlState(err error) string {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.Code
	}
	return ""
}
