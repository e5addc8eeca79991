package export

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/apps/journal"
	"writ/actors/apps/stored"
	"writ/base/model"
	"writ/persistence"
	journalv1 "writ/proto/writ/journal/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// pageBytes bounds the states, or the journal entries, that are copied out of a shard file at a time.
const pageBytes = 1 << 20

// ownKinds is the prefix of the names of Writ's internal kinds.
const ownKinds = "writ."

// Backup is an unpacked backup to export from.
type Backup struct {
	// Files are the verified shard files of one cut.
	Files []string
	// Kinds are the binary's kinds. They are used to convert old states with entity.Upgrade, in the same way
	// as when entities are listed.
	Kinds []model.Definer
}

// backupReader exports one shard file after the other.
type backupReader struct {
	sel   Selection
	w     *Writer
	defs  map[string]*model.Definition
	store persistence.Orphan
	// done and total count the selected entities.
	done, total int
}

// FromBackup exports shard files. The lines of each entity are adjacent. If the selected tenant or a selected
// kind has no entities, its name may be misspelled, so FromBackup fails before it writes anything.
func FromBackup(ctx context.Context, from Backup, sel Selection, w *Writer) error {
	r := &backupReader{sel: sel, w: w, defs: map[string]*model.Definition{}}
	for _, k := range from.Kinds {
		r.defs[k.Definition().Name()] = k.Definition()
	}
	found := map[string]bool{}
	if err := r.eachKind(from.Files, func(n persistence.IndexStats) error {
		found[n.Kind] = true
		if sel.HasKind(n.Kind) {
			r.total += int(n.Live)
		}
		return nil
	}); err != nil {
		return err
	}
	if len(found) == 0 && sel.Tenant != "" {
		return fmt.Errorf("the backup has no entities of tenant %q", sel.Tenant)
	}
	for _, kind := range sel.Kinds {
		if !found[kind] {
			return fmt.Errorf("the backup has no entities of kind %q; it has: %s", kind, strings.Join(slices.Sorted(maps.Keys(found)), ", "))
		}
	}
	return r.eachKind(from.Files, func(n persistence.IndexStats) error {
		if !sel.HasKind(n.Kind) {
			return nil
		}
		return r.kind(ctx, n.Tenant, n.Kind)
	})
}

// eachKind opens each shard file in turn. It calls visit for each selected tenant and each kind of which that
// tenant has entities in the file.
func (r *backupReader) eachKind(files []string, visit func(persistence.IndexStats) error) (err error) {
	for _, file := range files {
		if r.store, err = persistence.ReopenOrphan(file); err != nil {
			return err
		}
		for _, n := range slices.SortedFunc(r.store.AllIndexStats, func(a, b persistence.IndexStats) int {
			return cmp.Or(cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.Kind, b.Kind))
		}) {
			if err == nil && n.Live > 0 && cmp.Or(r.sel.Tenant, n.Tenant) == n.Tenant && !r.isOwn(n.Kind) {
				err = visit(n)
			}
		}
		if err = errors.Join(err, r.store.Close()); err != nil {
			return err
		}
	}
	return nil
}

func (r *backupReader) kind(ctx context.Context, tenant, kind string) (err error) {
	for step := (persistence.Step{More: true}); step.More; {
		r.w.Progress(r.done, r.total)
		// Collect a page of entities first, and read their tables afterwards, because the store is locked
		// while Select runs the callback.
		var page []item
		size := 0
		step, err = r.store.Select(persistence.Selection{Tenant: tenant, Kind: kind}, step.Last, func(e persistence.Selected) bool {
			name, data := e.State()
			page = append(page, item{Line{Tenant: tenant, Kind: kind, ID: e.ID, Version: e.Version}, pack(string(name), bytes.Clone(data))})
			size += len(data)
			return size < pageBytes
		})
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		for _, it := range page {
			if err := r.entity(ctx, it.line, it.message.(*anypb.Any)); err != nil {
				return fmt.Errorf("entity %q of kind %q and tenant %q: %w", it.line.ID, kind, tenant, err)
			}
		}
		r.done += len(page)
	}
	return nil
}

func pack(name string, data []byte) *anypb.Any {
	return &anypb.Any{TypeUrl: "type.googleapis.com/" + name, Value: data}
}

func (r *backupReader) entity(ctx context.Context, l Line, state *anypb.Any) error {
	// Skip the entities of sinks, whose state is only the record of their calls.
	if state.MessageIs(&sinkv1.Ledger{}) {
		return nil
	}
	ref := model.Ref{Tenant: l.Tenant, Kind: l.Kind, ID: l.ID}
	all := journal.Reader(func(from, to string) (*model.Entry, error) { return r.store.FirstEntry(ref, from, to) })
	header, err := all.Header()
	if err != nil {
		return err
	}
	tables := model.Entries(all)
	// An entity of a read model can hold data for several revisions. Export only the revision that reads of
	// the entity currently return.
	if len(header.GetSlots()) > 0 || header.GetShown() > 0 {
		if header.GetShown() == 0 {
			r.w.Unserved[l.Kind]++
			return nil
		}
		tables = journal.ShownTables(all)
	}
	if r.sel.States {
		l.Part = PartState
		err = r.w.write(l, r.upgraded(l.Kind, state))
	}
	l.Version = 0
	if err == nil && r.sel.Tables {
		err = r.tables(ctx, l, tables)
	}
	for _, j := range header.GetJournals() {
		if err == nil && r.sel.Journals {
			err = r.journal(ctx, l, all, j)
		}
	}
	return err
}

// upgraded converts a state to its kind's current type. A state that cannot be converted keeps its own type.
func (r *backupReader) upgraded(kind string, state *anypb.Any) proto.Message {
	if def := r.defs[kind]; def != nil {
		if current, err := def.DecodeState(string(state.MessageName()), state.GetValue()); err == nil && proto.MessageName(current) != state.MessageName() {
			return current
		}
	}
	return state
}

func (r *backupReader) tables(ctx context.Context, l Line, tables model.Entries) error {
	l.Part = PartTable
	for from := ""; ; {
		e, err := tables.First(from, journal.Hidden)
		if err = cmp.Or(err, ctx.Err()); err != nil || e == nil {
			return err
		}
		table, key, _ := strings.Cut(e.Key, "\x00")
		l.Table, l.Key, from = table, stored.KeyText([]byte(key)), e.Key+"\x00"
		if err := r.w.write(l, pack(e.Type, e.Data)); err != nil {
			return err
		}
	}
}

func (r *backupReader) journal(ctx context.Context, l Line, tables journal.Reader, j *journalv1.Journal) error {
	l.Part, l.Journal = PartJournal, j.GetName()
	for sel := (journal.Selection{Journal: j.GetName(), Entries: pageSize, Bytes: pageBytes}); ; {
		page, err := tables.Page(sel)
		if err = cmp.Or(err, ctx.Err()); err != nil || len(page.Entries) == 0 {
			return err
		}
		for _, e := range page.Entries {
			l.Sequence, l.Time, l.Version = e.GetSequence(), time.Unix(0, e.GetTime()).UTC(), e.GetVersion()
			if err := r.w.write(l, pack(e.GetType(), e.GetData())); err != nil {
				return err
			}
		}
		sel.After = page.Next
	}
}

// isOwn reports whether a kind is one in which Writ keeps its own data.
func (r *backupReader) isOwn(kind string) bool {
	return strings.HasPrefix(kind, ownKinds) && r.defs[kind] == nil
}
