package schema

import (
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
	"writ/base/model"
)

// schemaWalk recursively compares deployed messages with new ones, including the message and enum types of
// their fields. It matches fields by number, so if a field's type is replaced by a type of another name, it
// compares the old type with its replacement.
type schemaWalk struct {
	seen    map[[2]protoreflect.FullName]bool
	changes []Change
	// replaced holds each old type together with the type of another name that replaces it.
	replaced [][2]protoreflect.Descriptor
}

func newSchemaWalk() *schemaWalk { return &schemaWalk{seen: map[[2]protoreflect.FullName]bool{}} }

// first reports whether a pair of types is being visited for the first time. It keeps the walk from looping
// on recursive messages.
func (w *schemaWalk) first(old, next protoreflect.Descriptor) bool {
	pair := [2]protoreflect.FullName{old.FullName(), next.FullName()}
	seen := w.seen[pair]
	w.seen[pair] = true
	if !seen && pair[0] != pair[1] {
		w.replaced = append(w.replaced, [2]protoreflect.Descriptor{old, next})
	}
	return !seen
}

func (w *schemaWalk) add(old, next protoreflect.Descriptor, changes []Change) {
	for _, change := range changes {
		if old.FullName() != next.FullName() {
			change.state("where %s replaces it, %s", next.FullName(), change.fact)
		}
		w.changes = append(w.changes, change)
	}
}

func (w *schemaWalk) message(old, next protoreflect.MessageDescriptor) {
	if !w.first(old, next) {
		return
	}
	w.add(old, next, compareMessage(old, next))
	for i := range old.Fields().Len() {
		field := next.Fields().ByNumber(old.Fields().Get(i).Number())
		if field == nil {
			continue
		}
		switch was, is := fieldtype.Element(old.Fields().Get(i)), fieldtype.Element(field); {
		case was.Message() != nil && is.Message() != nil:
			w.message(was.Message(), is.Message())
		case was.Enum() != nil && is.Enum() != nil && w.first(was.Enum(), is.Enum()):
			w.add(was.Enum(), is.Enum(), compareEnum(was.Enum(), is.Enum()))
		}
	}
}

// removed records a change for each deployed message that the registry lacks, unless a message of another
// name replaces it.
func (w *schemaWalk) removed(registry *model.Registry, deployed messageSet) {
	compared := map[protoreflect.FullName]bool{}
	for pair := range w.seen {
		compared[pair[0]] = true
	}
	for name, m := range deployed {
		if !m.IsMapEntry() && isCurrent(m) && !compared[name] && messageIn(registry, name) == nil {
			w.changes = append(w.changes, Change{
				Subject: string(name), Text: "it is not in this version; table entries and stored replies of this type cannot be read, and clients that still send it are refused",
			})
		}
	}
}
