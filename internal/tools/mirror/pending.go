package mirror

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
)

// pending is the table of a kind's rows that have not reached the user's table: all rows during a copy, and
// otherwise those that PostgreSQL has refused. It exists only while it is needed, and only its owner can read it.
// Its columns are the same for every state, so a deploy does not have to alter it.
type pending struct {
	tx   pgx.Tx
	name string
}

// create creates the table, and returns its file. Row security without a policy keeps out those who get a grant later.
func (p pending) create(ctx context.Context) (file uint32, err error) {
	_, err = p.tx.Exec(ctx, fmt.Sprintf(`CREATE TABLE %s (
			tenant text, id text, PRIMARY KEY (tenant, id),
			version bigint, -- NULL for a deletion
			fields text[],  -- one value for each column of the layout
			problem text,   -- what the fields lack
			refusal text,   -- why PostgreSQL has refused the row; NULL if it is yet to be tried
			effect text,    -- what the user's table has instead
			own jsonb);     -- the user's own columns, if the row had to be deleted
		ALTER TABLE %[1]s ENABLE ROW LEVEL SECURITY`, p.name))
	if err != nil {
		return 0, err
	}
	var grantees string
	err = p.tx.QueryRow(ctx, `SELECT pg_relation_filenode(oid), concat_ws(', ', 'PUBLIC',
			(SELECT string_agg(DISTINCT grantee::regrole::text, ', ') FROM aclexplode(relacl) WHERE grantee NOT IN (0, relowner)))
		FROM pg_class WHERE oid = to_regclass($1)`, p.name).Scan(&file, &grantees)
	if err == nil {
		_, err = p.tx.Exec(ctx, "REVOKE ALL ON "+p.name+" FROM "+grantees)
	}
	return file, err
}

// reset prepares the table for a copy. It keeps the user's values for the entities that the copy brings again.
func (p pending) reset(ctx context.Context) error {
	_, err := p.tx.Exec(ctx, fmt.Sprintf(`DELETE FROM %s WHERE own IS NULL;
		UPDATE %[1]s SET version = NULL, fields = NULL, problem = NULL, refusal = NULL`, p.name))
	return err
}

func (p pending) add(ctx context.Context, rows []*row) error {
	_, err := p.tx.Exec(ctx, "INSERT INTO "+p.name+" AS t (tenant, id, version, fields, problem, own) SELECT * FROM "+parameterSource+` s
		ON CONFLICT (tenant, id) DO UPDATE SET version = excluded.version, fields = excluded.fields, problem = excluded.problem,
			refusal = NULL, own = CASE WHEN excluded.version IS NOT NULL THEN t.own END`, parameters(rows)...)
	return err
}

// addDeletions completes a copy with a deletion for each row of the user's table that the copy lacks.
func (p pending) addDeletions(ctx context.Context, table string) error {
	_, err := p.tx.Exec(ctx, fmt.Sprintf(`SET LOCAL statement_timeout = 0; ANALYZE %s (tenant, id, version, refusal);
		INSERT INTO %[1]s (tenant, id) SELECT tenant, id FROM %s t WHERE NOT EXISTS (SELECT FROM %[1]s s WHERE %[3]s)`, p.name, table, sameKey))
	return err
}

// retry makes some refused rows count as untried.
func (p pending) retry(ctx context.Context, which retryScope) error {
	_, err := p.tx.Exec(ctx, "SET LOCAL statement_timeout = 0; UPDATE "+p.name+" SET refusal = NULL WHERE "+string(which))
	return err
}

// untried returns the source of the rows that are yet to be tried. The concatenation decompresses the fields once,
// instead of once for each column.
func (p pending) untried() string {
	return "(SELECT tenant, id, version, fields || '{}'::text[] AS fields, own FROM " + p.name + " WHERE refusal IS NULL OFFSET 0)"
}

// rowByRow writes the untried rows one at a time, in PostgreSQL, so that neither round trips nor memory limit it.
//
// A row may be refused only because another still has its former values, as when two users exchange their addresses.
// So all refused rows first lose their former values. What is refused after that conflicts with the latest states.
const rowByRow = `DECLARE r record; instead text; BEGIN
	FOR r IN SELECT * FROM {pending} WHERE refusal IS NULL LOOP
		BEGIN {write};
		EXCEPTION WHEN {refused} THEN UPDATE {pending} t SET refusal = '' WHERE {this row};
		END;
	END LOOP;
	FOR r IN SELECT * FROM {pending} WHERE refusal = '' LOOP
		BEGIN {write NULL}; instead := 'all fields are NULL: ';
		EXCEPTION WHEN {refused} THEN
			BEGIN
				WITH deleted AS (DELETE FROM {table} t WHERE {this row} AND {may delete} RETURNING {own values} AS own)
				UPDATE {pending} t SET own = deleted.own FROM deleted WHERE {this row};
			EXCEPTION WHEN {refused} THEN NULL;
			END;
			instead := CASE WHEN EXISTS (SELECT FROM {table} t WHERE {this row})
				THEN 'the row is outdated, and can be neither cleared nor deleted: ' ELSE 'the entity is left out: ' END;
		END;
		UPDATE {pending} t SET effect = instead WHERE {this row};
	END LOOP;
	FOR r IN SELECT * FROM {pending} WHERE refusal = '' LOOP
		BEGIN {write}; UPDATE {pending} t SET refusal = NULL WHERE {this row};
		EXCEPTION WHEN {refused} THEN UPDATE {pending} t SET refusal = format('ERROR: %s (SQLSTATE %s)', SQLERRM, SQLSTATE) WHERE {this row};
		END;
	END LOOP;
END`

