package query

import (
	"context"

	"writ/base/model"
	"writ/internal/api/route"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
)

// Usage returns the amount of data that each tenant stores. It scans one replica of each shard, in short
// steps so that commands are not held up. The figures are therefore not a consistent snapshot.
func (s *Service) Usage(ctx context.Context) (map[string]*nodev1.TenantStorage, error) {
	shards, err := s.shards()
	if err != nil {
		return nil, err
	}
	parts, err := route.AllShards(ctx, shards, s.usageOf)
	all := map[string]*nodev1.TenantStorage{}
	for _, part := range parts {
		addStorage(all, part)
	}
	return all, err
}

func (s *Service) usageOf(ctx context.Context, shard uint32) (map[string]*nodev1.TenantStorage, error) {
	found := map[string]*nodev1.TenantStorage{}
	for at := new(nodev1.UsagePlace); at != nil; {
		res, err := s.ask(ctx, &nodev1.SearchRequest{Shard: shard, Call: &nodev1.SearchRequest_Usage{Usage: at}})
		if err != nil {
			return nil, err
		}
		addStorage(found, res.GetUsage().GetTenants())
		at = res.GetUsage().GetNext()
	}
	return found, nil
}

func addStorage(all, more map[string]*nodev1.TenantStorage) {
	for tenant, part := range more {
		sum := storageOf(all, tenant)
		sum.Entities += part.GetEntities()
		sum.Deleted += part.GetDeleted()
		sum.StateBytes += part.GetStateBytes()
		sum.TableBytes += part.GetTableBytes()
	}
}

func storageOf(all map[string]*nodev1.TenantStorage, tenant string) *nodev1.TenantStorage {
	if all[tenant] == nil {
		all[tenant] = new(nodev1.TenantStorage)
	}
	return all[tenant]
}

// usageScan measures how much each tenant stores.
type usageScan struct {
	*scan
	found map[string]*nodev1.TenantStorage
}

func (s *Service) searchUsage(ctx context.Context, store *persistence.Store, from *nodev1.UsagePlace) (*nodev1.SearchResponse, error) {
	usage := &usageScan{scanFrom(store, from), map[string]*nodev1.TenantStorage{}}
	next, err := usage.run("", usage)
	if err != nil {
		return nil, err
	}
	return &nodev1.SearchResponse{Usage: &nodev1.SearchUsage{Tenants: usage.found, Next: next}}, s.yield(ctx, usage.scan)
}

func (s *usageScan) entity(e scannedEntity) error {
	sum := storageOf(s.found, s.at.Tenant)
	sum.StateBytes += uint64(len(e.id) + e.bytes)
	if e.deleted {
		sum.Deleted++
	} else {
		sum.Entities, s.entry = sum.GetEntities()+1, "\x00"
	}
	return nil
}

// tables adds the sizes of the current entity's remaining table entries.
func (s *usageScan) tables() (done bool, err error) {
	sum := storageOf(s.found, s.at.Tenant)
	for ; s.entry != ""; s.scanned++ {
		if s.scanned >= maxScanned {
			return false, nil
		}
		e, err := s.store.FirstEntry(s.at, s.entry, model.EntriesEnd)
		if err != nil {
			return false, err
		}
		s.entry = ""
		if e != nil {
			sum.TableBytes += uint64(len(e.Key) + len(e.Data))
			s.entry, s.scanned = e.Key+"\x00", s.scanned+len(e.Data)>>12
		}
	}
	return true, nil
}
