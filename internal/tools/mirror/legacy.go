package mirror

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// legacyStaging returns the table into which a mirror of 0.7.0 copies.
func (t *table) legacyStaging() string { return t.db.name(shorten("_copy_" + t.kind.name)) }

// adopt takes over a table that a mirror of 0.7.0 has written last. It returns the reason for a copy, if that mirror
// has left the table incomplete: it did not notice a truncation, and never retried a row that conflicted with another.
func (t *table) adopt(ctx context.Context, tx pgx.Tx, now shape) (reason string, err error) {
	var conflicts bool
	err = tx.QueryRow(ctx, "SELECT EXISTS (SELECT FROM "+t.db.name("_problems")+" WHERE kind = $1 AND problem ~ 'SQLSTATE 23(503|505|P01)')",
		t.kind.name).Scan(&conflicts)
	switch {
	case err != nil:
		return "", err
	case t.at.copying || conflicts || now.PendingFile != 0:
		return "a mirror of 0.7.0 has left the table incomplete", nil
	case !now.filled:
		return reasonEmpty, nil
	case t.at.marks.File == 0:
		t.at.marks.File = now.file
	}
	return "", nil
}
