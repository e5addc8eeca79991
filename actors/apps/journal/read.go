package journal

import (
	"strconv"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	journalv1 "writ/proto/writ/journal/v1"
)

// tagOf returns a value that tells apart journal entries with the same sequence number. Numbers are reused
// after an entity is deleted or the cluster is restored.
func tagOf(e *journalv1.Entry) uint64 { return uint64(e.GetTime()) ^ e.GetVersion()<<40 }

// CursorOf returns the cursor that continues after an entry.
func CursorOf(e *journalv1.Entry) *journalv1.Cursor {
	return &journalv1.Cursor{Sequence: e.GetSequence(), Stamp: tagOf(e)}
}

// Selection says which entries of a journal to read. Reading starts after the cursor After if that is set,
// otherwise at the sequence number From if that is set, and otherwise at the oldest entry.
type Selection struct {
	Journal string
	After   *journalv1.Cursor
	From    uint64
	// Entries and Bytes limit the size of the page. A page includes its first entry even if that exceeds
	// Bytes.
	Entries, Bytes int
}

// Page holds consecutive entries of a journal.
type Page struct {
	Entries []*journalv1.Entry
	// Next is where the next page begins.
	Next *journalv1.Cursor
	// First and Last are the sequences of the oldest and the newest entry in the journal.
	First, Last uint64
}

// Page reads one page of a journal. All reads through r must see the same version of the entity. Page fails
// with EXPIRED if the entries at the requested position no longer exist.
func (r Reader) Page(sel Selection) (*Page, error) {
	h, err := r.Header()
	if err != nil {
		return nil, err
	}
	j := findJournal(h, sel.Journal)
	page := &Page{First: j.GetRemoved() + 1, Last: j.GetLast()}
	if page.Next, err = r.start(j, sel); err != nil {
		return nil, err
	}
	for size := 0; page.Next.GetSequence() < page.Last && len(page.Entries) < sel.Entries; {
		e, err := r.entry(sel.Journal, page.Next.GetSequence()+1)
		if err != nil {
			return nil, err
		}
		size += proto.Size(e)
		if size > sel.Bytes && len(page.Entries) > 0 {
			break
		}
		page.Entries, page.Next = append(page.Entries, e), CursorOf(e)
	}
	return page, nil
}

func (r Reader) start(j *journalv1.Journal, sel Selection) (*journalv1.Cursor, error) {
	at := &journalv1.Cursor{Sequence: j.GetRemoved(), Stamp: j.GetRemovedStamp()}
	switch {
	case sel.After != nil:
		at.Sequence = sel.After.GetSequence()
	case sel.From > j.GetLast()+1:
		return nil, model.Errorf(model.Invalid, "the journal has %d entries so far, so it cannot be read from entry %d", j.GetLast(), sel.From)
	case sel.From > 0:
		at.Sequence = sel.From - 1
	}
	expired := func(format string, args ...any) error {
		return model.Errorf(model.Expired, format+": read without a cursor to start at the oldest entry that is left", args...).
			With("first_sequence", strconv.FormatUint(j.GetRemoved()+1, 10))
	}
	switch n := at.GetSequence(); {
	case n < j.GetRemoved():
		return nil, expired("retention has removed entries %d to %d of the journal", n+1, j.GetRemoved())
	case n > j.GetRemoved() && n <= j.GetLast():
		e, err := r.entry(sel.Journal, n)
		if err != nil {
			return nil, err
		}
		at.Stamp = tagOf(e)
	}
	if sel.After != nil && (at.GetSequence() > j.GetLast() || at.GetStamp() != sel.After.GetStamp()) {
		return nil, expired("the cursor's entry no longer exists, because the entity was deleted or the cluster was restored")
	}
	return at, nil
}
