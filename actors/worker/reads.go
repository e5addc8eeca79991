package worker

import (
	"errors"
	"slices"
	"strings"

	"writ/base/model"
	"writ/base/workerproto"
)

// missingError aborts a handler that reads data which the node has not sent: a table entry, or the pending
// replies. The worker then asks the node for that data, and the handler runs again.
type missingError struct {
	pending    bool
	table, key string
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
type pages struct{ run *taskRun }

// First implements model.Entries for a range within one table.
func (p pages) First(from, to string) (*model.Entry, error) {
	table, key, _ := strings.Cut(from, "\x00")
	r, prefix := p.run, table+"\x00"
	for prefix+key < to {
		at := slices.IndexFunc(r.task.Pages, func(page workerproto.Page) bool {
			return page.Table == table && string(r.bytes(page.From)) <= key && (page.To == nil || key < string(r.bytes(*page.To)))
		})
		if at < 0 {
			return nil, &missingError{table: table, key: key}
		}
		page := r.task.Pages[at]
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
