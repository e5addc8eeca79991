package query

import (
	"context"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// IDs lists the ids of up to "limit" entities that match the selection, starting after the given id. It also
// reports whether more may follow. The selection must not have a range of index values, because the entities
// would then be sorted by value, and an id alone would not say where to resume.
func (s *Service) IDs(ctx context.Context, tenant string, sel *writv1.Selection, after string, limit int) (ids []string, more bool, err error) {
	if sel, _, err = s.withIndexKeys(sel); err != nil {
		return nil, false, err
	}
	at := &nodev1.ListPlace{Id: after}
	if after != "" && sel.Value != nil {
		at.Value = model.IndexValue(sel.GetValue())
	}
	for at != nil && len(ids) == 0 {
		shards, err := s.shards()
		if err != nil {
			return nil, false, err
		}
		list := &nodev1.SearchList{Selection: sel, After: at, Limit: uint32(min(limit, maxPage)), Bytes: uint32(s.bytes)}
		parts, _, err := s.gather(ctx, tenant, shards, writv1.Consistency_LINEARIZABLE, list)
		if err != nil {
			return nil, false, err
		}
		var page []*writv1.Entity
		page, at = merge(parts, int(list.GetLimit()), s.bytes)
		for _, e := range page {
			ids = append(ids, e.GetId())
		}
	}
	return ids, at != nil, nil
}
