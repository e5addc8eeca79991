package remote

import (
	"cmp"
	"fmt"
	"math/bits"
	"slices"
	"sort"
	"strings"

	"writ/base/model"
	"writ/base/workerproto"
)

// This file decides which table entries a worker gets when its handler misses one. Every miss sends all pages
// again, so a lookup gets only its own entry, and pages grow only for keys that lie close together. The pages of a
// task are sorted, and do not overlap.

const (
	// rangeBytes is the size of the first page of a range, and lastBytes that of a reverse range.
	rangeBytes, lastBytes = 512, 2 << 10
	// A key counts as consecutive if at most nearBytes lie between it and a page, or the page's size ÷ nearShare.
	nearBytes, nearShare = 1 << 10, 6
	// growth is the factor by which a page exceeds the one that it continues, up to maxPageBytes.
	growth, maxPageBytes = 4, 1 << 20
	// The gaps between pages are filled once that is cheaper than the misses so far, whose cost is quadratic. That is
	// checked whenever their number has doubled, within these bounds.
	firstFill, lastFill = 8, 128
	// One in wideGaps gaps may stay open, if it is wideGaps times as wide as the average that can be afforded.
	wideGaps = 4
)

// supplyEntries extends the task with the entries that the worker has asked for. isSlow says that its round
// trips have already taken long.
func (t *task) supplyEntries(tables model.Entries, need *workerproto.Need, isSlow bool) error {
	key, err := t.frame.Bytes(need.From)
	if err := cmp.Or(err, checkTable(need.Table)); err != nil {
		return err
	}
	r, from := reader{t, tables, need.Table}, string(key)
	if before, _ := r.around(from); before.covers(from) {
		return fmt.Errorf("the worker asked for a key of table %s that it had got", need.Table)
	}
	if err := r.addNeeded(from, need); err != nil {
		return err
	}
	t.misses++
	if t.misses >= firstFill && t.misses <= lastFill && bits.OnesCount(uint(t.misses)) == 1 {
		cost := t.misses
		if isSlow { // the handler does much work in each run, or its worker is far away
			cost = lastFill
		}
		t.fillGaps(tables, cost*cost*stepOverhead)
	}
	return nil
}

// addNeeded adds the page, or the single entries, for one miss.
func (r reader) addNeeded(from string, need *workerproto.Need) (err error) {
	var p page
	switch {
	case len(need.Keys) > 1:
		return r.addKeys(need.Keys)
	case need.Reverse:
		var to []byte
		if to, err = r.task.frame.Bytes(*cmp.Or(need.To, &workerproto.Span{})); err == nil {
			p, err = r.backward(string(to))
		}
	default:
		p, err = r.forward(from, len(need.Keys) == 0)
	}
	if err != nil {
		return err
	}
	r.place(p)
	return r.task.fit(p.needed)
}

// reader reads one table for a task.
type reader struct {
	task   *task
	tables model.Entries
	table  string
}

// around returns the table's last page that begins at or before a key, and the next one. Either may be nil.
func (r reader) around(key string) (before, after *page) {
	pages := r.task.pages
	i, found := slices.BinarySearchFunc(pages, page{table: r.table, from: key}, comparePages)
	if found {
		i++
	}
	if i > 0 && pages[i-1].table == r.table {
		before = &pages[i-1]
	}
	if i < len(pages) && pages[i].table == r.table {
		after = &pages[i]
	}
	return before, after
}

// forward returns the page for a key that the handler looks up, or at which it continues a range.
func (r reader) forward(key string, isRange bool) (page, error) {
	before, after := r.around(key)
	from, size := key, 0
	if isRange {
		size = rangeBytes
	}
	if before != nil && r.isNear(before, before.to, key) {
		if isRange && before.to == key {
			before.needed = &keyRange{before.from, before.to}
		}
		from, size = before.to, nextSize(before)
	} else if after != nil && r.isNear(after, key, after.from) {
		p, err := r.readBefore(after.from, nextSize(after))
		if err != nil || p.covers(key) {
			return p.neededAt(key), err
		}
		size = nearBytes
	}
	p, err := readPage(r.tables, r.table, from, "", size)
	if err == nil && !p.covers(key) { // a large entry lies before it
		p, err = readPage(r.tables, r.table, key, "", size)
	}
	p.allowed = size
	p = r.apart(p)
	return p.neededAt(key), err
}

// backward returns the page for a reverse range that continues below a key, which is empty for the table's end.
func (r reader) backward(to string) (page, error) {
	before, _ := r.around(cmp.Or(to, lastKey()))
	size := lastBytes
	if before != nil && to != "" && before.from == to { // the handler has gone through that page
		before.needed, size = &keyRange{before.from, before.to}, nextSize(before)
	}
	if slices.ContainsFunc(r.task.pages, func(p page) bool {
		return p.table == r.table && (to == "" || p.from < to) && (p.to == "" || to != "" && to <= p.to)
	}) {
		return page{}, fmt.Errorf("the worker asked for a range of table %s that it had got", r.table)
	}
	p, err := r.readBefore(to, size)
	p.needed = &keyRange{p.from, p.to}
	if n := len(p.entries); n > 1 {
		p.needed.from = p.key(n - 1)
	}
	return p, err
}

// readBefore reads a page that ends at a key.
func (r reader) readBefore(to string, size int) (page, error) {
	p, err := readLastPage(r.tables, r.table, to[:min(len(to), maxTableKey+1)], size)
	p.table, p.to, p.allowed = r.table, to, size
	return r.apart(p), err
}

