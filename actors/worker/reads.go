package worker

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"sort"
	"strings"

	"writ/base/model"
	"writ/base/workerproto"
)

// missingError aborts a handler that reads data which the node has not sent: a table entry, or the pending
// replies. The worker then asks the node for that data, and the handler runs again.
type missingError struct {
	pending    bool
	table, key string
	keys       []string // those that the handler looks up; nil for a range
}

// need returns the request for the missing data, and adds its keys to a frame.
func (e *missingError) need(out *workerproto.Frame) *workerproto.Need {
	need := &workerproto.Need{Pending: e.pending, Table: e.table, From: out.Add([]byte(e.key))}
	for _, key := range e.keys {
		need.Keys = append(need.Keys, out.Add([]byte(key)))
	}
	return need
}

func (*missingError) Error() string { return "the node has not sent what the handler reads" }

// tables is a view of an entity's tables. It includes the changes made by earlier messages of the same task
// (the batch of messages that the node has sent for the entity).
type tables struct {
	changes changes
	pages   pages
}

func (t *tables) First(from, to string) (*model.Entry, error) {
	return model.FirstOver(&t.changes, t.pages, from, to)
}

// Load implements model.Loader.
func (t *tables) Load(table string, keys []string) error {
	missing := slices.DeleteFunc(slices.Clone(keys), func(key string) bool {
		_, changed := t.changes.find(table + "\x00" + key)
		return changed || t.pages.at(table, key) != nil
	})
	if len(missing) == 0 {
		return nil
	}
	slices.Sort(missing)
	return &missingError{table: table, key: missing[0], keys: slices.Compact(missing)}
}

// changes holds the table entries that a task has written or deleted, sorted by key.
type changes []*model.Entry

func (l *changes) find(key string) (int, bool) {
	return slices.BinarySearchFunc(*l, key, func(e *model.Entry, key string) int { return strings.Compare(e.Key, key) })
}

func (l *changes) set(e *model.Entry) {
	if i, found := l.find(e.Key); found {
		(*l)[i] = e
	} else {
		*l = slices.Insert(*l, i, e)
	}
}

func (l *changes) First(from, to string) (*model.Entry, error) {
	if i, _ := l.find(from); i < len(*l) && (*l)[i].Key < to {
		return (*l)[i], nil
	}
	return nil, nil
}

// pages reads the pages of a task.
type pages struct {
	run    *taskRun
	sorted []workerproto.Page // none lies within an earlier one
}

// newPages prepares the pages of a task for bisection. They may overlap, and be in any order.
func newPages(r *taskRun) pages {
	p := pages{run: r}
	for _, page := range slices.SortedFunc(slices.Values(r.task.Pages), func(a, b workerproto.Page) int {
		return cmp.Or(strings.Compare(a.Table, b.Table), bytes.Compare(r.bytes(a.From), r.bytes(b.From)))
	}) {
		if n := len(p.sorted); n > 0 && p.sorted[n-1].Table == page.Table {
			if end := p.sorted[n-1].To; end == nil || page.To != nil && bytes.Compare(r.bytes(*page.To), r.bytes(*end)) <= 0 {
				continue
			}
		}
		p.sorted = append(p.sorted, page)
	}
	return p
}

// at returns a page that covers a key, or nil.
func (p pages) at(table, key string) *workerproto.Page {
	i := sort.Search(len(p.sorted), func(i int) bool {
		page := &p.sorted[i]
		return page.Table > table || page.Table == table && string(p.run.bytes(page.From)) > key
	}) - 1
	if i < 0 || p.sorted[i].Table != table || p.sorted[i].To != nil && key >= string(p.run.bytes(*p.sorted[i].To)) {
		return nil
	}
	return &p.sorted[i]
}

// First implements model.Entries for a range within one table.
func (p pages) First(from, to string) (*model.Entry, error) {
	table, key, _ := strings.Cut(from, "\x00")
	r, prefix := p.run, table+"\x00"
	for prefix+key < to {
		page := p.at(table, key)
		if page == nil {
			missing := &missingError{table: table, key: key}
			if to == from+"\x00" {
				missing.keys = []string{key}
			}
			return nil, missing
		}
		i, _ := slices.BinarySearchFunc(page.Entries, key, func(e workerproto.Entry, key string) int {
			return strings.Compare(string(r.bytes(e.Key)), key)
		})
		if i < len(page.Entries) {
			if e := page.Entries[i]; prefix+string(r.bytes(e.Key)) < to {
				return &model.Entry{Key: prefix + string(r.bytes(e.Key)), Type: e.Value.Type, Data: r.bytes(e.Value.Data)}, nil
			}
			break
		}
		if page.To == nil {
			break
		}
		key = string(r.bytes(*page.To))
	}
	return nil, nil
}

// replies reads the pending replies of a step.
type replies struct {
	run  *taskRun
	step *workerproto.Step
}

// Find implements model.StoredReplies.
func (r replies) Find(all bool) (found []model.StoredReply, _ error) {
	list := r.step.Pending
	if all {
		list = r.step.AllPending
	}
	switch {
	case r.step.Handler == workerproto.Query:
		return nil, errors.New("only command and event handlers can look for pending replies")
	case list == nil:
		return nil, &missingError{pending: true}
	}
	for _, p := range list {
		found = append(found, model.StoredReply{Name: p.Name, Type: p.Command.Type, Data: r.run.bytes(p.Command.Data)})
	}
	return found, nil
}
