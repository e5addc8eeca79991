package mirror

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// shape is what PostgreSQL says about a table, which its users can change at any time.
type shape struct {
	// Exists is set if anything has the table's name, and IsTable unless that is a view or the like.
	Exists, IsTable bool
	// Columns includes the keys and the user's own.
	Columns []attribute
	// Cascades is set if deleting a row changes the tables that refer to it.
	Cascades bool
	// Restricted is set if row security applies to the mirror's role.
	Restricted bool
	// PendingFile identifies the file of the pending table. It is 0 if there is none.
	PendingFile uint32
	// HasLegacyStaging is set if a copy of 0.7.0 has left its table behind.
	HasLegacyStaging bool

	// file identifies the table's file, which TRUNCATE replaces.
	file   uint32
	filled bool
}

// attribute is a column as PostgreSQL has it.
type attribute struct {
	Name string
	Type sqlType
	// Declared is the type with its length or precision, and Default is an expression.
	Declared, Default  string
	NotNull, Generated bool
}

const shapeQuery = `SELECT jsonb_build_object(
	'Exists', c.oid IS NOT NULL, 'IsTable', c.relkind IN ('r', 'p'), 'Restricted', row_security_active(c.oid),
	'Cascades', EXISTS (SELECT FROM pg_constraint WHERE confrelid = c.oid AND confdeltype IN ('c', 'n', 'd')),
	'PendingFile', pg_relation_filenode(to_regclass($2))::bigint, 'HasLegacyStaging', to_regclass($3) IS NOT NULL,
	'Columns', (SELECT jsonb_agg(jsonb_build_object(
			'Name', attname, 'Type', format_type(atttypid, NULL), 'Declared', format_type(atttypid, atttypmod),
			'NotNull', attnotnull, 'Generated', attgenerated <> '',
			'Default', CASE WHEN attidentity <> '' THEN format('nextval(%L)', pg_get_serial_sequence($1, attname))
				ELSE coalesce(pg_get_expr(adbin, adrelid), 'NULL') END) ORDER BY attnum)
		FROM pg_attribute LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
		WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped))
	FROM (SELECT) AS one LEFT JOIN pg_class c ON c.oid = to_regclass($1)`

// inspect returns the table's shape. Nobody can truncate or drop the table until the transaction ends.
func (t *table) inspect(ctx context.Context, tx pgx.Tx) (s shape, err error) {
	err = tx.QueryRow(ctx, shapeQuery, t.name(), t.pendingName(), t.legacyStaging()).Scan(&s)
	if types := s.types(); err != nil || !s.IsTable || types["tenant"] == "" || types["id"] == "" {
		return s, err
	}
	err = tx.QueryRow(ctx, "SELECT coalesce(pg_relation_filenode(to_regclass($1)), 0), "+t.filledExpression(), t.name()).Scan(&s.file, &s.filled)
	return s, err
}

// filledExpression is true if the table has a row. It uses the index, because a scan could pass many deleted rows.
func (t *table) filledExpression() string {
	return "(SELECT id FROM " + t.name() + " ORDER BY tenant, id LIMIT 1) IS NOT NULL"
}

func (t *table) isFilled(ctx context.Context, tx pgx.Tx) (filled bool, err error) {
	err = tx.QueryRow(ctx, "SELECT "+t.filledExpression()).Scan(&filled)
	return filled, err
}

// types returns the types of the columns by name.
func (s shape) types() map[string]sqlType {
	types := map[string]sqlType{}
	for _, a := range s.Columns {
		types[a.Name] = a.Type
	}
	return types
}

// policyQuery returns the condition under which the current role can read, update and delete a row of a table.
const policyQuery = `SELECT string_agg(format('(%s) AND %s', permissive, restrictive), ' AND ') FROM (
	SELECT coalesce(string_agg(condition, ' OR ') FILTER (WHERE polpermissive), 'false') AS permissive,
		coalesce(string_agg(condition, ' AND ') FILTER (WHERE NOT polpermissive), 'true') AS restrictive
	FROM unnest('{r,w,d}'::"char"[]) AS command LEFT JOIN (
		SELECT polcmd, polpermissive, '(' || pg_get_expr(polqual, polrelid) || ')' AS condition FROM pg_policy
		WHERE polrelid = to_regclass($1) AND EXISTS (SELECT FROM unnest(polroles) AS role WHERE role = 0 OR pg_has_role(role, 'USAGE'))
	) AS policies ON polcmd IN (command, '*') GROUP BY command) AS commands`

// checkPolicies fails if row security can hide one of the rows from the mirror. PostgreSQL would skip such a row in
// an update or a deletion, without an error.
func (t *table) checkPolicies(ctx context.Context, tx pgx.Tx, rows []*row) error {
	var condition string
	if err := tx.QueryRow(ctx, policyQuery, t.name()).Scan(&condition); err != nil {
		return err
	}
	var keys keyArrays
	for _, r := range rows {
		keys.add(r.key)
	}
	var hidden bool
	err := tx.QueryRow(ctx, fmt.Sprintf(`SELECT EXISTS (SELECT FROM (SELECT r.* FROM unnest($1::text[], $2::text[]) AS k (tenant, id),
		jsonb_populate_record(NULL::%s, to_jsonb(k)) AS r) AS %s WHERE (%s) IS NOT TRUE)`, t.name(), quote(shorten(t.kind.name)), condition),
		keys.tenants, keys.ids).Scan(&hidden)
	if err == nil && hidden {
		return fmt.Errorf("row security hides rows from the mirror: as its role, run CREATE POLICY mirror ON %s TO CURRENT_USER USING (true), "+
			"and exempt it from restrictive policies", t.name())
	}
	return err
}
