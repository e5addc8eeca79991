package mirror

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
)

// keyArrays holds keys as the parameters of a statement.
type keyArrays struct{ tenants, ids []string }

func (a *keyArrays) add(k key) {
	a.tenants = append(a.tenants, printable(k.tenant))
	a.ids = append(a.ids, printable(k.id))
}

// parameterSource is the source of the rows in a statement's parameters; see [parameters].
const parameterSource = `(SELECT tenant, id, version::bigint, fields::text[], problem, NULL::jsonb AS own
	FROM unnest($1::text[], $2::text[], $3::text[], $4::text[], $5::text[]) AS batch (tenant, id, version, fields, problem) OFFSET 0)`

// parameters returns the arguments of a statement that reads [parameterSource]. Values are only ever sent this way.
func parameters(rows []*row) []any {
	var keys keyArrays
	var versions, fields, problems pgtype.FlatArray[pgtype.Text]
	for _, r := range rows {
		keys.add(r.key)
		versions = append(versions, pgtype.Text{String: strconv.FormatUint(r.version, 10), Valid: !r.absent})
		fields = append(fields, pgtype.Text{String: arrayLiteral(r.values), Valid: true})
		problems = append(problems, pgtype.Text{String: r.problem(), Valid: len(r.problems) > 0})
	}
	return []any{keys.tenants, keys.ids, versions, fields, problems}
}

func arrayLiteral(values []pgtype.Text) string {
	elements := make([]string, len(values))
	for i, v := range values {
		elements[i] = "NULL"
		if v.Valid {
			elements[i] = `"` + strings.ReplaceAll(strings.ReplaceAll(v.String, `\`, `\\`), `"`, `\"`) + `"`
		}
	}
	return "{" + strings.Join(elements, ",") + "}"
}

// writer builds the statements that write a source to a table. A source is a subquery with the columns tenant, id,
// version, fields and own of the pending table.
type writer struct {
	table string
	// names has the quoted names of the mirror's columns, and values their expressions in the source "s".
	names, values []string
	// own has the user's columns.
	own []attribute
}

func newWriter(table string, l layout, now shape) writer {
	w := writer{table: table, names: []string{"version"}, values: []string{"s.version"}}
	for _, a := range now.Columns {
		i := slices.IndexFunc(l.Columns, func(c column) bool { return c.Name == a.Name })
		switch {
		case a.Generated || a.Name == "tenant" || a.Name == "id" || a.Name == "version":
		case i < 0 || (l.Columns[i].Removed && a.NotNull): // the latter only until the table can be altered
			w.own = append(w.own, a)
		default:
			w.names = append(w.names, quote(a.Name))
			w.values = append(w.values, fmt.Sprintf("s.fields[%d]::%s", i+1, a.Type))
		}
	}
	return w
}

const sameKey = "t.tenant = s.tenant AND t.id = s.id"

// deletion deletes the rows for which the source has no version.
func (w writer) deletion(source string) string {
	return fmt.Sprintf("DELETE FROM %s t USING %s s WHERE %s AND s.version IS NULL", w.table, source, sameKey)
}

// upsert writes the other rows, if they differ. They are compared as text, because 1.0 and 1.00 are equal as numbers.
// ON CONFLICT would not do, because it checks the constraints against the defaults of the user's columns.
func (w writer) upsert(source string) string {
	names, values := strings.Join(w.names, ", "), strings.Join(w.values, ", ")
	missing := fmt.Sprintf("FROM %s s WHERE s.version IS NOT NULL AND NOT EXISTS (SELECT FROM %s t WHERE %s)", source, w.table, sameKey)
	var ownNames, ownValues strings.Builder
	for _, a := range w.own {
		fmt.Fprintf(&ownNames, ", %s", quote(a.Name))
		fmt.Fprintf(&ownValues, ", CASE WHEN s.own ? %s THEN (s.own->>%[1]s)::%s ELSE %s END", literal(a.Name), a.Declared, a.Default)
	}
	return fmt.Sprintf(`WITH
		updated AS (UPDATE %[1]s t SET (%[2]s) = ROW(%[3]s) FROM %[4]s s WHERE %[5]s AND s.version IS NOT NULL AND ROW(%[3]s)::text <> ROW(t.%[6]s)::text)
		INSERT INTO %[1]s (tenant, id, %[2]s%[7]s) OVERRIDING SYSTEM VALUE SELECT s.tenant, s.id, %[3]s%[8]s %[9]s`,
		w.table, names, values, source, sameKey, strings.Join(w.names, ", t."), &ownNames, &ownValues, missing)
}

// ownValues is an expression for the user's values in the row "t", as the column "own" of a source has them.
func (w writer) ownValues() string {
	var pairs []string
	for _, a := range w.own {
		pairs = append(pairs, literal(a.Name), "t."+quote(a.Name)+"::text")
	}
	return fmt.Sprintf("nullif(jsonb_object(ARRAY[%s]::text[]), '{}')", strings.Join(pairs, ", "))
}

// write stores and deletes rows. If PostgreSQL refuses one, it changes nothing, and returns false.
func (w writer) write(ctx context.Context, tx pgx.Tx, rows []*row) (bool, error) {
	w.own = nil // they get their defaults
	deleted := slices.DeleteFunc(slices.Clone(rows), func(r *row) bool { return !r.absent })
	return attempt(ctx, tx, func() (err error) {
		if len(deleted) > 0 {
			_, err = tx.Exec(ctx, w.deletion(parameterSource), parameters(deleted)...)
		}
		if err == nil && len(deleted) < len(rows) {
			_, err = tx.Exec(ctx, w.upsert(parameterSource), parameters(rows)...)
		}
		return err
	})
}

// attempt undoes what a function has done, and returns false, if PostgreSQL refuses a row.
func attempt(ctx context.Context, tx pgx.Tx, do func() error) (bool, error) {
	err := savepoint(ctx, tx, do)
	if isRefusal(err) {
		return false, nil
	}
	return err == nil, err
}
