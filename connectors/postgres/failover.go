package postgres

import (
	"context"
	"fmt"
)

// This file decides whether a position still holds on a promoted standby, on a recovered server, or after pg_upgrade.

// logMark says that every transaction from txid on commits after the position wal of the write-ahead log.
type logMark struct{ txid, wal int64 }

// floorOf returns a position in the log that lies before the commit of a transaction, or 0.
func (m logMark) floorOf(txid int64) int64 {
	if txid < m.txid {
		return 0
	}
	return m.wal
}

// noteLog records the positions in the log between which the rows that t shows for the first time were committed.
func (c *cursor) noteLog(t *tableState) {
	c.beforeRows = c.lastPoll
	c.at.wal = t.log.wal
	if t.synchronous { // a commit becomes visible when the standby has it
		c.at.wal = 0
	}
}

// promotedBefore reports whether the server is known to have become the primary before it had reached wal.
func (t *tableState) promotedBefore(wal int64) bool { return t.replayed != 0 && t.replayed < wal }

// mayLack reports whether the server may have become the primary before it had reached wal, if that is known.
// A server forgets at a restart where it was promoted.
func (t *tableState) mayLack(wal int64) bool { return t.replayed < wal }

// upgradedSince reports whether the table was moved to this server as pg_upgrade does it: it has kept its OID, but was
// created after all transactions of the position. No row that was inserted here can then have one of their ids.
func (t *tableState) upgradedSince(p *position) bool {
	return t.origin.table == p.origin.table && t.created >= p.reading.next
}

// verifyRecovery stops the source if the highest anchor may only look unchanged after a restart or a failover. A server
// that has lost this row can give its id and txid to a new row with the same content.
func (c *cursor) verifyRecovery(ctx context.Context, t *tableState, failover bool) error {
	id := c.at.highest.id
	if t.promotedBefore(c.at.floor + 1) {
		return c.stop(fmt.Sprintf("the server began to accept writes before it had replayed row %d, so it has lost commits", id))
	}
	if !failover || !t.mayLack(c.at.wal) {
		return nil
	}
	if recurs, err := c.hasLookalike(ctx, t); err != nil || !recurs {
		return err
	}
	return c.stop(fmt.Sprintf("the new primary may lack the end of the old one's log, and may have lost commits: "+
		"row %d may be a new row, because other rows have the same content", id))
}
