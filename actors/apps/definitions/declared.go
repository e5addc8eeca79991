package definitions

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	nodev1 "writ/proto/writ/node/v1"
)

// Declarations holds the settings of sinks or sources that a binary declares in code, as one JSON object per
// name. They are never stored in the cluster. Each node merges the operator's stored definition into the
// declaration in its own binary.
//
// Settings thus move with the handlers, in a deploy and in a rollback, and nodes of two versions cannot overwrite each
// other's.
type Declarations map[string]string

// Declarer is a [Class] whose sinks or sources can have some of their settings declared in code. The methods
// of Class then receive the operator's definition merged with that declaration.
type Declarer interface {
	Declarations() Declarations
}

func declarationsOf(class Class) Declarations {
	if d, ok := class.(Declarer); ok {
		return d.Declarations()
	}
	return nil
}

// Complete merges an operator's definition into the declaration, and returns the definition that is in
// effect. If the operator's definition is empty, so is the result.
func (d Declarations) Complete(name, text string) string {
	complete, _ := d.complete(name, text)
	return complete
}

// complete is like Complete, and also returns the declared settings that the operator's definition overrides.
func (d Declarations) complete(name, text string) (complete string, overridden []string) {
	var declared, given map[string]any
	if d[name] == "" || decode([]byte(d[name]), &declared) != nil || decode([]byte(text), &given) != nil {
		return text, nil
	}
	overridden = overlay(declared, given, "")
	complete, _ = encode(declared) // cannot fail: it was decoded from JSON
	return complete, overridden
}

// overlay merges the operator's settings into the declared settings, in place. It returns the names of the
// declared settings that were overridden. It merges only two levels deep, so each setting of a connector and
// each route of a source is replaced as a whole. A null removes the declared value.
func overlay(declared, given map[string]any, parent string) (overridden []string) {
	for _, name := range slices.Sorted(maps.Keys(given)) {
		old, isDeclared := declared[name]
		below, _ := old.(map[string]any)
		if above, ok := given[name].(map[string]any); ok && below != nil && parent == "" {
			overridden = append(overridden, overlay(below, above, name+".")...)
			continue
		}
		if isDeclared && !reflect.DeepEqual(old, given[name]) {
			overridden = append(overridden, parent+name)
		}
		declared[name] = given[name]
		if isDeclared && given[name] == nil {
			delete(declared, name)
		}
	}
	return overridden
}

// Missing returns the sorted names of the sinks or sources that are declared in code, but that no operator
// has defined. It returns none if the meta state is nil.
func (d Declarations) Missing(s *nodev1.MetaState, class nodev1.Definition_Class) []string {
	if s == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(d)), func(name string) bool { return (*stored(s, class))[name] != nil })
}

// Describe describes a sink or source by calling [Class.Describe], and adds any error to the result's
// Problems. If the name is declared in code but has no stored definition, the result says that the definition
// is missing.
func Describe(s *nodev1.MetaState, class Class, of nodev1.Definition_Class, name string) *nodev1.DefinitionInfo {
	declared, definition := declarationsOf(class), (*stored(s, of))[name]
	if definition == nil {
		return describeMissing(s, class, of, name)
	}
	text, overridden := declared.complete(name, definition.GetJson())
	info, err := class.Describe(name, text, s)
	if err != nil {
		info = &nodev1.DefinitionInfo{Problems: []string{err.Error()}}
	}
	info.Name, info.Definition = name, definition
	if info.GetExposure() != "" {
		info.Warnings = append(info.Warnings, info.GetExposure())
	}
	if declared[name] != "" {
		info.EffectiveJson = text
	}
	if len(overridden) > 0 {
		info.Warnings = append(info.Warnings, fmt.Sprintf("its definition overrides what the binary declares for %s: leave that out of the definition to use the declaration", strings.Join(overridden, ", ")))
	}
	return info
}

func describeMissing(s *nodev1.MetaState, class Class, of nodev1.Definition_Class, name string) *nodev1.DefinitionInfo {
	if sinks, ok := class.(interface{ Unusable(name string) error }); ok {
		if err := sinks.Unusable(name); err != nil {
			return &nodev1.DefinitionInfo{Name: name, Missing: true, Problems: []string{err.Error()}}
		}
	}
	effect := "its events wait"
	if of == nodev1.Definition_SOURCE {
		effect = "it takes no records"
	}
	problem := fmt.Sprintf(`the binary declares it, but it is not defined, so %s: run "writ %ss set"`, effect, Noun(of))
	if _, err := class.Describe(name, declarationsOf(class).Complete(name, "{}"), s); err != nil {
		problem += "; " + err.Error()
	}
	return &nodev1.DefinitionInfo{Name: name, Missing: true, Problems: []string{problem}}
}

// Changed returns the names of the settings in which two definitions differ. Settings that are nested more
// than two levels deep are reported under their second-level name.
func Changed(old, next string) (names []string) {
	flatten := func(text string) map[string]any {
		var top map[string]any
		_ = decode([]byte(text), &top) // an invalid definition has no settings
		flat := map[string]any{}
		for name, value := range top {
			below, ok := value.(map[string]any)
			if !ok {
				flat[name] = value
			}
			for inner, value := range below {
				flat[name+"."+inner] = value
			}
		}
		return flat
	}
	was, is := flatten(old), flatten(next)
	names = slices.AppendSeq(slices.Collect(maps.Keys(was)), maps.Keys(is))
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return reflect.DeepEqual(was[name], is[name]) })
}

// WithDropped adds the settings that only the old definition has to the next one, and also returns their names.
// It skips the top-level settings in except.
func WithDropped(old, next string, except ...string) (restored string, dropped []string) {
	var was, is map[string]any
	if decode([]byte(old), &was) != nil || decode([]byte(next), &is) != nil {
		return next, nil
	}
	for _, name := range except {
		delete(was, name)
	}
	overlay(was, is, "")
	restored, _ = encode(was) // cannot fail: it was decoded from JSON
	dropped = Changed(restored, next)
	if len(dropped) > 0 {
		return restored, dropped
	}
	// Only a connector without settings can have been dropped.
	return restored, slices.DeleteFunc(slices.Sorted(maps.Keys(was)), func(name string) bool { return is[name] != nil })
}

// DescribeStored describes all sinks or sources that an operator has defined, in no particular order.
func DescribeStored(s *nodev1.MetaState, class Class, of nodev1.Definition_Class) (list []*nodev1.DefinitionInfo) {
	for name := range *stored(s, of) {
		list = append(list, Describe(s, class, of, name))
	}
	return list
}
