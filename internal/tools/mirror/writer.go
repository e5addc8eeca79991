package mirror

import (
	"context"
	"fmt"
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

// writer writes rows to a table in a transaction. Values are only ever sent as parameters.
type writer struct {
	tx      pgx.Tx
	table   string
	columns []column
}

// write stores and deletes rows. It adds a problem to each row that PostgreSQL refuses.
func (w writer) write(ctx context.Context, rows []*row) error {
	var present []*row
	var absent keyArrays
	for _, r := range rows {
		switch {
		case !r.absent:
			present = append(present, r)
		case r.storable():
			absent.add(r.key)
		}
	}
	if err := w.delete(ctx, absent); err != nil {
		return err
	}
	return w.store(ctx, present)
}

func (w writer) delete(ctx context.Context, keys keyArrays) error {
	if len(keys.ids) == 0 {
		return nil
	}
	_, err := w.tx.Exec(ctx, "DELETE FROM "+w.table+" WHERE (tenant, id) IN (SELECT * FROM unnest($1::text[], $2::text[]))", keys.tenants, keys.ids)
	return err
}

// store finds a refused row by bisection. It stores that row without its fields, or else deletes it, so that an
// outdated row never remains.
func (w writer) store(ctx context.Context, rows []*row) error {
	if len(rows) == 0 {
		return nil
	}
	if _, err := w.tx.Exec(ctx, "SAVEPOINT upsert"); err != nil {
		return err
	}
	refusal := w.upsert(ctx, rows)
	if refusal == nil {
		_, err := w.tx.Exec(ctx, "RELEASE upsert")
		return err
	}
	if !isRefusal(refusal) {
		return refusal
	}
	if _, err := w.tx.Exec(ctx, "ROLLBACK TO upsert; RELEASE upsert"); err != nil {
		return err
	}
	switch r := rows[0]; {
	case len(rows) > 1:
		if err := w.store(ctx, rows[:len(rows)/2]); err != nil {
			return err
		}
		return w.store(ctx, rows[len(rows)/2:])
	case r.values != nil:
		r.values, r.problems = nil, []string{"all fields are NULL: " + refusal.Error()}
		return w.store(ctx, rows)
	default:
		r.absent, r.problems = true, []string{"the entity is left out: " + refusal.Error()}
		return w.write(ctx, rows)
	}
}

func (w writer) upsert(ctx context.Context, rows []*row) error {
	types := []sqlType{typeText, typeText, typeBigint}
	keys := len(types)
	for _, c := range w.columns {
		types = append(types, c.Type)
	}
	var parameters, names, casts []string
	var arguments []any
	arrays := make([]pgtype.FlatArray[pgtype.Text], len(types))
	for i, to := range types {
		arrays[i] = make([]pgtype.Text, len(rows))
		arguments = append(arguments, arrays[i])
		parameters = append(parameters, fmt.Sprintf("$%d::text[]", i+1))
		names = append(names, fmt.Sprint("c", i))
		casts = append(casts, fmt.Sprintf("c%d::%s", i, to))
	}
	for n, r := range rows {
		for i, text := range [...]string{r.tenant, r.id, strconv.FormatUint(r.version, 10)} {
			arrays[i][n] = pgtype.Text{String: text, Valid: true}
		}
		for i, value := range r.values {
			arrays[keys+i][n] = value
		}
	}
	_, err := w.tx.Exec(ctx, fmt.Sprintf("INSERT INTO %s (tenant, id, %s) SELECT %s FROM unnest(%s) AS batch (%s) %s", w.table, columnList("", w.columns),
		strings.Join(casts, ", "), strings.Join(parameters, ", "), strings.Join(names, ", "), onConflict(w.columns)), arguments...)
	return err
}

// columnList lists the version and the columns, each with a prefix.
func columnList(prefix string, columns []column) string {
	names := []string{prefix + "version"}
	for _, c := range columns {
		names = append(names, prefix+quote(c.Name))
	}
	return strings.Join(names, ", ")
}

func onConflict(columns []column) string {
	return fmt.Sprintf("ON CONFLICT (tenant, id) DO UPDATE SET (%s) = ROW(%s)", columnList("", columns), columnList("excluded.", columns))
}
