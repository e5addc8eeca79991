package query

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

// withIndexKeys converts the values in a selection to the keys that an index on an enum, number or time
// stores, and returns the indexed field too. For any other selection, the field is nil.
func (s *Service) withIndexKeys(sel *writv1.Selection) (*writv1.Selection, protoreflect.FieldDescriptor, error) {
	def := s.cfg.Registry.Kind(sel.GetKind())
	if def == nil || def.KeyedIndexes[sel.GetIndex()] == nil {
		return sel, nil, nil
	}
	field, sel := def.KeyedIndexes[sel.GetIndex()], proto.CloneOf(sel)
	for _, text := range []*string{sel.Value, &sel.From, &sel.To} {
		if text == nil || *text == "" {
			continue
		}
		key, err := fieldtype.ParseIndexKey(field, *text)
		if err != nil {
			return nil, nil, model.Errorf(model.Invalid, "index %q: %v", sel.GetIndex(), err)
		}
		*text = key
	}
	if sel.GetTo() != "" && sel.GetFrom() > sel.GetTo() {
		return nil, nil, model.Errorf(model.Invalid, "from is greater than to")
	}
	return sel, field, nil
}

// indexText returns the value for which a stored key stands. The kind may be nil. A key of another revision is
// returned as it is, until the index is rebuilt.
func indexText(def *model.Definition, stored *recordv1.IndexValue) string {
	if def == nil || stored.GetValue() == "" {
		return stored.GetValue()
	}
	field := def.KeyedIndexes[stored.GetName()]
	if revision, _ := def.IndexRevision(stored.GetName()); field == nil || revision != stored.GetRevision() {
		return stored.GetValue()
	}
	return fieldtype.IndexKeyText(field, stored.GetValue())
}
