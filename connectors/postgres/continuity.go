package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"writ/connectors"
)

// This file finds out whether the table is still the one that a position describes. A position
// consists of transaction ids, and a server that has lost commits gives those out again.

// tableState is what one snapshot shows of the table and its server.
type tableState struct {
	quoted  string
	origin  origin
	standby bool
	// finished are the server's finished transactions, and oldest is the first that is not.
	finished snapshot
	oldest   int64
	// newest is the highest txid in the table, -1 if it is empty.
	newest int64
}

// snapshot leaves out the transactions after the table's newest row, down to atLeast. They
// have no rows, so it does no harm if a crash or a failover makes the server forget them.
func (t *tableState) snapshot(atLeast int64) snapshot {
	return t.finished.below(max(t.newest+1, atLeast))
}

// probe finds out which functions the server offers. Some hosted services withhold them.
func (c *cursor) probe(ctx context.Context) error {
	if c.identity != "" {
		return nil
	}
	columns := []string{
		"(select system_identifier from pg_control_system())",
		"case when pg_is_in_recovery() then 0 else ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int8 end",
	}
	for i, column := range columns {
		_, err := c.conn.Exec(ctx, "select "+column)
		// Classes 42, 0A and 55: not permitted or not there, not supported, not in this configuration.
		if refusal, ok := errors.AsType[*pgconn.PgError](err); ok && strings.Contains("42 0A 55", refusal.Code[:min(2, len(refusal.Code))]) {
			columns[i] = "0"
		} else if err != nil {
			return err
		}
	}
	c.identity = strings.Join(columns, ", ")
	return nil
}

// The server parses the table's name, and returns it quoted. A row with a null, an invented or a
// repeated position would be passed over, so the table must not allow one.
const inspectTable = `
select t::text, %s, (select oid::int8 from pg_database where datname = current_database()),
	extract(epoch from date_trunc('second', pg_postmaster_start_time()))::int8,
	pg_is_in_recovery(), row_security_active(t), pg_current_snapshot()::text,
	exists (select from pg_attribute join pg_attrdef on adrelid = attrelid and adnum = attnum
		where attrelid = t and attname = 'txid' and attnotnull and pg_get_expr(adbin, adrelid) = 'pg_current_xact_id()'),
	exists (select from pg_attribute join pg_constraint on conrelid = attrelid and conkey = array[attnum]
		where attrelid = t and attname = 'id' and contype = 'p' and atttypid in ('int4'::regtype, 'int8'::regtype)),
	(select min(seqrelid::regclass::text) from pg_sequence join pg_depend on classid = 'pg_class'::regclass and objid = seqrelid
		join pg_attribute on attrelid = refobjid and attnum = refobjsubid
		where refobjid = t and attname = 'id' and (seqcache > 1 or seqincrement < 0))
from cast($1::text as regclass) t`

