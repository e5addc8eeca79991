package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"writ/connectors"
)

// This file checks that reading can safely continue from a stored position: the table must not have been
// replaced, and the server must not have lost commits. A position records which transactions have been read,
// by their ids. A server that has lost commits reuses their ids, so new rows would look as if they had
// already been read.
//
// A server reuses only ids above all that it knows. So if it still has the row with the highest txid that was read, no
// id up to that one was reused. The end of its log is poor evidence, because a busy primary is always ahead of its
// standby. A lost commit can go unnoticed if the anchors survive, which is why every failover is listed as a problem.
// No row is skipped then. Rows are skipped only if all anchors were lost, new rows equal them in id, txid and content,
// and the checks in failover.go miss that.

// tableState describes the table and its server, as seen in one snapshot.
type tableState struct {
	quoted  string
	origin  origin
	standby bool
	// The field finished is the set of the server's finished transactions. The field oldest is the id of the
	// oldest transaction that is still running.
	finished snapshot
	oldest   int64
	// newest is the highest txid in the table, -1 if it is empty.
	newest int64
	// created is the id of the transaction that has created the table on this server.
	created int64
	// The field log is the current end of the write-ahead log. The field replayed is how far the server had
	// replayed the log before it became the primary. Each position is 0 if the server does not report it.
	log      logMark
	replayed int64
	// synchronous is set if commits wait for a standby.
	synchronous bool
	// evidence holds an SQL expression for each column that can tell a row from a new one with the same content.
	evidence []string
}

// snapshot returns the server's finished transactions, up to the highest transaction id (txid) in the table.
// Finished transactions with ids below atLeast are always included. Those that are left out have written no
// rows to the table, so the source need not stop if the server loses them in a crash or a failover.
func (t *tableState) snapshot(atLeast int64) snapshot {
	return t.finished.below(max(t.newest+1, atLeast))
}

// probe builds two pieces of SQL, once per connection: the expressions that identify the server (c.identity),
// and the statement that locks the table (c.lock). It tries each expression first, because some hosted
// services deny access to their functions. It also checks whether the database user may lock the table.
func (c *cursor) probe(ctx context.Context) error {
	if c.identity != "" {
		return nil
	}
	columns := []string{
		"(select system_identifier from pg_control_system())",
		"case when pg_is_in_recovery() then 0 else ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int8 end",
		"case when pg_is_in_recovery() then 0 else (pg_current_wal_lsn() - '0/0')::int8 end",
		"coalesce((pg_last_wal_replay_lsn() - '0/0')::int8, 0)",
	}
	for i, column := range columns {
		_, err := c.conn.Exec(ctx, "select "+column)
		// The error classes mean: 42 not permitted or undefined, 0A not supported, 55 not available in this
		// configuration.
		if refusal, ok := errors.AsType[*pgconn.PgError](err); ok && strings.Contains("42 0A 55", refusal.Code[:min(2, len(refusal.Code))]) {
			columns[i] = "0"
		} else if err != nil {
			return err
		}
	}
	// lockSQL is a query that returns the statement for locking the table. It returns "" if the database user
	// cannot lock the table, because the user has permissions only on individual columns. Each transaction
	// locks the table before it takes its snapshot. Otherwise a rewrite of the table could make it look empty
	// in the snapshot.
	const lockSQL = `select case when has_table_privilege(t, 'select') then '; lock table ' || t::text || ' in access share mode' else '' end
		from cast($1::text as regclass) t`
	if err := c.conn.QueryRow(ctx, lockSQL, c.table).Scan(&c.lock); err != nil {
		return err
	}
	c.identity = strings.Join(columns, ", ")
	return nil
}

