package apps

import (
	"fmt"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/actors/apps/schema"
	"writ/base/fieldtype"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// withTypes returns a version whose field types count, even if the nodes do not use them.
func withTypes(stored *nodev1.AppVersion) *nodev1.AppVersion {
	return &nodev1.AppVersion{Hash: stored.GetHash(), Manifest: stored.GetManifest(), Typed: true}
}

// LoadDeclared is like [Load] without a runner, but keeps the types of fields even if the nodes do not use them.
func LoadDeclared(stored *nodev1.AppVersion) (*Version, error) { return Load(withTypes(stored), nil) }

// Replaces reports whether deploying the version would change an app whose current version, if any, is given.
func (v *Version) Replaces(current *nodev1.AppVersion) bool {
	return v.Hash != current.GetHash() || v.HasTypes() && !current.GetTyped()
}

// Judge reports what would change if the version, whose kinds the registry has, replaced the current one, if any.
// It also returns the version as it is stored.
func (v *Version) Judge(c schema.Cluster, registry *model.Registry, current *nodev1.AppVersion) (*schema.Report, *nodev1.AppVersion, error) {
	if err := v.CheckFormat(c.Format); err != nil { // a dry run never reaches the meta leader, which checks it too
		return nil, nil, err
	}
	stored, err := Stored(v.App)
	if err != nil {
		return nil, nil, err
	}
	var requests []schema.Change
	if was, err := LoadDeclared(current); err == nil { // a deploy may replace a version that cannot be loaded
		requests = v.changedRequests(was, registry, c.History)
		c.OtherLibrary = was.LibraryDeclaresTypes() != v.LibraryDeclaresTypes()
		if was.HasTypes() && !current.GetTyped() {
			c.History = schemaWith(c.History, v.Name, withTypes(current))
		}
	}
	report, err := c.Judge(v.Name, registry)
	if err != nil {
		return nil, nil, err
	}
	report.Add(append(requests, changedIndexes(current, stored)...)...)
	return report, stored, nil
}

// changedIndexes returns a warning for each index whose contents differ between two versions, as the nodes run them.
func changedIndexes(from, to *nodev1.AppVersion) (changes []schema.Change) {
	was, unreadable := Load(from, nil)
	is, err := Load(to, nil)
	if unreadable != nil || err != nil {
		return nil
	}
	before := map[string]*model.Definition{}
	for _, kind := range was.Definitions {
		before[kind.Definition().Name()] = kind.Definition()
	}
	for _, kind := range is.Definitions {
		def := kind.Definition()
		if before[def.Name()] == nil {
			continue
		}
		for _, name := range def.Indexes() {
			old, isNew := before[def.Name()].IndexRevision(name)
			if revision, _ := def.IndexRevision(name); isNew == nil && revision != old {
				changes = append(changes, schema.Change{Subject: "kind " + def.Name(), Text: indexChange(name, def.KeyedIndexes[name])})
			}
		}
	}
	return changes
}

// indexChange describes an index that is rebuilt. The field is nil for a plain string.
func indexChange(name string, field protoreflect.FieldDescriptor) string {
	text := fmt.Sprintf("the contents of the index %q change, so queries on it wait until it is rebuilt, and may then find other entities", name)
	if field != nil && !fieldtype.TellsUnset(field) && fieldtype.Of(field).GetDefault() != "" {
		text += fmt.Sprintf("; an entity whose %s is not set is listed under %q, unless you make the field optional", field.Name(), fieldtype.Of(field).GetDefault())
	}
	return text
}
