package mirror

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// holder is another process's transaction that has a lock.
type holder struct {
	PID               int
	Role, Application string
	// Transaction tells the process's transactions apart.
	Transaction string
}

// holdersQuery lists those with a lock on the tables $1, or on the tables that their foreign keys link them to. It
// includes readers and vacuums only if $2 is set.
const holdersQuery = `WITH named AS (SELECT to_regclass(name)::oid AS oid FROM unnest($1::text[]) AS name)
	SELECT coalesce(jsonb_agg(DISTINCT jsonb_build_object(
		'PID', pid, 'Role', usename, 'Application', application_name, 'Transaction', virtualtransaction)), '[]')
	FROM pg_locks LEFT JOIN pg_stat_activity USING (pid)
	WHERE granted AND pid IS DISTINCT FROM pg_backend_pid() AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
		AND ($2 OR mode NOT IN ('AccessShareLock', 'ShareUpdateExclusiveLock'))
		AND relation IN (SELECT oid FROM named UNION SELECT unnest(ARRAY[conrelid, confrelid]) FROM pg_constraint
			WHERE NOT $2 AND (conrelid IN (SELECT oid FROM named) OR confrelid IN (SELECT oid FROM named)))`

// users returns the transactions that keep the table from being altered.
func (t *table) users(ctx context.Context, from queryer) (all []holder, err error) {
	err = from.QueryRow(ctx, holdersQuery, []string{t.name()}, true).Scan(&all)
	return all, err
}

// explain adds the blocking processes to the error of a wait for a lock. It returns other errors unchanged.
func (t *table) explain(ctx context.Context, err error) error {
	if !hasCode(err, lockNotAvailable) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	// The shared tables come second, because the followers of other kinds lock them all the time.
	for _, tables := range [][]string{{t.name(), t.pendingName()}, {t.db.name("_cursors"), t.db.name("_problems")}} {
		var writers []holder
		if t.db.pool.QueryRow(ctx, holdersQuery, tables, false).Scan(&writers) == nil && len(writers) > 0 {
			return fmt.Errorf("%s waits for a lock of %s: %w", t.name(), describeHolders(writers), err)
		}
	}
	return err
}

func describeHolders(all []holder) string {
	const most = 5
	var names []string
	for _, h := range all[:min(most, len(all))] {
		if h.PID == 0 {
			names = append(names, "a prepared transaction")
		} else {
			names = append(names, fmt.Sprintf("PostgreSQL process %d (role %s, application %s)", h.PID, h.Role, h.Application))
		}
	}
	if len(all) > most || len(all) == 0 {
		names = append(names, "other transactions")
	}
	return strings.Join(names, ", ")
}

// stillBlocked reports whether a transaction that has kept the table from being altered is still open. Another attempt
// before its end would only delay the other readers.
func (t *table) stillBlocked(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	now, err := t.users(ctx, t.db.pool)
	t.blockers = slices.DeleteFunc(t.blockers, func(h holder) bool { return !slices.Contains(now, h) })
	return len(t.blockers) > 0, err
}
