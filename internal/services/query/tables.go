package query

import (
	"strings"

	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/apps/journal"
	writv1 "writ/proto/writ/v1"
)

const (
	// ownTables is the prefix of Writ's internal table keys. All table names that a kind can declare sort
	// before it.
	ownTables = journal.Hidden
	// entriesBytes limits the size of a page of table entries, unless a single entry is larger.
	entriesBytes = 512 << 10
)

// tables adds the names of the entity's non-empty tables to the response of a Show call.
func (h *history) tables() error {
	for from := ""; len(h.Tables) <= h.limit; {
		e, err := h.visible.First(from, ownTables)
		if err != nil || e == nil {
			return err
		}
		name, _, _ := strings.Cut(e.Key, "\x00")
		h.Tables, from = append(h.Tables, name), name+"\x01"
	}
	h.Tables = limited(h, "tables", h.GetTables())
	return nil
}

// entries adds one page of a table's entries to the response of a Show call. They are read one by one, so
// they can come from different versions of the entity.
func (h *history) entries(table string, from []byte) error {
	if table == "" || strings.Contains(table, "\x00") || table >= ownTables { // no kind has such a table
		return nil
	}
	prefix, size := table+"\x00", 0
	for at := prefix + string(from); ; h.scanned++ {
		e, err := h.visible.First(at, table+"\x01")
		if err != nil || e == nil {
			return err
		}
		key := []byte(e.Key[len(prefix):])
		size += len(e.Key) + len(e.Data)
		if len(h.Entries) == h.limit || len(h.Entries) > 0 && size > entriesBytes {
			h.NextKey, h.More = key, append(h.More, "entries")
			return nil
		}
		h.Entries = append(h.Entries, &writv1.ShowResponse_Entry{Key: key, Value: &anypb.Any{TypeUrl: typePrefix + e.Type, Value: e.Data}})
		at = e.Key + "\x00"
	}
}
