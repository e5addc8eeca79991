package schema

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"writ/base/fieldtype"
	schemav1 "writ/proto/writ/schema/v1"
)

// A history's descriptors cannot keep the application's proto files, because messages move between files, and
// imports change their direction. All messages are therefore in one file, in which empty messages stand for the
// packages, so that full names stay the same. Each enum has a file of its own, because enums of different
// versions may have values of the same name.

// IsRemoved reports whether a history's latest version lacks a message, a field or an enum value.
func IsRemoved(d protoreflect.Descriptor) bool {
	o, ok := d.Options().(interface{ GetDeprecated() bool })
	return ok && o.GetDeprecated() && strings.HasPrefix(d.ParentFile().Path(), historyFile)
}

const historyFile = "writ-history"

// union collects the definitions that each message and enum has had, the most recent one first.
type union struct {
	messages map[protoreflect.FullName][]protoreflect.MessageDescriptor
	enums    map[protoreflect.FullName][]protoreflect.EnumDescriptor
	// latest has the names whose first definition belongs to the latest version.
	latest map[protoreflect.FullName]bool
}

// newUnion starts a union with the messages of the latest version.
func newUnion(latest messageSet) *union {
	u := &union{map[protoreflect.FullName][]protoreflect.MessageDescriptor{}, map[protoreflect.FullName][]protoreflect.EnumDescriptor{}, nil}
	u.add(latest)
	u.latest = latest.withEnums()
	return u
}

// add adds earlier definitions, except those whose name has passed between a message and an enum since.
func (u *union) add(set messageSet) {
	for _, name := range slices.Sorted(maps.Keys(set)) {
		m := set[name]
		if m.IsMapEntry() || m.IsPlaceholder() || u.enums[name] != nil {
			continue
		}
		u.messages[name] = append(u.messages[name], m)
		for i := range m.Fields().Len() {
			if e := fieldtype.Element(m.Fields().Get(i)).Enum(); e != nil && !e.IsPlaceholder() && u.messages[e.FullName()] == nil && !slices.Contains(u.enums[e.FullName()], e) {
				u.enums[e.FullName()] = append(u.enums[e.FullName()], e)
			}
		}
	}
}

// inherit lets a type that replaces one of another name take over the numbers that the former one has used.
func (u *union) inherit(old, next protoreflect.Descriptor) {
	switch old := old.(type) {
	case protoreflect.MessageDescriptor:
		u.messages[next.FullName()] = append(u.messages[next.FullName()], old)
	case protoreflect.EnumDescriptor:
		u.enums[next.FullName()] = append(u.enums[next.FullName()], old)
	}
}

// encode returns the union as a FileDescriptorSet that [decodeMessages] reads.
func (u *union) encode() ([]byte, error) {
	newFile := func(path string) *descriptorpb.FileDescriptorProto {
		return &descriptorpb.FileDescriptorProto{Name: &path, Syntax: new("editions"), Edition: descriptorpb.Edition_EDITION_2023.Enum()}
	}
	set, file := &descriptorpb.FileDescriptorSet{}, newFile(historyFile)
	file.Options = &descriptorpb.FileOptions{Features: &descriptorpb.FeatureSet{FieldPresence: descriptorpb.FeatureSet_IMPLICIT.Enum()}}
	for _, name := range slices.Sorted(maps.Keys(u.enums)) {
		own := newFile(historyFile + "/" + string(name))
		own.Package, own.EnumType = new(string(name.Parent())), []*descriptorpb.EnumDescriptorProto{u.enum(name)}
		set.File, file.Dependency = append(set.File, own), append(file.Dependency, own.GetName())
	}
	root := &descriptorpb.DescriptorProto{}
	scopes := map[protoreflect.FullName]*descriptorpb.DescriptorProto{"": root}
	var scope func(protoreflect.FullName) *descriptorpb.DescriptorProto
	scope = func(name protoreflect.FullName) *descriptorpb.DescriptorProto {
		if scopes[name] == nil {
			// Only a package has no options.
			parent, m := scope(name.Parent()), &descriptorpb.DescriptorProto{Name: new(string(name.Name()))}
			parent.NestedType, scopes[name] = append(parent.NestedType, m), m
		}
		return scopes[name]
	}
	for _, name := range slices.Sorted(maps.Keys(u.messages)) {
		u.message(name, scope(name))
	}
	file.MessageType = root.GetNestedType()
	set.File = append(set.File, file)
	return proto.MarshalOptions{Deterministic: true}.Marshal(set)
}

// freeName returns a name that is not taken yet, and takes it. A removed field gets its number as a suffix if
// a later field has its name.
func freeName[N ~int32](taken map[string]bool, name protoreflect.Name, number N) *string {
	free := string(name)
	for taken[free] {
		free = fmt.Sprintf("%s_%d", free, number)
	}
	taken[free] = true
	return &free
}

