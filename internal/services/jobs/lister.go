package jobs

import (
	"context"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	// maxListed is the maximum number of entity ids that a job lists at once. Listing queries every shard, so
	// it is too expensive to repeat for each step of the job.
	maxListed = 10_000
	// pageBytes limits the total size of the ids that one step adds to the stored job.
	pageBytes = 64 << 10
	// pageLists limits the lists that one step makes, each of which covers one tenant.
	pageLists = 100
)

// lister lists a job's entities in the order of their tenants and ids. Like the stored job, it leaves the tenant
// of an entity empty unless the job covers all tenants.
type lister struct {
	// given is the last entity that page has returned. If the stored job has not taken it, the lister starts over.
	given model.Ref
	// ahead holds the entities that are listed, but not given yet.
	ahead []model.Ref
	// cursor is where the next list begins, and tenantEnded is set if its tenant has no further entities.
	cursor      model.Ref
	tenantEnded bool
	// tenants holds the tenants that follow the cursor's.
	tenants []*nodev1.GroupsPart_Group
	ended   bool
}

// page returns up to size of the entities that follow the stored job's position.
func (l *lister) page(ctx context.Context, catalog Catalog, s *nodev1.StoredJob, size int) (*nodev1.JobPage, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if at := (model.Ref{Tenant: s.GetAfterTenant(), ID: s.GetAfter()}); at != l.given {
		*l = lister{given: at, cursor: at}
	}
	for lists := 0; len(l.ahead) < size && !l.ended && lists < pageLists; lists++ {
		if err := l.list(ctx, catalog, s.GetJob()); err != nil {
			return nil, err
		}
	}
	page := &nodev1.JobPage{}
	for bytes := 0; len(l.ahead) > 0 && len(page.GetIds()) < size && bytes < pageBytes; l.ahead = l.ahead[1:] {
		l.given = l.ahead[0]
		page.Ids, bytes = append(page.Ids, l.given.ID), bytes+len(l.given.Tenant)+len(l.given.ID)
		if l.given.Tenant != "" {
			page.Tenants = append(page.Tenants, l.given.Tenant)
		}
	}
	page.Last = len(l.ahead) == 0 && l.ended
	return page, nil
}

// list adds entities of the cursor's tenant, or of the next one, to those ahead.
func (l *lister) list(ctx context.Context, catalog Catalog, job *nodev1.Job) error {
	spec, tenant, limit := job.GetSpec(), job.GetSpec().GetTenant(), maxListed
	if spec.GetAllTenants() {
		if err := l.chooseTenant(ctx, catalog, spec.GetKind()); err != nil || l.ended {
			return err
		}
		tenant = l.cursor.Tenant
	}
	if job.GetRate() > 0 { // enough for ten seconds
		limit = 10 * int(min(job.GetRate(), maxListed/10))
	}
	ids, more, err := catalog.IDs(ctx, tenant, selection(spec), l.cursor.ID, limit)
	if err != nil {
		return err
	}
	for _, l.cursor.ID = range ids {
		l.ahead = append(l.ahead, l.cursor)
	}
	l.tenantEnded, l.ended = !more, !more && !spec.GetAllTenants()
	return nil
}

// chooseTenant moves the cursor to the next tenant, unless its own may have further entities.
func (l *lister) chooseTenant(ctx context.Context, catalog Catalog, kind string) error {
	if l.cursor.Tenant != "" && !l.tenantEnded {
		return nil
	}
	if len(l.tenants) == 0 {
		page, err := catalog.Tenants(ctx, kind, l.cursor.Tenant)
		if err != nil {
			return err
		}
		l.tenants = page.GetGroups()
	}
	l.ended = len(l.tenants) == 0
	if !l.ended {
		l.cursor, l.tenantEnded, l.tenants = model.Ref{Tenant: l.tenants[0].GetTenant()}, false, l.tenants[1:]
	}
	return nil
}
