package apps

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/internal/base/format"
	"writ/internal/base/problem"
	"writ/internal/kinds/apps/manifest"
	"writ/internal/kinds/schema"
	nodev1 "writ/proto/writ/node/v1"
)

// encodeIn is like [Stored], for a cluster with the given active format. Before format 7, it marks the version
// so that the nodes ignore the types of its fields.
func encodeIn(active uint32, app manifest.App) (*nodev1.AppVersion, error) {
	if active >= format.FieldTypes {
		return Stored(&app)
	}
	if proto.Size(app.Manifest) > manifest.MaxBytes { // version 0.5.0 counts the types too
		app.Manifest = manifest.WithoutTypes(app.Manifest)
	}
	stored, err := Stored(&app)
	if err != nil {
		return nil, err
	}
	stored.Typed = false
	return stored, nil
}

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

// checkFormerLimits applies the limits of the formats before [format.ManyApps].
func checkFormerLimits(active uint32, count, size int) error {
	const formerApps, formerBytes = 32, 2 << 20
	if active >= format.ManyApps || count <= formerApps && size <= formerBytes {
		return nil
	}
	return problem.OverLimit(overLimits+`, or raise the limits with "writ cluster upgrade" to format %d`, count, size, formerApps, formerBytes, format.ManyApps)
}
