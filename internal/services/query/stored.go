package query

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/actors/apps/journal"
	"writ/actors/apps/schema"
	"writ/base/model"
	"writ/internal/api/route"
	"writ/persistence"
	journalv1 "writ/proto/writ/journal/v1"
	nodev1 "writ/proto/writ/node/v1"
)

// maxCountedTables limits the tables that are counted per kind. A handler can compute table names at run
// time, so a kind can have any number of tables.
const maxCountedTables = 256

// CountStored counts the stored states, tables and journals of all tenants, by kind and message type. Each
// shard's leader reads all of its entities, in short steps between which commands keep running. The result is
// therefore not a consistent snapshot.
func (s *Service) CountStored(ctx context.Context, req *nodev1.CountStoredRequest) (*nodev1.CountStoredResponse, error) {
	shards, err := s.shards()
	if err != nil {
		return nil, err
	}
	if len(req.GetDescriptors()) > 0 {
		return s.checkValues(ctx, shards, req)
	}
	parts, err := route.AllShards(ctx, shards, func(ctx context.Context, shard uint32) (storedKinds, error) {
		return s.countShard(ctx, shard, req)
	})
	all := storedKinds{}
	for _, part := range parts {
		all.add(part)
	}
	if req.GetKind() == "" && !req.GetOwnKinds() {
		// Before a rollback, "writ check" would report each new field of Writ's own messages as removed.
		maps.DeleteFunc(all, ownKind)
	}
	return &nodev1.CountStoredResponse{Kinds: all}, err
}

func ownKind(_ string, kind *nodev1.KindStorage) bool {
	for message := range kind.GetStates() {
		if !schema.OwnMessage(protoreflect.FullName(message)) {
			return false
		}
	}
	return len(kind.GetStates()) > 0
}

func (s *Service) countShard(ctx context.Context, shard uint32, req *nodev1.CountStoredRequest) (storedKinds, error) {
	found := storedKinds{}
	for at := new(nodev1.UsagePlace); at != nil; {
		step := &nodev1.SearchRequest_Stored{Stored: &nodev1.SearchStored{Request: req, After: at}}
		res, err := s.ask(ctx, &nodev1.SearchRequest{Shard: shard, Leader: true, Call: step})
		if err != nil {
			return nil, err
		}
		found.add(res.GetStored().GetKinds())
		at = res.GetStored().GetNext()
	}
	return found, nil
}

// searchStored counts the stored data of the next few entities of a shard. It normally reads only one entry
// of each table and journal, so their sizes do not affect its cost. The exception is a table with an
// entity.UpgradeTable, whose entries can differ in type and are all read.
func (s *Service) searchStored(ctx context.Context, store *persistence.Store, req *nodev1.SearchStored) (*nodev1.SearchResponse, error) {
	part, step, err := s.countPart(store, req)
	if err != nil {
		return nil, err
	}
	return &nodev1.SearchResponse{Stored: part}, s.yield(ctx, step)
}

// CountLocal counts one kind's data in the given stores. It is not throttled, because a node calls it before
// it serves.
func (s *Service) CountLocal(ctx context.Context, stores []*persistence.Store, kind string) (*nodev1.KindStorage, error) {
	found := storedKinds{}
	for _, store := range stores {
		for at := new(nodev1.UsagePlace); at != nil; {
			part, _, err := s.countPart(store, &nodev1.SearchStored{Request: &nodev1.CountStoredRequest{Kind: kind}, After: at})
			if err = errors.Join(err, ctx.Err()); err != nil {
				return nil, err
			}
			found.add(part.GetKinds())
			at = part.GetNext()
		}
	}
	return found.kind(kind), nil
}

func (s *Service) countPart(store *persistence.Store, req *nodev1.SearchStored) (*nodev1.StoredPart, *scan, error) {
	if len(req.GetRequest().GetDescriptors()) > 0 {
		return checkPart(store, req)
	}
	stored := &storedScan{scanFrom(store, req.GetAfter()), storedKinds{}, s.upgradedTables}
	next, err := stored.run(req.GetRequest().GetKind(), stored)
	return &nodev1.StoredPart{Kinds: stored.found, Next: next}, stored.scan, err
}

// storedScan counts stored data by kind and message type.
type storedScan struct {
	*scan
	found storedKinds
	// upgraded returns the tables of a kind that can mix message types.
	upgraded func(kind string) []string
}

