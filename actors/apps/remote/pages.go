package remote

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"writ/base/model"
	"writ/base/workerproto"
)

const (
	// eagerBytes is the size up to which a declared table is sent whole, before the handler asks for it.
	eagerBytes = 4 << 10
	// firstPageBytes is the size of the first page of table entries that a worker gets when its handler reads
	// a key that was not sent with the task. The size doubles with each further page, so that a scan needs
	// few round trips. Once the task's pages add up to more than readAheadBytes, a page holds only the
	// requested key, unless the handler is scanning the table.
	firstPageBytes = 8 << 10
	readAheadBytes = 2 << 20
	// maxReadBytes and maxReadEntries limit how much a worker may read while it handles one message. The byte
	// limit covers both table entries and pending replies.
	maxReadBytes   = 16 << 20
	maxReadEntries = 25_000
	// maxTableKey is the maximum length of a key in an entity.Table.
	maxTableKey = 1024
)

// page holds all entries of a table with from ≤ key < to. If the field "to" is empty, the page extends to the
// end of the table.
type page struct {
	table, from, to string
	entries         []*model.Entry
	size            int
}

// readPage reads a table's entries with from ≤ key < to, up to about the given size in bytes. The entry at
// "from" is included even if it alone exceeds the size. The parameter "tables" may be nil.
func readPage(tables model.Entries, table, from, to string, size int) (page, error) {
	p, prefix := page{table: table, from: from, to: to, size: len(from) + stepOverhead}, table+"\x00"
	end := prefix + to
	if to == "" {
		end = table + "\x01"
	}
	for at := prefix + from; tables != nil && at < end; {
		e, err := tables.First(at, end)
		if e == nil || err != nil {
			return p, err
		}
		more := len(e.Key) + len(e.Type) + len(e.Data) + stepOverhead/2
		if key := e.Key[len(prefix):]; p.size+more > size && key != from {
			p.to = key
			break
		}
		p.entries, p.size, at = append(p.entries, e), p.size+more, e.Key+"\x00"
	}
	return p, nil
}

func (p page) encode(f *workerproto.Frame) workerproto.Page {
	out := workerproto.Page{Table: p.table, From: f.Add([]byte(p.from))}
	if p.to != "" {
		out.To = new(f.Add([]byte(p.to)))
	}
	for _, e := range p.entries {
		out.Entries = append(out.Entries, workerproto.Entry{Key: f.Add([]byte(e.Key[len(p.table)+1:])), Value: new(f.AddMessage(e.Type, e.Data))})
	}
	return out
}

// addSmallTables adds about the first eagerBytes of each declared table to the task, so that small tables are
// sent whole. It ignores read errors, which come up again if the handler needs the table.
func (t *task) addSmallTables(tables model.Entries) {
	for table := range t.kind.Tables {
		if p, err := readPage(tables, table, "", "", eagerBytes); err == nil {
			t.pages, t.extraBytes = append(t.pages, p), t.extraBytes+p.size
		}
	}
}

// addPending adds the entity's pending (deferred) replies to the task. If the parameter "all" is false, it
// adds at most one: that of the command that led to the message being handled. The parameter "stored" may be
// nil.
func (t *task) addPending(stored model.StoredReplies, all bool) error {
	if stored == nil {
		t.pending, t.allPending = []model.StoredReply{}, []model.StoredReply{}
		return nil
	}
	found, err := stored.Find(all)
	for _, r := range found {
		t.extraBytes += len(r.Data) + stepOverhead
	}
	found = append([]model.StoredReply{}, found...)
	if all {
		t.allPending = found
	} else {
		t.pending = found
	}
	return err
}

// supply extends the task with the data that the worker has asked for: a page of table entries, or all of the
// entity's pending replies.
func (t *task) supply(c *model.Run, need *workerproto.Need) error {
	if need.Pending {
		if t.allPending != nil {
			return errors.New("the worker asked for the pending replies, which it had got")
		}
		if err := t.addPending(c.StoredReplies(), true); err != nil {
			return err
		}
		return t.checkRead()
	}
	key, err := t.frame.Bytes(need.From)
	if err != nil {
		return err
	}
	if err := checkTable(need.Table); err != nil {
		return err
	}
	from := string(key)
	if slices.ContainsFunc(t.pages, func(p page) bool { return p.table == need.Table && p.from <= from && (p.to == "" || from < p.to) }) {
		return fmt.Errorf("the worker asked for a key of table %s that it had got", need.Table)
	}
	size := max(firstPageBytes, t.extraBytes)
	if need.Reverse {
		to, err := t.frame.Bytes(*cmp.Or(need.To, &workerproto.Span{}))
		if err != nil {
			return err
		}
		return t.addPage(readLastPage(c.Tables(), need.Table, string(to[:min(len(to), maxTableKey+1)]), min(size, readAheadBytes/2)))
	}
	if t.extraBytes > readAheadBytes && !slices.ContainsFunc(t.pages, func(p page) bool { return p.table == need.Table && p.to == from }) {
		size = 0 // the handler is not scanning
	}
	return t.addPage(readPage(c.Tables(), need.Table, from, "", min(size, readAheadBytes/2)))
}

func (t *task) addPage(p page, err error) error {
	if err != nil {
		return err
	}
	t.pages, t.extraBytes = append(t.pages, p), t.extraBytes+p.size
	return t.checkRead()
}

func (t *task) checkRead() error {
	entries := 0
	for _, p := range t.pages {
		entries += len(p.entries) + 1
	}
	switch {
	case entries > maxReadEntries:
		return model.TooMany("table entries that a worker reads for one message", "of a worker's reads", entries, maxReadEntries)
	case t.extraBytes > maxReadBytes:
		return model.OverLimit("data that a worker reads for one message", "of a worker's reads", t.extraBytes, maxReadBytes)
	}
	return nil
}

// checkTable validates a table name from a worker. This keeps the worker from reaching the internal entries
// that Writ stores in an entity's tables.
func checkTable(name string) error {
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_."
	if name == "" || len(name) > 64 || strings.Trim(name, allowed) != "" {
		return fmt.Errorf("table %.64q: the name must be 1 to 64 letters, digits, '-', '_' or '.'", name)
	}
	return nil
}
