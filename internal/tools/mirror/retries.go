package mirror

import (
	"context"
	"time"
)

const (
	// Each retry writes to PostgreSQL's log. So if nothing has changed, the pause grows with the number of refused rows.
	retryPerRow   = time.Second
	minRetryEvery = 5 * time.Second
	maxRetryEvery = time.Hour
	// retryPause is the least pause between two retries, as a multiple of the time that the last one took.
	retryPause = 10
)

// retries paces the attempts to write rows that PostgreSQL has refused.
type retries struct {
	// eager turns the pacing off.
	eager bool
	// changed is set if an entity has changed since the last attempt.
	changed bool
	last    time.Time
	took    time.Duration
	// refused is the number of rows that the last attempt has left.
	refused int64
	// lastOfAll is the time of the last attempt at all rows. It is zero if the rules have changed since.
	lastOfAll time.Time
	rules     string
}

func (r *retries) due() bool {
	return r.eager || (time.Since(r.last) > retryPause*r.took && (r.changed || r.allDue()))
}

// allDue reports whether an attempt should include the rows that no change of another entity can help.
func (r *retries) allDue() bool {
	return r.eager || time.Since(r.lastOfAll) > min(max(time.Duration(r.refused)*retryPerRow, minRetryEvery), maxRetryEvery)
}

// attempted notes an attempt that has left refused rows.
func (r *retries) attempted(began time.Time, all bool) {
	r.changed = false
	r.last = time.Now()
	r.took = r.last.Sub(began)
	if all {
		r.lastOfAll = r.last
	}
}

// rulesQuery returns a hash of what decides whether a table takes a row: the columns, constraints, indexes and triggers of
// the table and its partitions, and the number of rows in the tables that foreign keys link it to.
const rulesQuery = `WITH own AS (SELECT to_regclass($1)::oid AS id UNION SELECT relid::oid FROM pg_partition_tree(to_regclass($1)))
	SELECT coalesce(md5(string_agg(rule, ',' ORDER BY rule)), '') FROM own, LATERAL (
		SELECT concat(attnum, ' ', xmin) FROM pg_attribute WHERE attrelid = id
		UNION ALL SELECT concat(indexrelid, ' ', xmin) FROM pg_index WHERE indrelid = id
		UNION ALL SELECT concat(t.oid, ' ', t.xmin, ' ', p.xmin) FROM pg_trigger t JOIN pg_proc p ON p.oid = tgfoid WHERE tgrelid = id
		UNION ALL SELECT concat(oid, ' ', xmin, ' ', pg_stat_get_live_tuples(nullif(conrelid, id)), ' ', pg_stat_get_live_tuples(nullif(confrelid, id)))
			FROM pg_constraint WHERE id IN (conrelid, confrelid)) AS rules (rule)`

// checkRules makes all refused rows due if the table's rules have changed.
func (r *retries) checkRules(ctx context.Context, from queryer, table string) error {
	before := r.rules
	err := from.QueryRow(ctx, rulesQuery, table).Scan(&r.rules)
	if r.rules != before {
		r.lastOfAll = time.Time{}
	}
	return err
}
