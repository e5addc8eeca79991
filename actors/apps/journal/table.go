package journal

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"strings"

	"google.golang.org/protobuf/proto"

	"writ/base/fieldtype"
	"writ/base/model"
	journalv1 "writ/proto/writ/journal/v1"
)

// Hidden is the prefix of the table keys and index names that this package uses internally. The names of a
// kind's own tables and indexes cannot contain this character, and always sort before it.
const Hidden = "~"

const headerKey = Hidden + "h"

func numbered(prefix string, n uint64) string {
	return string(binary.BigEndian.AppendUint64([]byte(prefix), n))
}

func entryKey(journal string, sequence uint64) string {
	return numbered(Hidden+"j"+journal+"\x00", sequence)
}

// EntryIn returns the journal entry that a table entry holds, or nil if it holds something else.
func EntryIn(stored *model.Entry) (journal string, sequence uint64, _ *journalv1.Entry) {
	rest, ok := strings.CutPrefix(stored.Key, Hidden+"j")
	journal, number, _ := strings.Cut(rest, "\x00")
	e := &journalv1.Entry{}
	if !ok || len(number) != 8 || proto.Unmarshal(stored.Data, e) != nil {
		return "", 0, nil
	}
	return journal, binary.BigEndian.Uint64([]byte(number)), e
}

// revisionPrefix returns the prefix that all table keys of a read model's revision share. The common prefix
// lets the revision be deleted as one range.
func revisionPrefix(revision uint32) string { return numbered(Hidden+"r", uint64(revision)) }
func stateKey(s *journalv1.Slot) string     { return revisionPrefix(s.GetRevision()) + "s" }
func feedKey(s *journalv1.Slot, n uint64) string {
	return numbered(revisionPrefix(s.GetRevision())+"f", n)
}

func tablesPrefix(s *journalv1.Slot) string {
	return numbered(revisionPrefix(s.GetRevision())+"t", s.GetScope())
}

// BuiltRevision reports whether a table key belongs to the rebuild of a read model, and if so, returns the
// revision that is being rebuilt. Such a key holds one of two things: the entity's state in that revision,
// which queries do not see yet, or a feed that waits to be folded into that state.
func BuiltRevision(key []byte) (revision uint32, ok bool) {
	rest, ok := bytes.CutPrefix(key, []byte(Hidden+"r"))
	if !ok || len(rest) <= 8 || rest[8] == 't' {
		return 0, false
	}
	return uint32(binary.BigEndian.Uint64(rest)), true
}

// Reader reads an entity's tables. Like [model.Entries.First], it returns the first entry in the given range
// of keys, or nil.
type Reader func(from, to string) (*model.Entry, error)

// First implements [model.Entries].
func (r Reader) First(from, to string) (*model.Entry, error) { return r(from, to) }

func (r Reader) get(key string) (*model.Entry, error) { return r(key, key+"\x00") }

// read decodes the table entry with the given key into a message. It fails if there is no such entry.
func (r Reader) read(key string, into proto.Message) error {
	e, err := r.get(key)
	switch {
	case err != nil:
		return err
	case e == nil:
		return fmt.Errorf("table entry %q is missing", key)
	}
	return proto.Unmarshal(e.Data, into)
}

// Header reads the internal table entry in which an entity tracks its journals. An entity of a read model
// tracks its revisions there. Header returns an empty header if the entity has no such entry.
func (r Reader) Header() (*journalv1.Header, error) {
	h := &journalv1.Header{}
	e, err := r.get(headerKey)
	if e == nil || err != nil {
		return h, err
	}
	return h, proto.Unmarshal(e.Data, h)
}

func (r Reader) entry(journal string, sequence uint64) (*journalv1.Entry, error) {
	e := &journalv1.Entry{}
	return e, r.read(entryKey(journal, sequence), e)
}

// OldestType returns the message type of a journal's oldest entry, or "" if the journal is empty.
func (r Reader) OldestType(journal string) (string, error) {
	stored, err := r(entryKey(journal, 0), entryKey(journal, math.MaxUint64))
	if stored == nil || err != nil {
		return "", err
	}
	e := &journalv1.Entry{}
	err = proto.Unmarshal(stored.Data, e)
	return e.GetType(), err
}

// under returns a reader that sees only the entries with a prefix, and strips that prefix from their keys.
func (r Reader) under(prefix string) Reader {
	return func(from, to string) (*model.Entry, error) {
		e, err := r(prefix+from, prefix+to)
		if e == nil {
			return nil, err
		}
		return &model.Entry{Key: e.Key[len(prefix):], Type: e.Type, Data: e.Data}, err
	}
}

// ShownTables returns the tables that a query sees in an entity of a read model. Such an entity can store
// several revisions, and queries see only the one that Header.Shown names.
func ShownTables(all model.Entries) model.Entries {
	var shown Reader
	return Reader(func(from, to string) (*model.Entry, error) {
		if shown == nil {
			h, err := Reader(all.First).Header()
			slot := findSlot(h, h.GetShown())
			if slot == nil || err != nil {
				return nil, err
			}
			shown = Reader(all.First).under(tablesPrefix(slot))
		}
		return shown(from, to)
	})
}

func put(c *model.Run, key string, m proto.Message) error {
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	c.SetEntry(&model.Entry{Key: key, Type: string(proto.MessageName(m)), Data: data})
	return err
}

func remove(c *model.Run, key string) { c.SetEntry(&model.Entry{Key: key}) }

// decodeEntry decodes the event in a journal entry, for the fold function f. It fails if the event is not of the
// type that f expects, or has fields that this binary does not know.
func (t *Turn) decodeEntry(f *model.JournalFold, e *journalv1.Entry) (proto.Message, error) {
	if want := string(f.Type.Descriptor().FullName()); e.GetType() != want {
		return nil, fmt.Errorf("it is a %s, not a %s: a journal's message type cannot change", e.GetType(), want)
	}
	event := f.Type.New().Interface()
	if err := proto.Unmarshal(e.GetData(), event); err != nil {
		return nil, err
	}
	if path, found := model.DropReserved(event); found {
		switch known, err := t.Context.Env().DropRemoved(t.Context.Self().Kind, event); {
		case err != nil:
			return nil, err
		case !known:
			return nil, fmt.Errorf("it has a field that this binary does not know: %.256s (finish the deploy or the rollback on all nodes)", path)
		}
	}
	fieldtype.Normalize(event)
	return event, nil
}
