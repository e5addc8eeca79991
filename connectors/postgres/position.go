package postgres

import (
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"
)

// snapshot is a set of finished transactions. It contains every transaction id (txid) below s.next, except
// those listed in s.running.
type snapshot struct {
	next    int64
	running []int64
}

// parseSnapshot reads "NEXT:RUNNING,RUNNING", which is a pg_snapshot without its xmin.
func parseSnapshot(text string) (s snapshot, err error) {
	next, running, _ := strings.Cut(text, ":")
	if s.next, err = strconv.ParseInt(next, 10, 64); err != nil {
		return s, err
	}
	for number := range strings.FieldsFuncSeq(running, func(r rune) bool { return r == ',' }) {
		txid, err := strconv.ParseInt(number, 10, 64)
		if err != nil {
			return s, err
		}
		s.running = append(s.running, txid)
	}
	return s, nil
}

func (s snapshot) String() string { return fmt.Sprintf("%d:%s", s.next, s.list()) }

func (s snapshot) list() string {
	numbers := make([]string, len(s.running))
	for i, txid := range s.running {
		numbers[i] = strconv.FormatInt(txid, 10)
	}
	return strings.Join(numbers, ",")
}

func (s snapshot) has(txid int64) bool { return txid < s.next && !slices.Contains(s.running, txid) }

// oldest returns the lowest transaction id that is not in s. All transactions with lower ids have finished.
func (s snapshot) oldest() int64 { return slices.Min(append([]int64{s.next}, s.running...)) }

// covers reports whether s has every transaction of an earlier snapshot.
func (s snapshot) covers(earlier snapshot) bool {
	return s.next >= earlier.next && !slices.ContainsFunc(s.running, earlier.has)
}

// below returns the transactions of s whose ids are lower than txid.
func (s snapshot) below(txid int64) snapshot {
	return snapshot{min(s.next, txid), slices.DeleteFunc(slices.Clone(s.running), func(t int64) bool { return t >= txid })}
}

// inside returns an SQL condition that is true if a row's txid is in s. The method outside returns the
// opposite condition. Both conditions can use the table's index on txid.
func (s snapshot) inside() string {
	return fmt.Sprintf("(txid < '%d' and txid <> all ('{%s}'))", s.next, s.list())
}

func (s snapshot) outside() string {
	return fmt.Sprintf("(txid >= '%d' or txid = any ('{%s}'))", s.next, s.list())
}

// origin identifies the table that a position belongs to. A field is zero if its value is unknown.
type origin struct {
	server, database, table int64
	// A change in one of these fields means that the server may have lost commits, though it need not have. A
	// failover changes "timeline", a restart changes "started", and a rewrite of the table changes "file".
	timeline, started, file int64
}

// moved reports whether the table is now in another server or database.
func (o origin) moved(now origin) bool {
	return changed(o.server, now.server) || changed(o.database, now.database)
}

// restarted reports whether another server process now has the table.
func (o origin) restarted(now origin) bool {
	return o.moved(now) || changed(o.timeline, now.timeline) || changed(o.started, now.started)
}

// anchor identifies a row that was read. The reader looks for that row again after a restart or a failover of
// the server: if it is still there, its commit was not lost.
type anchor struct {
	id, txid int64  // txid is 0 if there is no such row
	payload  uint32 // checksum
	routing  uint32 // checksum of the columns aggregateid and type; 0 if stored by an older Writ release
}

// sign sets the anchor's checksums from the columns of its row.
func (a *anchor) sign(key, recordType string, payload []byte) {
	a.payload, a.routing = crc32.ChecksumIEEE(payload), crc32.ChecksumIEEE([]byte(key+"\x00"+recordType))
}

// sameContent reports whether the checksums of row match those in a, which means that the row has not changed
// since it was read.
func (a *anchor) sameContent(row anchor) bool {
	return a.payload == row.payload && (a.routing == 0 || a.routing == row.routing)
}

// position records which rows have been read. It holds two PostgreSQL snapshots, which are sets of finished
// transactions: p.done, and the later p.reading. All rows of the transactions in p.done have been read. The
// rows of the other transactions in p.reading have been read up to the row id p.id.
type position struct {
	done, reading snapshot
	id            int64
	origin        origin
	// highest identifies the row with the highest id that was read. latest identifies the row that was read
	// last.
	highest, latest anchor
	// newest identifies a row with the highest txid that was read, if that is known. A server that still has this row
	// reuses no transaction id up to it.
	newest anchor
	// byTxid is set if rows are read in the order of (txid, id), one transaction at a time. The snapshot "done"
	// then holds all transactions before the current one, and the snapshot "reading" adds the current one.
	byTxid bool
	// A standby that has replayed the write-ahead log up to wal has all rows that were read. One that has not passed
	// floor lacks the row "highest". Each is 0 if unknown, and wal also under synchronous replication.
	wal, floor int64
	// evidence is the checksum of the times and UUIDs in the row "highest", or 0 if it is unknown.
	evidence uint32
	// epoch is the Writ cluster's epoch at the time that checkAfterRestore last looked for missing rows. Each
	// restore increases the epoch, so storing it makes that check run only once per restore.
	epoch uint64
}