func (u *union) enum(name protoreflect.FullName) *descriptorpb.EnumDescriptorProto {
	definitions, taken := u.enums[name], map[string]bool{string(name.Name()): true}
	e := &descriptorpb.EnumDescriptorProto{Name: new(string(name.Name())), Options: &descriptorpb.EnumOptions{}}
	if definitions[0].IsClosed() {
		e.Options.Features = &descriptorpb.FeatureSet{EnumType: descriptorpb.FeatureSet_CLOSED.Enum()}
	}
	var numbers []int64
	var reserved [][2]int64
	for age, d := range definitions {
		for i := range d.Values().Len() {
			v := d.Values().Get(i)
			if slices.Contains(numbers, int64(v.Number())) {
				if age > 0 {
					continue
				}
				e.Options.AllowAlias = new(true)
			}
			value := &descriptorpb.EnumValueDescriptorProto{Name: freeName(taken, v.Name(), max(v.Number(), 0)), Number: new(int32(v.Number()))}
			if age > 0 || !u.latest[name] {
				value.Options = &descriptorpb.EnumValueOptions{Deprecated: new(true)}
			}
			if declared := fieldtype.OfValue(v); declared != nil {
				value.Options = cmp.Or(value.GetOptions(), &descriptorpb.EnumValueOptions{})
				proto.SetExtension(value.GetOptions(), schemav1.E_Value, declared)
			}
			e.Value, numbers = append(e.Value, value), append(numbers, int64(v.Number()))
		}
		for i := range d.ReservedRanges().Len() {
			r := d.ReservedRanges().Get(i)
			reserved = append(reserved, [2]int64{int64(r[0]), int64(r[1]) + 1})
		}
	}
	for _, r := range rangesWithout(reserved, numbers) {
		e.ReservedRange = append(e.ReservedRange, &descriptorpb.EnumDescriptorProto_EnumReservedRange{Start: new(int32(r[0])), End: new(int32(r[1] - 1))})
	}
	return e
}

func (u *union) message(name protoreflect.FullName, m *descriptorpb.DescriptorProto) {
	m.Options = &descriptorpb.MessageOptions{Deprecated: new(!u.latest[name])}
	taken, oneofs := map[string]bool{}, map[protoreflect.Name]int32{}
	var numbers []int64
	var reserved [][2]int64
	for age, d := range u.messages[name] {
		for i := range d.Fields().Len() {
			f := d.Fields().Get(i)
			if slices.Contains(numbers, int64(f.Number())) {
				continue
			}
			field := u.field(f, age > 0 || !u.latest[name])
			field.Name = freeName(taken, f.Name(), f.Number())
			if field.GetName() != string(f.Name()) {
				field.JsonName = nil
			}
			if f.IsMap() {
				entry := &descriptorpb.DescriptorProto{
					Name: new(mapEntryName(field.GetName())), Options: &descriptorpb.MessageOptions{MapEntry: new(true)},
					Field: []*descriptorpb.FieldDescriptorProto{u.field(f.MapKey(), false), u.field(f.MapValue(), false)},
				}
				m.NestedType, field.TypeName = append(m.NestedType, entry), new("."+string(name)+"."+entry.GetName())
			}
			if o := f.ContainingOneof(); o != nil {
				if _, known := oneofs[o.Name()]; !known {
					oneofs[o.Name()] = int32(len(oneofs))
					m.OneofDecl = append(m.OneofDecl, &descriptorpb.OneofDescriptorProto{Name: new(string(o.Name()))})
				}
				field.OneofIndex = new(oneofs[o.Name()])
			}
			m.Field, numbers = append(m.Field, field), append(numbers, int64(f.Number()))
		}
		for i := range d.ReservedRanges().Len() {
			r := d.ReservedRanges().Get(i)
			reserved = append(reserved, [2]int64{int64(r[0]), int64(r[1])})
		}
	}
	for i, o := range m.GetOneofDecl() {
		o.Name = freeName(taken, protoreflect.Name(o.GetName()), int32(i))
	}
	groupOneofs(m.GetField())
	for _, r := range rangesWithout(reserved, numbers) {
		m.ReservedRange = append(m.ReservedRange, &descriptorpb.DescriptorProto_ReservedRange{Start: new(int32(r[0])), End: new(int32(r[1]))})
	}
}

// groupOneofs moves the fields of each oneof next to its first field, as protobuf requires.
func groupOneofs(fields []*descriptorpb.FieldDescriptorProto) {
	place, first := map[*descriptorpb.FieldDescriptorProto]int{}, map[int32]int{}
	for i, f := range fields {
		place[f] = i + 1
		if f.OneofIndex != nil {
			first[f.GetOneofIndex()] = cmp.Or(first[f.GetOneofIndex()], i+1)
			place[f] = first[f.GetOneofIndex()]
		}
	}
	slices.SortStableFunc(fields, func(a, b *descriptorpb.FieldDescriptorProto) int { return place[a] - place[b] })
}

