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

// retryScope is a condition that selects refused rows in the pending table. Each scope includes the next.
type retryScope string

const (
	allRows retryScope = "refusal IS NOT NULL"
	// conflictingRows leaves out what a check, NOT NULL or a type has refused, because other rows have no part in that.
	conflictingRows retryScope = "refusal !~ 'SQLSTATE (23514|23502|22...).$'"
	foreignKeyRows  retryScope = "refusal ~ 'SQLSTATE (23503|23001).$'"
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
	// links has the sizes of the tables that foreign keys link to, and triedLinks has those at the last attempt.
	links, triedLinks string
	// linkPause delays an attempt for which links is the only reason. It doubles until fewer rows are refused.
	linkPause time.Duration
}

func (r *retries) due() bool {
	linksDue := r.links != r.triedLinks && time.Since(r.last) > r.linkPause
	return r.eager || (time.Since(r.last) > retryPause*r.took && (r.changed || linksDue || r.allDue()))
}

// allDue reports whether an attempt should include the rows that no change of another entity can help.
func (r *retries) allDue() bool {
	return r.eager || time.Since(r.lastOfAll) > min(max(time.Duration(r.refused)*retryPerRow, minRetryEvery), maxRetryEvery)
}

// scope returns the rows that an attempt should include.
func (r *retries) scope() retryScope {
	switch {
	case r.allDue():
		return allRows
	case r.changed:
		return conflictingRows
	}
	return foreignKeyRows
}

// attempted notes an attempt that has left refused rows. The merge of a copy tries all rows, whatever the scope.
func (r *retries) attempted(began time.Time, scope retryScope, merged bool) {
	r.triedLinks = r.links
	r.changed = false
	r.last = time.Now()
	r.took = r.last.Sub(began)
	if scope == foreignKeyRows {
		r.linkPause = min(max(2*r.linkPause, minRetryEvery), maxRetryEvery)
	}
	if scope == allRows || merged {
		r.lastOfAll = r.last
	}
}

// rulesQuery returns a hash of what decides whether a table takes a row: the columns, constraints, indexes and triggers of
// the table and its partitions. It also returns the number of rows in the tables that foreign keys link it to.
const rulesQuery = `WITH own AS (SELECT to_regclass($1)::oid AS id UNION SELECT relid::oid FROM pg_partition_tree(to_regclass($1)))
	SELECT coalesce(md5(string_agg(rule, ',' ORDER BY rule)), ''), coalesce(string_agg(sizes, ',' ORDER BY rule), '') FROM own, LATERAL (
		SELECT concat(attnum, ' ', xmin), NULL FROM pg_attribute WHERE attrelid = id
		UNION ALL SELECT concat(indexrelid, ' ', xmin), NULL FROM pg_index WHERE indrelid = id
		UNION ALL SELECT concat(t.oid, ' ', t.xmin, ' ', p.xmin), NULL FROM pg_trigger t JOIN pg_proc p ON p.oid = tgfoid WHERE tgrelid = id
		UNION ALL SELECT concat(oid, ' ', xmin), concat(pg_stat_get_live_tuples(nullif(conrelid, id)), ' ', pg_stat_get_live_tuples(nullif(confrelid, id)))
			FROM pg_constraint WHERE id IN (conrelid, confrelid)) AS rules (rule, sizes)`

// checkRules makes all refused rows due if the table's rules have changed.
func (r *retries) checkRules(ctx context.Context, from queryer, table string) error {
	before := r.rules
	err := from.QueryRow(ctx, rulesQuery, table).Scan(&r.rules, &r.links)
	if r.rules != before {
		r.lastOfAll = time.Time{}
	}
	return err
}