// A position is stored as text in several parts, and these are their format strings. Writ 0.2.0 stored only
// the first part, basicForm. That part is enough to resume reading, provided that rows were read in the order
// of (txid, id).
const (
	basicForm    = "txid %d id %d table %d"
	originForm   = " server %d database %d timeline %d started %d file %d highest %d/%d/%x latest %d/%d/%x"
	snapshotForm = " done %s reading %s"
	// This part of a stored position begins with extensionMark.
	extensionMark = " routing "
	extensionForm = "%x/%x wal %x epoch %d"
	// Positions that were stored up to version 0.10.0 lack this part.
	newestMark = " newest "
	newestForm = "%d/%d/%x/%x floor %x"
	// Positions that were stored up to version 0.11.0 lack this part.
	evidenceMark = " evidence "
)

func parsePosition(text string) (position, error) {
	var p position
	var txid int64
	var done, reading string
	o := &p.origin
	if _, extension, found := strings.Cut(text, extensionMark); found {
		if _, err := fmt.Sscanf(extension, extensionForm, &p.highest.routing, &p.latest.routing, &p.wal, &p.epoch); err != nil {
			return p, fmt.Errorf("%.200q is not a position in a table: %w", text, err)
		}
	}
	if _, newest, found := strings.Cut(text, newestMark); found {
		if _, err := fmt.Sscanf(newest, newestForm, &p.newest.id, &p.newest.txid, &p.newest.payload, &p.newest.routing, &p.floor); err != nil {
			return p, fmt.Errorf("%.200q is not a position in a table: %w", text, err)
		}
	}
	if _, evidence, found := strings.Cut(text, evidenceMark); found {
		if _, err := fmt.Sscanf(evidence, "%x", &p.evidence); err != nil {
			return p, fmt.Errorf("%.200q is not a position in a table: %w", text, err)
		}
	}
	n, _ := fmt.Sscanf(text, basicForm+originForm+snapshotForm, &txid, &p.id, &o.table, &o.server, &o.database, &o.timeline, &o.started, &o.file,
		&p.highest.id, &p.highest.txid, &p.highest.payload, &p.latest.id, &p.latest.txid, &p.latest.payload, &done, &reading)
	switch n {
	case 3, 14:
		p.moveTo(txid, p.id)
		return p, nil
	case 16:
		var bad, worse error
		p.done, bad = parseSnapshot(done)
		p.reading, worse = parseSnapshot(reading)
		if bad == nil && worse == nil {
			return p, nil
		}
	}
	return p, fmt.Errorf("%.200q is not a position in a table", text)
}

// moveTo moves the position to just after the given row. Rows are taken to be ordered by (txid, id).
func (p *position) moveTo(txid, id int64) {
	p.done, p.reading, p.id, p.byTxid = snapshot{next: txid}, snapshot{next: txid + 1}, id, true
}

// anchorAt updates the anchors with a row that was just read, and whose commit follows the log position floor.
func (p *position) anchorAt(row anchor, floor int64, evidence uint32) {
	first := p.latest == anchor{}
	if first || row.txid == p.reading.next-1 || p.newest.txid != 0 && row.txid >= p.newest.txid {
		p.newest = row
	}
	if row.id >= p.highest.id {
		p.highest, p.floor = row, floor
		p.evidence = evidence
	}
	p.latest = row
}

func (p *position) String() string {
	// The stored position begins with a txid, which tells users that they may delete all rows with a lower
	// txid. The reader still needs the rows p.highest and p.latest, to check that the server has not lost
	// commits. The stored txid must therefore not be higher than the txid of either row.
	txid, snapshots := p.done.oldest(), ""
	if !p.byTxid {
		snapshots = fmt.Sprintf(snapshotForm, p.done, p.reading)
		for _, a := range []anchor{p.highest, p.latest} {
			if a.txid != 0 {
				txid = min(txid, a.txid)
			}
		}
	}
	var evidence string
	if p.evidence != 0 {
		evidence = fmt.Sprintf("%s%x", evidenceMark, p.evidence)
	}
	o := p.origin
	return fmt.Sprintf(basicForm+originForm, txid, p.id, o.table, o.server, o.database, o.timeline, o.started, o.file,
		p.highest.id, p.highest.txid, p.highest.payload, p.latest.id, p.latest.txid, p.latest.payload) + snapshots +
		extensionMark + fmt.Sprintf(extensionForm, p.highest.routing, p.latest.routing, p.wal, p.epoch) +
		newestMark + fmt.Sprintf(newestForm, p.newest.id, p.newest.txid, p.newest.payload, p.newest.routing, p.floor) + evidence
}

// blank reports whether no row has been read yet, in which case the position fits any table.
func (p *position) blank() bool { return p.reading.next == 0 }

func (p *position) passed(txid, id int64) bool {
	return p.done.has(txid) || p.reading.has(txid) && id <= p.id
}

// passedSQL returns an SQL condition that is true for the rows that have already been read. It is the SQL
// form of [position.passed].
func (p *position) passedSQL() string {
	return fmt.Sprintf("(%s or %s and id <= %d)", p.done.inside(), p.reading.inside(), p.id)
}

// beyondSQL returns an SQL condition that is true for rows whose id or txid is higher than any that was read.
func (p *position) beyondSQL() string {
	if p.newest.txid == 0 {
		return fmt.Sprintf("(id > %d)", p.highest.id)
	}
	return fmt.Sprintf("(id > %d or txid > '%d')", p.highest.id, p.newest.txid)
}

// readSQL is like [position.passedSQL], but leaves out the rows that have evidently got a reused transaction id.
func (p *position) readSQL() string {
	return fmt.Sprintf("(%s and not %s)", p.passedSQL(), p.beyondSQL())
}