// apply writes the untried rows to the user's table, and notes why it refuses some. It returns how many rows are
// refused in all, and one of the reasons. A refused row is deleted only if mayDelete is set.
func (p pending) apply(ctx context.Context, w writer, mayDelete bool) (refused int64, example string, err error) {
	fitted, err := attempt(ctx, p.tx, func() error {
		_, err := p.tx.Exec(ctx, w.deletion(p.untried())+"; "+w.upsert(p.untried()))
		return err
	})
	if err == nil && !fitted {
		const current = "(SELECT r.tenant, r.id, r.version, r.fields, r.own)"
		const cleared = "(SELECT r.tenant, r.id, coalesce(r.version, 0) AS version, NULL::text[] AS fields, r.own)"
		code := strings.NewReplacer(
			"{pending}", p.name, "{table}", w.table, "{this row}", "t.tenant = r.tenant AND t.id = r.id",
			"{write}", w.deletion(current)+"; "+w.upsert(current), "{write NULL}", w.upsert(cleared),
			"{refused}", refusalConditions, "{own values}", w.ownValues(), "{may delete}", fmt.Sprint(mayDelete),
		).Replace(rowByRow)
		// The loops keep their plans while the tables grow.
		_, err = p.tx.Exec(ctx, "SET LOCAL enable_seqscan = off; DO "+literal(code)+"; SET LOCAL enable_seqscan = DEFAULT")
	}
	if err == nil {
		err = p.tx.QueryRow(ctx, "SELECT count(refusal), coalesce(min(refusal), '') FROM "+p.name).Scan(&refused, &example)
	}
	return refused, example, err
}

// applyDeletions writes only the deletions, unless PostgreSQL refuses one.
func (p pending) applyDeletions(ctx context.Context, w writer) error {
	_, err := attempt(ctx, p.tx, func() error {
		_, err := p.tx.Exec(ctx, w.deletion(p.name))
		return err
	})
	return err
}

// report brings a kind's problems up to date after apply, and returns their number.
func (p pending) report(ctx context.Context, problems, kind string) (count int64, err error) {
	_, err = p.tx.Exec(ctx, fmt.Sprintf(`WITH
		solved AS (DELETE FROM %s t USING %s s WHERE t.kind = $1 AND %s AND s.refusal IS NULL AND s.problem IS NULL)
		INSERT INTO %[1]s AS t SELECT $1, tenant, id, coalesce(left(effect || refusal, %[4]d), problem) FROM %[2]s WHERE refusal IS NOT NULL OR problem IS NOT NULL
		EXCEPT SELECT kind, tenant, id, problem FROM %[1]s WHERE kind = $1
		ON CONFLICT (kind, tenant, id) DO UPDATE SET problem = excluded.problem`,
		problems, p.name, sameKey, maxProblem), kind)
	if err == nil {
		err = p.tx.QueryRow(ctx, "SELECT count(*) FROM "+problems+" WHERE kind = $1", kind).Scan(&count)
	}
	return count, err
}

// removeApplied deletes the rows that apply has written.
func (p pending) removeApplied(ctx context.Context) error {
	_, err := p.tx.Exec(ctx, "DELETE FROM "+p.name+" WHERE refusal IS NULL")
	return err
}

// dropUnlessUsed drops a table, unless that would have to wait, as it would for pg_dump.
func dropUnlessUsed(ctx context.Context, tx pgx.Tx, table string) (dropped bool, err error) {
	code := fmt.Sprintf("BEGIN LOCK %s NOWAIT; DROP TABLE %[1]s; EXCEPTION WHEN lock_not_available THEN NULL; END", table)
	if _, err = tx.Exec(ctx, "DO "+literal(code)); err == nil {
		err = tx.QueryRow(ctx, "SELECT to_regclass($1) IS NULL", table).Scan(&dropped)
	}
	return dropped, err
}