// inspect checks what must hold for any position.
func (c *cursor) inspect(ctx context.Context) (*tableState, error) {
	t := &tableState{}
	var current string
	var rowSecurity, hasTxid, hasID bool
	var unordered *string
	o := &t.origin
	err := c.conn.QueryRow(ctx, fmt.Sprintf(inspectTable, c.identity), c.table).Scan(&t.quoted, &o.server, &o.timeline, &o.database,
		&o.started, &t.standby, &rowSecurity, &current, &hasTxid, &hasID, &unordered)
	switch {
	case err != nil:
		return nil, err
	case !hasTxid:
		return nil, errors.New("the table needs the column: txid xid8 not null default pg_current_xact_id()")
	case !hasID:
		return nil, errors.New("the table needs the column: id bigserial primary key")
	case rowSecurity:
		return nil, connectors.Stop("row-level security may hide rows of %s from this user: disable it for the table, or give the user BYPASSRLS", t.quoted)
	case t.standby && !c.at.byTxid: // its snapshots do not list the running transactions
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
	// This is the first statement to lock the table. Until then it can still be truncated or
	// recreated, which no snapshot hides, so only now is it asked which table it is.
	if err := c.conn.QueryRow(ctx, `select coalesce((select txid::text::int8 from `+t.quoted+` o order by o.txid desc limit 1), -1),
		t::oid::int8, coalesce(pg_relation_filenode(t)::int8, 0) from cast($1::text as regclass) t`, t.quoted).Scan(&t.newest, &o.table, &o.file); err != nil {
		return nil, err
	}
	if t.newest >= 0 && !t.finished.has(t.newest) {
		return nil, connectors.Stop("a row has txid %d, which this server has not committed, so rows were restored from another server: "+
			"delete those that were already read, and renumber the rest with UPDATE %s SET txid = DEFAULT", t.newest, t.quoted)
	}
	return t, nil
}

// changed reports whether two values are known and differ.
func changed(was, is int64) bool { return was != 0 && is != 0 && was != is }

// verify stops the source unless the table continues the position, which it brings up to date.
func (c *cursor) verify(ctx context.Context, t *tableState) error {
	was, is := c.at.origin, t.origin
	switch {
	case c.at.blank():
		c.at.origin = is
		return nil
	case changed(was.server, is.server), changed(was.database, is.database):
		return c.stop("the database is not the one that was read so far: its server was replaced or upgraded, or the URL has changed")
	case changed(was.table, is.table):
		return c.stop("the table is not the one that was read so far: it was recreated, or restored from a dump")
	case !t.finished.covers(c.at.reading) && t.standby:
		return errors.New("the standby has not yet replayed the rows that were already read")
	case !t.finished.covers(c.at.reading):
		return c.stop("the server has lost transactions that were already read, in a failover or a restore")
	}
	if was.started == 0 { // a position of release 2e14838, which names only its own row
		c.at.latest = anchor{id: c.at.id, txid: c.at.done.next}
	}
	failover := changed(was.timeline, is.timeline)
	if failover && c.at.highest.txid == 0 && c.at.highest.id != 0 {
		return c.stop("the server has failed over, and the rows that were read last are deleted, so it is not known whether commits were lost")
	}
	interrupted := failover || changed(was.started, is.started) || c.strict && changed(was.file, is.file)
	for _, a := range []*anchor{&c.at.highest, &c.at.latest} {
		if err := c.verifyAnchor(ctx, t, a, interrupted, was.started == 0); err != nil {
			return err
		}
	}
	c.at.origin, c.at.origin.timeline = is, cmp.Or(is.timeline, was.timeline)
	if was.started == 0 {
		return c.findAnchors(ctx, t)
	}
	if c.bounded && c.at.id < c.last && !interrupted { // the rest of a backlog is not scanned for every page
		return nil
	}
	var missed *int64
	if err := c.conn.QueryRow(ctx, fmt.Sprintf(`select min(id) from (select id from %s where id > %d and %s offset 0) o`, t.quoted, c.at.highest.id, c.at.behind())).Scan(&missed); err != nil {
		return err
	}
	if missed != nil {
		return c.stop(fmt.Sprintf("row %d was not read, but has the txid of a transaction that was: the server has lost commits, or rows were restored", *missed))
	}
	return nil
}

// verifyAnchor stops the source if a row that was read is gone or different after an
// interruption. Without one, the application has deleted it, and it is no anchor any more.
func (c *cursor) verifyAnchor(ctx context.Context, t *tableState, a *anchor, interrupted, unproven bool) error {
	if a.txid == 0 {
		return nil
	}
	var txid int64
	var payload []byte
	compare := interrupted && c.strict
	err := c.conn.QueryRow(ctx, fmt.Sprintf(`select txid::text::int8, case when %t then payload end from %s where id = %d`, compare, t.quoted, a.id)).Scan(&txid, &payload)
	switch found := err == nil; {
	case err != nil && !errors.Is(err, pgx.ErrNoRows):
		return err
	case found && txid == a.txid && (!compare || crc32.ChecksumIEEE(payload) == a.checksum):
	case interrupted, found && (unproven || c.at.passed(txid, a.id)):
		return c.stop(fmt.Sprintf("row %d, which was read, is gone or has changed: the server has lost commits in a failover or a restore, or the table was reloaded", a.id))
	default:
		a.txid, a.checksum = 0, 0
	}
	return nil
}

// findAnchors chooses the anchors for a position that was not reached by reading.
func (c *cursor) findAnchors(ctx context.Context, t *tableState) error {
	var a anchor
	var payload []byte
	err := c.conn.QueryRow(ctx, fmt.Sprintf(`select id, txid::text::int8, payload from %s o where %s order by o.id desc limit 1`, t.quoted, c.at.behind())).Scan(&a.id, &a.txid, &payload)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return err
	}
	a.checksum = crc32.ChecksumIEEE(payload)
	c.at.highest, c.at.latest = a, a
	return nil
}

func (c *cursor) stop(why string) error {
	if id := cmp.Or(c.at.highest.id, max(c.at.id, 0)); id != 0 {
		return connectors.Stop("%s (the highest id read was %d)", why, id)
	}
	return connectors.Stop("%s", why)
}