// field describes a field of any syntax in that of the history's file.
func (u *union) field(f protoreflect.FieldDescriptor, removed bool) *descriptorpb.FieldDescriptorProto {
	field, features := protodesc.ToFieldDescriptorProto(f), &descriptorpb.FeatureSet{}
	field.Options, field.Proto3Optional, field.OneofIndex = nil, nil, nil
	switch {
	case f.Cardinality() == protoreflect.Required && !removed:
		features.FieldPresence = descriptorpb.FeatureSet_LEGACY_REQUIRED.Enum()
	case f.HasPresence() && f.ContainingOneof() == nil && f.Message() == nil, f.ContainingMessage().IsMapEntry() && f.Enum() != nil:
		features.FieldPresence = descriptorpb.FeatureSet_EXPLICIT.Enum()
	}
	if f.Cardinality() == protoreflect.Required {
		field.Label = descriptorpb.FieldDescriptorProto_LABEL_OPTIONAL.Enum()
	}
	switch {
	case f.Enum() != nil && u.enums[f.Enum().FullName()] == nil:
		field.Type, field.TypeName, field.DefaultValue = descriptorpb.FieldDescriptorProto_TYPE_INT32.Enum(), nil, nil
	case f.Message() != nil && !f.IsMap() && u.messages[f.Message().FullName()] == nil:
		field.Type, field.TypeName = descriptorpb.FieldDescriptorProto_TYPE_BYTES.Enum(), nil
	case f.Kind() == protoreflect.GroupKind:
		field.Type, features.MessageEncoding = descriptorpb.FieldDescriptorProto_TYPE_MESSAGE.Enum(), descriptorpb.FeatureSet_DELIMITED.Enum()
	}
	if proto.Size(features) > 0 || removed {
		field.Options = &descriptorpb.FieldOptions{Features: features, Deprecated: &removed}
	}
	if declared := fieldtype.Of(f).Field; declared != nil {
		field.Options = cmp.Or(field.GetOptions(), &descriptorpb.FieldOptions{})
		proto.SetExtension(field.GetOptions(), schemav1.E_Field, declared)
	}
	return field
}

// mapEntryName returns the name that protobuf prescribes for the entries of a map field.
func mapEntryName(field string) string {
	var name strings.Builder
	for word := range strings.SplitSeq(field, "_") {
		if word != "" {
			name.WriteString(strings.ToUpper(word[:1]) + word[1:])
		}
	}
	return name.String() + "Entry"
}

// rangesWithout returns disjoint half-open ranges that cover the given ones, except for some numbers.
func rangesWithout(ranges [][2]int64, numbers []int64) (left [][2]int64) {
	slices.SortFunc(ranges, func(a, b [2]int64) int { return cmp.Compare(a[0], b[0]) })
	slices.Sort(numbers)
	for i, r := range ranges {
		if i > 0 {
			r[0], r[1] = max(r[0], ranges[i-1][1]), max(r[1], ranges[i-1][1])
			ranges[i] = r
		}
		for _, n := range slices.Concat(numbers, r[1:]) {
			if r[0] < n && n <= r[1] {
				left = append(left, [2]int64{r[0], n})
			}
			r[0] = max(r[0], n+1)
		}
	}
	return left
}

// decodeMessages returns the messages in a history's descriptors.
func decodeMessages(descriptors []byte) (messageSet, error) {
	set, all, files := &descriptorpb.FileDescriptorSet{}, messageSet{}, enumFiles{}
	if err := proto.Unmarshal(descriptors, set); err != nil {
		return nil, err
	}
	for _, described := range set.GetFile() {
		file, err := protodesc.NewFile(described, files)
		if err != nil {
			return nil, err
		}
		files[file.Path()] = file
		all.addNested(file.Messages())
	}
	maps.DeleteFunc(all, func(_ protoreflect.FullName, m protoreflect.MessageDescriptor) bool {
		return !m.Options().ProtoReflect().IsValid() // a package
	})
	return all, nil
}

// enumFiles resolves the enums of a history. Unlike protoregistry.Files, it lets their values share names.
type enumFiles map[string]protoreflect.FileDescriptor

func (files enumFiles) FindFileByPath(path string) (protoreflect.FileDescriptor, error) {
	if file := files[path]; file != nil {
		return file, nil
	}
	return nil, protoregistry.NotFound
}

func (files enumFiles) FindDescriptorByName(name protoreflect.FullName) (protoreflect.Descriptor, error) {
	file, err := files.FindFileByPath(historyFile + "/" + string(name))
	if err != nil {
		return nil, err
	}
	return file.Enums().Get(0), nil
}