// inspectTable is the query that returns the table's quoted name and the server's identity, and checks the
// table's definition. The column txid must hold the id of the inserting transaction, the column id must be
// unique, and neither may be null. Otherwise the source could skip rows. A partitioned table cannot enforce
// unique ids, because its primary key must include the partition key. Its id column must instead have a
// default value that generates unique ids.
const inspectTable = `
select t::text, %s, (select oid::int8 from pg_database where datname = current_database()),
	extract(epoch from date_trunc('second', pg_postmaster_start_time()))::int8,
	current_setting('synchronous_standby_names') <> '' and current_setting('synchronous_commit') not in ('off', 'local'),
	pg_is_in_recovery(), row_security_active(t), pg_current_snapshot()::text,
	exists (select from pg_attribute join pg_attrdef on adrelid = attrelid and adnum = attnum
		where attrelid = t and attname = 'txid' and attnotnull and pg_get_expr(adbin, adrelid) = 'pg_current_xact_id()'),
	exists (select from pg_attribute join pg_constraint on conrelid = attrelid and conkey[1] = attnum
		where attrelid = t and attname = 'id' and contype = 'p' and atttypid in ('int4'::regtype, 'int8'::regtype)
		and (cardinality(conkey) = 1 or partitioned and (atthasdef or attidentity <> ''))), partitioned,
	(select min(seqrelid::regclass::text) from pg_sequence join pg_depend on classid = 'pg_class'::regclass and objid = seqrelid
		join pg_attribute on attrelid = refobjid and attnum = refobjsubid
		where refobjid = t and attname = 'id' and (seqcache > 1 or seqincrement < 0)), %s
from cast($1::text as regclass) t, lateral (select relkind = 'p' as partitioned from pg_class where oid = t) p`

// inspectRows is the query that returns the table's highest txid, its OID and file number, the next unassigned
// transaction id, and the transaction that has created the table. The function age counts back from that next id.
// The catalog's row for the column ctid is written only once.
const inspectRows = `
select coalesce((select txid::text::int8 from %s o order by o.txid desc limit 1), -1),
	t::oid::int8, coalesce(pg_relation_filenode(t)::int8, 0), unassigned,
	coalesce((select unassigned - age(xmin) from pg_attribute where attrelid = t and attname = 'ctid' and age(xmin) >= 0), 0)
from cast($1::text as regclass) t,
	(select x::text::int8 + age(x::xid) as unassigned from pg_snapshot_xmax(pg_current_snapshot()) x) u`

// inspect returns the state of the table. It also checks that the table and the server are safe to read from.
// The checks that depend on how far the source has read are in cursor.verify.
func (c *cursor) inspect(ctx context.Context) (*tableState, error) {
	t := &tableState{}
	var current string
	var rowSecurity, hasTxid, hasID, partitioned bool
	var unordered *string
	o := &t.origin
	err := c.conn.QueryRow(ctx, fmt.Sprintf(inspectTable, c.identity, evidenceColumns), c.table).Scan(&t.quoted, &o.server, &o.timeline, &t.log.wal, &t.replayed,
		&o.database, &o.started, &t.synchronous, &t.standby, &rowSecurity, &current, &hasTxid, &hasID, &partitioned, &unordered, &t.evidence)
	switch {
	case err != nil:
		return nil, err
	case !hasTxid:
		return nil, errors.New("the table needs the column: txid xid8 not null default pg_current_xact_id()")
	case !hasID && partitioned:
		return nil, errors.New("the partitioned table needs the column id bigserial, and a primary key (id, PARTITION KEY) with id first")
	case !hasID:
		return nil, errors.New("the table needs the column: id bigserial primary key")
	case rowSecurity:
		return nil, connectors.Stop("row-level security may hide rows of %s from this user: disable it for the table, or give the user BYPASSRLS", t.quoted)
	case t.standby && !c.at.byTxid: // a standby's snapshots do not list the running transactions
		return nil, errors.New("the server is a standby, which cannot tell in which order transactions committed: connect to the primary")
	case unordered != nil && c.strict:
		return nil, fmt.Errorf("the ids do not rise in the order of the inserts: run ALTER SEQUENCE %s CACHE 1 INCREMENT 1", *unordered)
	}
	xmin, rest, _ := strings.Cut(current, ":")
	oldest, bad := parseSnapshot(xmin)
	if t.finished, err = parseSnapshot(rest); err != nil || bad != nil {
		return nil, fmt.Errorf("the server's snapshot %.100q is malformed", current)
	}
	t.oldest = oldest.next
	// Read the table's OID and file number in this statement, and no earlier. They change if the table is
	// truncated or recreated, which is possible until the table is locked. This statement selects from the
	// table and so locks it, even if the database user may not lock it explicitly.
	if err := c.conn.QueryRow(ctx, fmt.Sprintf(inspectRows, t.quoted), t.quoted).Scan(&t.newest, &o.table, &o.file, &t.log.txid, &t.created); err != nil {
		return nil, err
	}
	if t.newest >= 0 && !t.finished.has(t.newest) {
		var which string
		if c.at.highest.id != 0 {
			which = ". The restored rows that were read are those WHERE " + c.at.readSQL()
		}
		return nil, connectors.Stop("a row has txid %d, which this server has not committed, so rows were restored from another server: "+
			"delete those that were already read, and renumber the rest with UPDATE %s SET txid = DEFAULT%s", t.newest, t.quoted, which)
	}
	return t, nil
}

