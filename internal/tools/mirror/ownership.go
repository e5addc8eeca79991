package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"writ/base/syncutil"
	"writ/internal/services/query"
)

// abandonedAfter is how long a table must show no sign of its mirror before another cluster may take it. That mirror
// needs maxSilence to give up on a node.
const abandonedAfter = maxSilence + 5*time.Second

// watchReads is the number of reads that span abandonedAfter. Counting them leaves out the time for which PostgreSQL hangs.
const watchReads = 40

// verdictLifetime is how long a table counts as abandoned. After that, its mirror may be back, and unable to write.
const verdictLifetime = abandonedAfter / 2

var (
	errOwned = errors.New("another mirror writes this table")
	// errUnresumed differs from errOwned in that it also holds while the table's mirror is stopped.
	errUnresumed = errors.New("this table was written")
)

// ownership says which cluster has written a table last.
type ownership struct {
	Kind, Cursor, Lineage string
	// Activity changes for as long as a mirror of the table reaches that cluster.
	Activity int64
	// last is the result of [database.lastCursor].
	last string
}

// verdict says when, and at which activity, a table was found abandoned.
type verdict struct {
	activity int64
	at       time.Time
}

// lastCursor returns a table's cursor or, if that was cleared, the last one that this process has read. Users also clear
// a cursor to start a copy, so that frees the table only for a process that starts afterwards.
func (d *database) lastCursor(kind, cursor string) string {
	if cursor != "" {
		d.cursors.Store(kind, cursor)
	} else if last, ok := d.cursors.Load(kind); ok {
		cursor, _ = last.(string)
	}
	return cursor
}

// activityExpression adds up the commits of a row of _cursors, and the heartbeats between them.
const activityExpression = "revision + coalesce((layout->>'heartbeats')::bigint, 0)"

// ownerships returns those of all tables in the schema. It fails while no mirror could show activity, as in a
// read-only database.
func (d *database) ownerships(ctx context.Context) (all []ownership, _ error) {
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	err := d.transact(ctx, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "UPDATE "+d.name("_cursors")+" SET revision = revision WHERE false"); err != nil {
			return err
		}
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
	for i, o := range all {
		all[i].last = d.lastCursor(o.Kind, o.Cursor)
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
	ownsSome := slices.ContainsFunc(all, func(o ownership) bool { return query.ClusterOf(o.last) == from.id() })
	var otherCursor string
	var related, wanted []string
	for _, o := range all {
		switch {
		case !from.mayWrite(o.Cursor, o.Lineage), ownsSome && !from.mayWrite(o.last, o.Lineage):
			others = append(others, o.Kind)
			otherCursor = o.Cursor
		case slices.Contains(kinds, o.Kind):
			wanted = append(wanted, o.Kind)
		case o.last != "":
			related = append(related, o.Kind)
		}
	}
	switch {
	case ownsSome: // its own tables must not wait, and the followers watch the rest
		return others, nil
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
	for reads := 0; ; reads++ {
		now, err := d.ownerships(ctx)
		now = slices.DeleteFunc(now, func(o ownership) bool { return !slices.Contains(kinds, o.Kind) || !from.isForeign(o.last) })
		if err != nil || len(now) == 0 {
			return err
		}
		if first == nil {
			first = now
		}
		for _, o := range now {
			if !slices.Contains(first, o) {
				return fmt.Errorf("%s: %w", d.name(shorten(o.Kind)), owned(from, o.last))
			}
		}
		if reads == watchReads {
			for _, o := range now {
				d.abandoned.Store(o.Kind, verdict{o.Activity, time.Now()})
			}
			return nil
		}
		syncutil.Sleep(ctx, d.watchEvery)
	}
}

// isAbandoned reports whether a table is still as awaitAbandoned has recently found it.
func (d *database) isAbandoned(kind string, activity int64) bool {
	found, _ := d.abandoned.Load(kind)
	v, ok := found.(verdict)
	return ok && v.activity == activity && time.Since(v.at) < verdictLifetime
}

func owned(from origin, cursor string) error {
	return fmt.Errorf("%w from the cluster %s, and not from %s: stop one of the two, or choose another --schema", errOwned, query.ClusterOf(cursor), from.id())
}

func unresumed(from origin, cursor string) error {
	return fmt.Errorf(`%w from the cluster %s, and the restored cluster %s has not replaced that: choose another --schema for a rehearsal, or run "writ cluster resume"`,
		errUnresumed, query.ClusterOf(cursor), from.id())
}

// heartbeat shows that this mirror reaches its cluster, on those of its tables that do not commit, as behind a lock.
func (d *database) heartbeat(ctx context.Context, from origin, kinds []string) error {
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	all, err := d.ownerships(ctx)
	var own, cursors []string
	for _, o := range all {
		if slices.Contains(kinds, o.Kind) && !from.isForeign(o.last) {
			own = append(own, o.Kind)
			cursors = append(cursors, o.Cursor)
		}
	}
	if len(cursors) == 0 {
		return err
	}
	_, err = d.pool.Exec(ctx, fmt.Sprintf(`UPDATE %s SET layout = layout || jsonb_build_object('heartbeats', coalesce((layout->>'heartbeats')::bigint, 0) + 1)
		WHERE kind IN (SELECT kind FROM %[1]s WHERE kind = ANY ($1) AND cursor = ANY ($2) AND cursor_time < clock_timestamp() - $3::interval FOR UPDATE SKIP LOCKED)`,
		d.name("_cursors")), own, cursors, takeoverAfter)
	return err
}
