package deploycheck

import (
	"maps"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/actors/entity"
	"writ/internal/admin/kindschema"
	"writ/internal/entityext"
	nodev1 "writ/proto/writ/node/v1"
)

// OfApp returns a copy of c that is restricted to one app: to the kinds of its deployed version and of its
// next version, and their data.
func (c *Cluster) OfApp(deployed, next *entity.Registry) *Cluster {
	app := *c
	app.Kinds, app.Stored, app.waiting = kindschema.All(deployed), maps.Clone(c.Stored), maps.Clone(c.waiting)
	foreign := func(kind string) bool { return deployed.Kind(kind) == nil && next.Kind(kind) == nil }
	maps.DeleteFunc(app.Stored, func(kind string, _ *nodev1.KindStorage) bool { return foreign(kind) })
	maps.DeleteFunc(app.waiting, func(t waitingType, _ Amount) bool { return foreign(t.kind) })
	app.Message = func(name protoreflect.FullName) (protoreflect.MessageDescriptor, error) {
		if t := entityext.Of(deployed).Load().Messages[name]; t != nil {
			return t.Descriptor(), nil
		}
		return nil, nil
	}
	return &app
}

// messageIn returns a message as the registry's apps or this binary define it, or nil if both lack it.
func messageIn(registry *entity.Registry, name protoreflect.FullName) protoreflect.MessageDescriptor {
	if registry != nil {
		if t := entityext.Of(registry).Load().Messages[name]; t != nil {
			return t.Descriptor()
		}
	}
	return linkedMessage(name)
}
