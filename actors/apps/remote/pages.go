package remote

import (
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"

	"writ/base/model"
	"writ/base/workerproto"
)

const (
	// eagerBytes is the size up to which a declared table is sent whole, before the handler asks for it.
	eagerBytes = 4 << 10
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
	// needed is the part that the handler is known to read, or nil. The rest is read-ahead.
	needed *keyRange
	// allowed is the size that the page could have had, from which the next one grows.
	allowed int
	// isJoined is set if the page has been made of several and the gaps between them.
	isJoined bool
}

// keyRange stands for the keys with from ≤ key < to. If the field "to" is empty, it has no end.
type keyRange struct{ from, to string }

// covers reports whether the page, which may be nil, tells whether a key has an entry.
func (p *page) covers(key string) bool {
	return p != nil && p.from <= key && (p.to == "" || key < p.to)
}

func (p *page) key(i int) string { return p.entries[i].Key[len(p.table)+1:] }

// rank counts the entries below a key.
func (p *page) rank(key string) int {
	return sort.Search(len(p.entries), func(i int) bool { return p.key(i) >= key })
}

// neededAt returns the page with the note that the handler reads a key.
func (p *page) neededAt(key string) page {
	p.needed = &keyRange{key, p.to}
	if next := p.rank(key + "\x00"); next < len(p.entries) {
		p.needed.to = p.key(next)
	}
	return *p
}

// cut returns a part of the page.
func (p *page) cut(r keyRange) page {
	part := page{table: p.table, from: r.from, to: r.to, entries: p.entries[p.rank(r.from):], size: len(r.from) + stepOverhead, needed: p.needed}
	if r.to != "" {
		part.entries = part.entries[:part.rank(r.to)]
	}
	for _, e := range part.entries {
		part.size += entrySize(e)
	}
	return part
}

// join returns the page together with one that begins at its end. All of it counts as read-ahead.
func (p *page) join(next page) page {
	return page{
		table: p.table, from: p.from, to: next.to,
		entries: slices.Concat(p.entries, next.entries), size: p.size + next.size - len(next.from) - stepOverhead, isJoined: true,
	}
}

// shortened returns the needed part of the page, with up to n entries on either side of its first key.
func (p *page) shortened(n int) page {
	r, at := keyRange{p.from, p.to}, p.rank(p.needed.from)
	if at > n {
		r.from = p.key(at - n)
	}
	if at+n < len(p.entries) {
		r.to = p.key(at + n)
	}
	return p.cut(r)
}

func entrySize(e *model.Entry) int { return len(e.Key) + len(e.Type) + len(e.Data) + stepOverhead/2 }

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
		more := entrySize(e)
		if key := e.Key[len(prefix):]; p.size+more > size && key != from {
			p.to = key
			break
		}
		p.entries, p.size, at = append(p.entries, e), p.size+more, e.Key+"\x00"
	}
	return p, nil
}

func (p *page) encode(f *workerproto.Frame) workerproto.Page {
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
			t.addPages(p)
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
		t.pendingBytes += len(r.Data) + stepOverhead
	}
	_, t.extraBytes = measure(t.pages, t.pendingBytes)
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
func (t *task) supply(c *model.Run, need *workerproto.Need, isSlow bool) error {
	if !need.Pending {
		return t.supplyEntries(c.Tables(), need, isSlow)
	}
	if t.allPending != nil {
		return errors.New("the worker asked for the pending replies, which it had got")
	}
	if err := t.addPending(c.StoredReplies(), true); err != nil {
		return err
	}
	return t.fit(nil)
}

func checkRead(entries, size int) error {
	switch {
	case entries > maxReadEntries:
		return model.TooMany("table entries that a worker reads for one message", "of a worker's reads", entries, maxReadEntries)
	case size > maxReadBytes:
		return model.OverLimit("data that a worker reads for one message", "of a worker's reads", size, maxReadBytes)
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