// changed reports whether two values are known and differ.
func changed(was, is int64) bool { return was != 0 && is != 0 && was != is }

// verify checks that reading can continue from the cursor's position without skipping or repeating rows. If
// the table was replaced or the server has lost commits, it returns an error that stops the source. Otherwise
// it updates the position's origin (the identity of the server and table) and its anchors (the rows that it
// uses to detect lost commits).
func (c *cursor) verify(ctx context.Context, t *tableState) error {
	was, is := c.at.origin, t.origin
	switch {
	case c.at.blank():
		c.at.origin = is
		return nil
	case was.moved(is) && (!t.upgradedSince(&c.at) || c.at.highest.txid == 0):
		return c.stop("the database is not the one that was read so far: its server was replaced or upgraded, or the URL has changed")
	case changed(was.table, is.table):
		return c.stop("the table is not the one that was read so far: it was recreated, or restored from a dump")
	case !t.finished.covers(c.at.reading) && t.standby:
		return errors.New("the standby has not yet replayed the rows that were already read")
	case !t.finished.covers(c.at.reading):
		return c.stop("the server has lost transactions that were already read, in a failover or a restore")
	}
	if was.started == 0 { // Writ 0.2.0 stored this position, and recorded only the last row that was read
		c.at.latest = anchor{id: c.at.id, txid: c.at.done.next}
	}
	upgraded := was.moved(is)
	failover := !upgraded && changed(was.timeline, is.timeline)
	if failover && c.at.highest.txid == 0 && c.at.highest.id != 0 {
		return c.stop("the server has failed over, and the rows that were read last are deleted, so it is not known whether commits were lost")
	}
	interrupted := was.restarted(is) || c.strict && changed(was.file, is.file)
	compare := interrupted && c.strict || upgraded || failover && t.promotedBefore(c.at.wal)
	if err := c.verifyAnchors(ctx, t, interrupted, compare); err != nil {
		return err
	}
	c.at.origin, c.at.origin.timeline = is, cmp.Or(is.timeline, was.timeline)
	if was.started == 0 {
		return c.findAnchors(ctx, t)
	}
	if was.restarted(is) && !upgraded {
		if err := c.verifyRecovery(ctx, t, failover); err != nil {
			return err
		}
	}
	if failover {
		c.doubts = append(c.doubts, fmt.Errorf("the server has failed over from timeline %d to %d. Writ found no lost commit, but cannot detect all: "+
			"if replication was asynchronous, compare the last rows with their entities. Then forget this problem", was.timeline, is.timeline))
	}
	if upgraded {
		c.doubts = append(c.doubts, errors.New("the table has moved to another server, as with pg_upgrade. The rows that were read last are unchanged, "+
			"so the source has kept its position. If you expected that move, forget this problem"))
	}
	if failover || upgraded {
		c.at.wal = 0 // it belongs to the old server's log
	}
	if was.restarted(is) {
		c.at.floor = 0 // it could be compared later with a recovery that came before the row
	}
	if interrupted {
		c.bounded = false // reused transaction ids can add rows to the snapshot that is being read
		c.lastPoll, c.beforeRows = logMark{}, logMark{}
	}
	return c.verifyNoneMissed(ctx, t, interrupted)
}

// verifyNoneMissed stops the source if the position has passed a row that it cannot have read.
func (c *cursor) verifyNoneMissed(ctx context.Context, t *tableState, interrupted bool) error {
	if c.bounded && c.at.id < c.last && !interrupted { // do not scan the rest of a backlog for every page
		return nil
	}
	unread := fmt.Sprintf("id > %d", c.at.highest.id)
	if interrupted {
		unread = c.at.beyondSQL()
	}
	var missed *int64
	if err := c.conn.QueryRow(ctx, fmt.Sprintf(`select min(id) from (select id from %s where %s and %s offset 0) o`, t.quoted, unread, c.at.passedSQL())).Scan(&missed); err != nil {
		return err
	}
	if missed != nil {
		return c.stop(fmt.Sprintf("row %d was not read, but has the txid of a transaction that was: the server has lost commits, or rows were restored", *missed))
	}
	return nil
}

// verifyAnchors calls verifyAnchor once for each distinct anchor.
func (c *cursor) verifyAnchors(ctx context.Context, t *tableState, interrupted, compare bool) error {
	verified := map[anchor]anchor{}
	for _, a := range []*anchor{&c.at.highest, &c.at.latest, &c.at.newest} {
		before := *a
		if after, ok := verified[before]; ok {
			*a = after
			continue
		}
		if err := c.verifyAnchor(ctx, t, a, interrupted, compare); err != nil {
			return err
		}
		verified[before] = *a
	}
	return nil
}

