package apps

import (
	"maps"
	"slices"

	"writ/actors/apps/schema"
	nodev1 "writ/proto/writ/node/v1"
)

// rebuildHistory returns the history of schemas for a meta state from before format 6, which has none. It uses
// the records of the compiled kinds, and the previous and the current version of each app.
func rebuildHistory(s *nodev1.MetaState) (*schema.History, error) {
	h, err := schema.FromRecords(s.GetKindRecords())
	if err != nil {
		return nil, err
	}
	return WithApps(h, s.GetApps()), nil
}

// WithApps adds the previous and the current version of each app to a history. It leaves out a version that
// this binary cannot load, so that one app does not keep the node from serving the other kinds.
func WithApps(h *schema.History, all map[string]*nodev1.App) *schema.History {
	for _, name := range slices.Sorted(maps.Keys(all)) {
		for _, stored := range []*nodev1.AppVersion{all[name].GetPrevious(), all[name].GetCurrent()} {
			if stored != nil {
				h = schemaWith(h, name, stored)
			}
		}
	}
	return h
}