func (s *storedScan) entity(e scannedEntity) error {
	switch {
	case e.deleted:
		return nil
	case s.at.Kind == journal.LedgerKind:
		return s.ledger(e.ledger)
	}
	kind := s.found.kind(s.at.Kind)
	kind.States[e.message]++
	all := journal.Reader(func(from, to string) (*model.Entry, error) {
		s.scanned++
		return s.store.FirstEntry(s.at, from, to)
	})
	header, err := all.Header()
	if err != nil {
		return err
	}
	for _, j := range header.GetJournals() {
		counts := journalOf(kind, j.GetName())
		counts.Removed += j.GetRemoved()
		if n := j.GetLast() - j.GetRemoved(); n > 0 {
			message, err := all.OldestType(j.GetName())
			if err != nil {
				return err
			}
			// OldestType returns "" if the journal's entries were removed after the header was read above. In
			// that case there is nothing to count.
			if message != "" {
				counts.Entries[message] += n
			}
		}
	}
	if header.GetShown() != 0 {
		return countTables(kind, journal.ShownTables(all), nil)
	}
	return countTables(kind, all, s.upgraded(s.at.Kind))
}

// countTables adds an entity's tables to its kind's counts. It reads only the first entry of each table, to
// learn the message type. It leaves out the tables in except.
func countTables(kind *nodev1.KindStorage, tables model.Entries, except []string) error {
	from := "\x00"
	for range maxCountedTables + 1 {
		e, err := tables.First(from, journal.Hidden)
		if e == nil || err != nil {
			return err
		}
		name, _, _ := strings.Cut(e.Key, "\x00")
		if !slices.Contains(except, name) {
			countTable(kind, name, e.Type, 1)
		}
		from = name + "\x01"
	}
	return nil // countTable has set MoreTables
}

// ledger adds the data of a tenant's read model ledger, given as that entity's encoded state, to the scan's
// results. The ledger supplies the serving revision of each read model, and the number of journal entries
// that were removed by deletions.
func (s *storedScan) ledger(data []byte) error {
	ledger := &journalv1.Ledger{}
	if err := proto.Unmarshal(data, ledger); err != nil {
		return err
	}
	for name, revision := range ledger.GetServing() {
		kind := s.found.kind(name)
		kind.ServingRevision = max(kind.GetServingRevision(), revision)
	}
	for key, losses := range ledger.GetJournals() {
		if kind, name, ok := strings.Cut(key, "/"); ok {
			journalOf(s.found.kind(kind), name).Removed += losses.GetDeleted()
		}
	}
	return nil
}

// storedKinds holds counts by the name of their kind.
type storedKinds map[string]*nodev1.KindStorage

func (all storedKinds) kind(name string) *nodev1.KindStorage {
	if all[name] == nil {
		all[name] = &nodev1.KindStorage{
			States: map[string]uint64{}, Tables: map[string]*nodev1.KindStorage_Table{}, Journals: map[string]*nodev1.KindStorage_Journal{},
		}
	}
	return all[name]
}

func (all storedKinds) add(more storedKinds) {
	for name, part := range more {
		sum := all.kind(name)
		sum.MoreTables = sum.GetMoreTables() || part.GetMoreTables()
		sum.ServingRevision = max(sum.GetServingRevision(), part.GetServingRevision())
		for message, n := range part.GetStates() {
			sum.States[message] += n
		}
		for name, table := range part.GetTables() {
			for message, n := range table.GetEntities() {
				countTable(sum, name, message, n)
			}
		}
		for name, j := range part.GetJournals() {
			counts := journalOf(sum, name)
			counts.Removed += j.GetRemoved()
			for message, n := range j.GetEntries() {
				counts.Entries[message] += n
			}
		}
	}
}

func countTable(kind *nodev1.KindStorage, name, message string, entities uint64) {
	if kind.GetTables()[name] == nil {
		if len(kind.GetTables()) == maxCountedTables {
			kind.MoreTables = true
			return
		}
		kind.Tables[name] = &nodev1.KindStorage_Table{Entities: map[string]uint64{}}
	}
	kind.Tables[name].Entities[message] += entities
}

func journalOf(kind *nodev1.KindStorage, name string) *nodev1.KindStorage_Journal {
	if kind.GetJournals()[name] == nil {
		kind.Journals[name] = &nodev1.KindStorage_Journal{Entries: map[string]uint64{}}
	}
	return kind.GetJournals()[name]
}