// apart shortens a new page, so that each of the task's pages lies either within it or outside it.
func (r reader) apart(p page) page {
	bounds := keyRange{p.from, p.to}
	if first, _ := r.around(p.from); first.covers(p.from) && first.from < p.from {
		bounds.from = first.to
	}
	if last, _ := r.around(p.to); p.to != "" && last.covers(p.to) {
		bounds.to = last.from
	}
	part := p.cut(bounds)
	part.allowed = p.allowed
	return part
}

// place adds a page in place of those that lie within it.
func (r reader) place(p page) {
	r.task.pages = slices.DeleteFunc(r.task.pages, func(old page) bool { return old.table == r.table && p.covers(old.from) })
	r.task.addPages(p)
}

// isNear reports whether little lies between two keys beside a page. It ignores read errors, which come up again.
func (r reader) isNear(beside *page, from, to string) bool {
	if from == to {
		return true
	}
	p, err := readPage(r.tables, r.table, from, to, max(nearBytes, min(beside.size, maxPageBytes)/nearShare))
	return err == nil && p.to == to
}

// nextSize returns the size of the page that continues one. The handler's keys may well end near a joined page, and too
// much read-ahead would make fit drop that.
func nextSize(p *page) int {
	if p.isJoined {
		return min(max(2*p.size/nearShare, 2*nearBytes), maxPageBytes)
	}
	return min(max(growth*p.size, growth*p.allowed, 2*nearBytes), maxPageBytes)
}

// addKeys adds the entries under some keys, without any read-ahead.
func (r reader) addKeys(spans []workerproto.Span) error {
	keys, size := make([]string, len(spans)), 0
	for i, span := range spans {
		key, err := r.task.frame.Bytes(span)
		size += len(key)
		if err := cmp.Or(err, checkRead(len(spans), size)); err != nil {
			return err
		}
		keys[i] = string(key)
	}
	slices.Sort(keys)
	var added []page
	size = 0
	for _, key := range keys {
		before, after := r.around(key)
		last := len(added) - 1
		if before.covers(key) || last >= 0 && added[last].covers(key) {
			continue
		}
		p, err := readPage(r.tables, r.table, key, cmp.Or(after, &page{}).from, 0)
		size += p.size
		if err := cmp.Or(err, checkRead(0, size)); err != nil {
			return err
		}
		if last >= 0 && added[last].to == key {
			p.from, p.entries, p.size = added[last].from, append(added[last].entries, p.entries...), added[last].size+p.size
			added = added[:last]
		}
		p.needed = &keyRange{p.from, p.to}
		added = append(added, p)
	}
	r.task.addPages(added...)
	return r.task.fit(nil)
}

// fillGaps joins the pages by reading what lies between them, if most gaps together have at most the given size. Many
// lookups in a small table, or in one part of a large table, then end their round trips. It ignores read errors.
func (t *task) fillGaps(tables model.Entries, size int) {
	var pages []page
	widest, open, joins := wideGaps*size/t.misses, 0, false
	for i, p := range t.pages {
		next := "" // the table's end
		if i+1 < len(t.pages) && t.pages[i+1].table == p.table {
			next = t.pages[i+1].from
		}
		hasGap := p.to != next && (next != "" || p.needed != nil) // leave out a table that the handler does not read
		if joins {
			p, pages = pages[len(pages)-1].join(p), pages[:len(pages)-1]
		}
		joins = joins && p.to == next && next != ""
		if hasGap {
			if gap, err := readPage(tables, p.table, p.to, next, widest); err == nil && gap.to == next && gap.size <= widest {
				p, size, joins = p.join(gap), size-gap.size, next != ""
			} else {
				open++
			}
		}
		if size < 0 || open > t.misses/wideGaps {
			return
		}
		pages = append(pages, p)
	}
	if checkRead(measure(pages, t.pendingBytes)) == nil {
		t.pages = nil
		t.addPages(pages...)
	}
}

func comparePages(a, b page) int {
	return cmp.Or(strings.Compare(a.table, b.table), strings.Compare(a.from, b.from))
}

func (t *task) addPages(pages ...page) {
	t.pages = append(t.pages, pages...)
	slices.SortFunc(t.pages, comparePages)
	_, t.extraBytes = measure(t.pages, t.pendingBytes)
}

// fit drops read-ahead until the task is within its limits, and fails if what the handler is known to need
// exceeds them. It first shortens the latest page, which it recognizes by its needed range, if there is one.
func (t *task) fit(latest *keyRange) error {
	err := checkRead(measure(t.pages, t.pendingBytes))
	if err == nil {
		return nil
	}
	if i := slices.IndexFunc(t.pages, func(p page) bool { return p.needed == latest }); i >= 0 && latest != nil {
		whole := t.pages[i]
		exceeds := func(n int) bool {
			t.pages[i] = whole.shortened(n + 1)
			return checkRead(measure(t.pages, t.pendingBytes)) != nil
		}
		t.pages[i] = whole.shortened(max(1, sort.Search(len(whole.entries), exceeds)))
		err = checkRead(measure(t.pages, t.pendingBytes))
	}
	if err != nil {
		t.pages = slices.DeleteFunc(t.pages, func(p page) bool { return p.needed == nil })
		for i, p := range t.pages {
			t.pages[i] = p.cut(*p.needed)
		}
	}
	entries, size := measure(t.pages, t.pendingBytes)
	t.extraBytes = size
	return checkRead(entries, size)
}

// measure returns what counts toward maxReadEntries and maxReadBytes. A page takes as much of a frame's header as
// an entry.
func measure(pages []page, pendingBytes int) (entries, size int) {
	for _, p := range pages {
		entries, size = entries+len(p.entries)+1, size+p.size
	}
	return entries, size + pendingBytes
}