// verifyAnchor checks that an anchor, which is a row that was read earlier, is still in the table. If the row
// is missing or different after a restart, a failover or a rewrite of the table, commits may have been lost,
// so verifyAnchor stops the source. Without such an interruption, it assumes that the application deleted the
// row, and drops the anchor. The content counts only if "compare" is set.
func (c *cursor) verifyAnchor(ctx context.Context, t *tableState, a *anchor, interrupted, compare bool) error {
	if a.txid == 0 {
		return nil
	}
	unproven := c.at.origin.started == 0
	row, err := c.readAnchor(ctx, t, fmt.Sprintf("id = %d", a.id), compare)
	switch found := row.txid != 0; {
	case err != nil:
		return err
	case row.txid == a.txid && (!compare || a.sameContent(row)):
	case interrupted, found && (unproven || c.at.passed(row.txid, a.id)):
		return c.stop(fmt.Sprintf("row %d, which was read, is gone or has changed: the server has lost commits in a failover or a restore, or the table was reloaded", a.id))
	default:
		*a = anchor{id: a.id}
	}
	return nil
}

// findAnchors sets the anchors of the source's position. An anchor is a row that was already read: as
// long as it is still in the table, the server has lost no commits. A position has no anchors after a seek,
// or if Writ 0.2.0 stored it. They are set to the rows with the highest id and txid that the position has passed.
func (c *cursor) findAnchors(ctx context.Context, t *tableState) error {
	a, err := c.readAnchor(ctx, t, c.at.passedSQL()+" order by o.id desc", true)
	if err != nil {
		return err
	}
	c.at.highest, c.at.latest = a, a
	c.at.evidence = 0
	c.at.newest, err = c.readAnchor(ctx, t, c.at.passedSQL()+" order by o.txid desc, o.id desc", true)
	return err
}

// readAnchor returns the id, txid and checksums of the first row that matches selection, an SQL condition
// with an optional ORDER BY. It returns the zero anchor if no row matches. The checksum of the payload is
// valid only if withPayload is set.
func (c *cursor) readAnchor(ctx context.Context, t *tableState, selection string, withPayload bool) (a anchor, err error) {
	var key, recordType string
	var payload []byte
	err = c.conn.QueryRow(ctx, fmt.Sprintf(`select %s, case when %t then payload end from %s o where %s limit 1`,
		rowColumns, withPayload, t.quoted, selection)).Scan(&a.txid, &a.id, &key, &recordType, &payload)
	if errors.Is(err, pgx.ErrNoRows) {
		return anchor{}, nil
	}
	a.sign(key, recordType, payload)
	return a, err
}

// checkAfterRestore adds a warning to c.doubts if rows seem to be missing after a restore of Writ. It checks
// once per restore. A restore moves the source's position back, so the rows after that position must be read
// again, but the application may have deleted them since the backup. Applications delete the oldest rows
// first, so nothing is missing if the highest row that was read before the backup (c.at.highest) still exists.
func (c *cursor) checkAfterRestore(ctx context.Context, t *tableState) error {
	epoch := connectors.RestoreEpoch(ctx)
	if epoch <= c.at.epoch {
		return nil
	}
	c.at.epoch = epoch
	if c.at.highest.txid != 0 {
		return nil
	}
	const advice = "Writ was restored to an earlier position, and rows that were deleted after its backup have had no effect in the restored cluster. " +
		"Insert them again, then forget this problem"
	read := max(c.at.highest.id, c.at.id, 0)
	switch next, err := c.readAnchor(ctx, t, fmt.Sprintf("id > %d order by o.id", read), false); {
	case err != nil:
		return err
	case next.id > read+1:
		c.doubts = append(c.doubts, fmt.Errorf("ids %d to %d are not in the table. %s", read+1, next.id-1, advice))
	case next.id == 0 && read > 0:
		c.doubts = append(c.doubts, fmt.Errorf("id %d and any later ones are not in the table. %s", read, advice))
	}
	return nil
}

func (c *cursor) stop(why string) error {
	if id := cmp.Or(c.at.highest.id, max(c.at.id, 0)); id != 0 {
		return connectors.Stop("%s (the highest id read was %d)", why, id)
	}
	return connectors.Stop("%s", why)
}
