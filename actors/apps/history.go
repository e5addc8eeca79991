package apps

import (
	"writ/actors/apps/schema"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// History returns the history of the schemas in a meta state.
func History(s *nodev1.MetaState) (*schema.History, error) {
	if s.GetSchemaHistory() != nil {
		return schema.Load(s.GetSchemaHistory()), nil
	}
	return rebuildHistory(s)
}

// schemaWith is like withVersion, but only notes in the history if that fails.
func schemaWith(h *schema.History, name string, stored *nodev1.AppVersion) *schema.History {
	next, err := withVersion(h, name, stored)
	if err != nil {
		return h.Lacking()
	}
	return next
}

// withVersion adds a version of an app to a history. A nil version removes the app.
func withVersion(h *schema.History, name string, stored *nodev1.AppVersion) (*schema.History, error) {
	if stored == nil {
		return h.With(name, nil)
	}
	version, err := Describe(name, stored)
	if err != nil {
		return nil, err
	}
	return h.With(name, version)
}

// Describe returns the kinds and messages of an app's version, in the form of a history.
func Describe(name string, stored *nodev1.AppVersion) (*nodev1.ProgramHistory, error) {
	registry, err := Builder{NewRegistry: model.NewRegistry}.BuildCurrent(map[string]*nodev1.App{name: {Current: stored}})
	if err != nil {
		return nil, err
	}
	return schema.Version(registry, name)
}

// record notes in the state's history that an app is about to switch to a version, or to be removed if the
// version is nil.
func record(s *nodev1.MetaState, name string, version *nodev1.AppVersion) error {
	h, err := History(s)
	if err == nil {
		h, err = withVersion(h, name, version)
	}
	if err == nil {
		s.SchemaHistory, s.KindRecords = h.Stored(), nil
	}
	return err
}
