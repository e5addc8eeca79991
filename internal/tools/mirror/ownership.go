package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"writ/internal/base/util/pause"
	"writ/internal/services/query"
)

// abandonedAfter is how long a table must show no sign of its mirror before another cluster may take it. That mirror
// needs maxSilence to give up on a node.
const abandonedAfter = maxSilence + 5*time.Second

var errOwned = errors.New("another mirror writes this table")

// ownership says which cluster has written a table last.
type ownership struct {
	Kind, Cursor, Lineage string
	// Activity changes for as long as a mirror of the table reaches that cluster.
	Activity int64
}

// activityExpression adds up the commits of a row of _cursors, and the heartbeats between them.
const activityExpression = "revision + coalesce((layout->>'heartbeats')::bigint, 0)"

// ownerships returns those of all tables in the schema.
func (d *database) ownerships(ctx context.Context) (all []ownership, _ error) {
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	err := d.transact(ctx, func(tx pgx.Tx) error {
		rows, err := tx.Query(ctx, "SELECT kind, cursor, coalesce(layout->>'lineage', ''), "+activityExpression+" FROM "+d.name("_cursors")+
			" WHERE fingerprint <> '' ORDER BY kind")
		if err == nil {
			all, err = pgx.CollectRows(rows, pgx.RowToStructByPos[ownership])
		}
		return err
	})
	if hasCode(err, undefinedTable) {
		return nil, nil
	}
	return all, err
}

// admit fails if the schema belongs to another cluster, and changes nothing. If the cluster already shares the schema
// with an unrelated one, it returns the kinds of that one's tables.
func (d *database) admit(ctx context.Context, from origin, kinds []string) (others []string, _ error) {
	all, err := d.ownerships(ctx)
	if err != nil {
		return nil, err
	}
	var otherCursor string
	var related, wanted []string
	for _, o := range all {
		switch {
		case !from.mayWrite(o.Cursor, o.Lineage):
			others = append(others, o.Kind)
			otherCursor = o.Cursor
		case slices.Contains(kinds, o.Kind):
			wanted = append(wanted, o.Kind)
		case o.Cursor != "":
			related = append(related, o.Kind)
		}
	}
	switch {
	case len(wanted) > 0:
		return others, d.awaitAbandoned(ctx, from, wanted)
	case len(related) == 0 && len(others) > 0:
		return nil, d.unrelated(from, otherCursor, others...)
	}
	return others, d.awaitAbandoned(ctx, from, related)
}

// awaitAbandoned watches those tables of the kinds that another cluster has written last, and fails if their mirror is
// still active. It does not rely on the time of the last write, because PostgreSQL may just have returned from an outage.
func (d *database) awaitAbandoned(ctx context.Context, from origin, kinds []string) error {
	var first []ownership
	for began := time.Now(); ; pause.For(ctx, abandonedAfter/40) {
		waited := time.Since(began)
		now, err := d.ownerships(ctx)
		now = slices.DeleteFunc(now, func(o ownership) bool { return !slices.Contains(kinds, o.Kind) || !from.isForeign(o.Cursor) })
		if len(now) == 0 {
			return err
		}
		if first == nil {
			first = now
		}
		for _, o := range now {
			if !slices.Contains(first, o) {
				return fmt.Errorf("%s: %w", d.name(shorten(o.Kind)), owned(from, o.Cursor))
			}
		}
		if waited >= abandonedAfter {
			for _, o := range now {
				d.abandoned.Store(o.Kind, o.Activity)
			}
			return nil
		}
	}
}

// isAbandoned reports whether a table is still as awaitAbandoned has found it.
func (d *database) isAbandoned(kind string, activity int64) bool {
	found, _ := d.abandoned.Load(kind)
	return found == activity
}

func owned(from origin, cursor string) error {
	return fmt.Errorf("%w from the cluster %s, and not from %s: stop one of the two, or choose another --schema", errOwned, query.ClusterOf(cursor), from.id())
}

// heartbeat shows that this mirror reaches its cluster, on those of its tables that do not commit, as behind a lock.
func (d *database) heartbeat(ctx context.Context, from origin, kinds []string) error {
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	all, err := d.ownerships(ctx)
	var cursors []string
	for _, o := range all {
		if slices.Contains(kinds, o.Kind) && query.ClusterOf(o.Cursor) == from.id() {
			cursors = append(cursors, o.Cursor)
		}
	}
	if len(cursors) == 0 {
		return err
	}
	_, err = d.pool.Exec(ctx, fmt.Sprintf(`UPDATE %s SET layout = layout || jsonb_build_object('heartbeats', coalesce((layout->>'heartbeats')::bigint, 0) + 1)
		WHERE kind IN (SELECT kind FROM %[1]s WHERE cursor = ANY ($1) AND cursor_time < clock_timestamp() - $2::interval FOR UPDATE SKIP LOCKED)`,
		d.name("_cursors")), cursors, takeoverAfter)
	return err
}
