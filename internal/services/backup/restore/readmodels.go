package restore

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps/journal"
	"writ/base/format/former"
	"writ/base/model"
	"writ/persistence"
	journalv1 "writ/proto/writ/journal/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// ReadModel is a tenant's read model that has to be rebuilt under a higher revision.
type ReadModel struct {
	Tenant string `json:"tenant"`
	Kind   string `json:"kind"`
	// Revision is the highest revision that is affected.
	Revision uint32 `json:"revision"`
}

func (m ReadModel) String() string {
	return fmt.Sprintf("%q of tenant %q: deploy it with revision %d or higher", m.Kind, m.Tenant, m.Revision+1)
}

// markReadModels finds the read models that must be rebuilt, and adds them to the report. It also records each
// one in its tenant's ledger of read models, so that its status is "incomplete" until it is rebuilt. A restore
// does not know the application's kinds, so it recognizes a read model by the revisions in the stored data.
func (all stores) markReadModels(r *Report) error {
	events, revisions := map[journal.Model]uint64{}, map[journal.Model]map[uint32]bool{}
	note := func(ref model.Ref) error {
		return all.findRevisions(ref, func(kind string, revision uint32) {
			m := journal.Model{Tenant: ref.Tenant, Kind: kind}
			if revisions[m] == nil {
				revisions[m] = map[uint32]bool{}
			}
			revisions[m][revision] = true
		})
	}
	for _, l := range r.Lanes {
		events[journal.Model{Tenant: l.Tenant, Kind: l.name.Destination.Kind}] += l.Last - l.First + 1
		if err := errors.Join(note(l.name.Source), note(l.name.Destination)); err != nil {
			return err
		}
	}
	if r.LanesMayBeIncomplete {
		for _, store := range all.open {
			if err := store.EachWithTables(note); err != nil {
				return err
			}
		}
		for m := range revisions {
			events[m] = max(events[m], 1) // the true number is not known
		}
	}
	for _, m := range slices.SortedFunc(maps.Keys(events), func(a, b journal.Model) int {
		return cmp.Or(cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.Kind, b.Kind))
	}) {
		ref, ledger := model.Ref{Tenant: m.Tenant, Kind: journal.LedgerKind, ID: journal.LedgerID}, &journalv1.Ledger{}
		stored, err := all.of(ref).Entity(ref)
		if err = errors.Join(err, proto.Unmarshal(stored.GetState().GetData(), ledger)); err != nil {
			return err
		}
		affected := map[uint32]bool{}
		maps.Copy(affected, revisions[m])
		if serving := ledger.GetServing()[m.Kind]; serving > 0 {
			affected[serving] = true
		}
		highest := uint32(0)
		for revision := range affected {
			journal.AddMismatches(ledger, m.Kind, revision, events[m])
			highest = max(highest, revision)
		}
		if highest == 0 {
			continue
		}
		if err := commitState(all.of(ref), ref, stored.GetVersion(), ledger); err != nil {
			return fmt.Errorf("mark read model %q of tenant %q as incomplete: %w", m.Kind, m.Tenant, err)
		}
		r.ReadModels = append(r.ReadModels, ReadModel{m.Tenant, m.Kind, highest})
	}
	return nil
}

// findRevisions yields the revisions of the read models that an entity feeds, or that it is a part of.
func (all stores) findRevisions(ref model.Ref, yield func(kind string, revision uint32)) error {
	header, err := journal.Reader(func(from, to string) (*model.Entry, error) { return all.of(ref).FirstEntry(ref, from, to) }).Header()
	for _, j := range header.GetJournals() {
		for _, at := range j.GetPositions() {
			yield(at.GetKind(), at.GetRevision())
		}
	}
	for _, slot := range header.GetSlots() {
		yield(ref.Kind, slot.GetRevision())
	}
	return err
}

// commitState replaces an entity's state by applying one more log entry to its shard.
func commitState(store persistence.Orphan, ref model.Ref, version uint64, state proto.Message) error {
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(state)
	if err != nil {
		return err
	}
	meta := store.Meta()
	commit := &recordv1.Commit{Entity: model.RecordRef(ref), BaseVersion: version, Mutations: []*recordv1.Mutation{
		{Bucket: recordv1.Bucket_STATE, Value: &recordv1.Payload{Type: string(proto.MessageName(state)), Data: data}},
	}}
	term := max(meta.GetTerm(), 1)
	entry, err := proto.Marshal(&recordv1.Entry{
		Format: max(store.Format(), former.Tables), LogTime: meta.GetLogTime(),
		Records: []*recordv1.Record{{Epoch: meta.GetEpoch(), Term: term, Body: &recordv1.Record_Commit{Commit: commit}}},
	})
	if err != nil {
		return err
	}
	results, err := store.Apply(meta.GetIndex()+1, term, entry)
	return errors.Join(append(results, err)...)
}
