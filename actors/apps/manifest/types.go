package manifest

import (
	"regexp"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"writ/base/fieldtype"
	appv1 "writ/proto/writ/app/v1"
	schemav1 "writ/proto/writ/schema/v1"
)

// conditional matches a comment such as /*writ import "x.proto"; */, whose content is compiled. The libraries write
// the options of writ.schema.v1 in such comments. That must not change, because it is part of the hashes
// of deployed manifests.
var conditional = regexp.MustCompile(`/\*writ ([^*]*)\*/`)

const optionsPath = "writ/schema/v1/options.proto"

// dropOptionsImport removes the import of the options, which deployed manifests lack. The options themselves stay.
func dropOptionsImport(file *descriptorpb.FileDescriptorProto) {
	at := slices.Index(file.GetDependency(), optionsPath)
	if at < 0 {
		return
	}
	file.Dependency = slices.Delete(file.Dependency, at, at+1)
	file.PublicDependency = slices.DeleteFunc(file.PublicDependency, func(i int32) bool { return int(i) == at })
	for i, index := range file.GetPublicDependency() {
		if int(index) > at {
			file.PublicDependency[i]--
		}
	}
}

func (a *App) descriptors() (all []protoreflect.MessageDescriptor) {
	for _, t := range a.Messages {
		all = append(all, t.Descriptor())
	}
	return all
}

// HasTypes reports whether any of the app's fields has an option of writ.schema.v1.
func (a *App) HasTypes() bool { return len(fieldtype.Declared(a.descriptors()...)) > 0 }

// HasGivenOrRenamedFields reports whether any of the app's fields has the option "given" or "former_names".
func (a *App) HasGivenOrRenamedFields() bool {
	return slices.ContainsFunc(fieldtype.Declared(a.descriptors()...), func(f protoreflect.FieldDescriptor) bool {
		return fieldtype.Of(f).GetGiven() || len(fieldtype.Of(f).GetFormerNames()) > 0
	})
}

// LibraryDeclaresTypes reports whether the manifest comes from a library that derives those options from the code.
func (a *App) LibraryDeclaresTypes() bool {
	return slices.ContainsFunc(a.descriptors(), func(d protoreflect.MessageDescriptor) bool {
		return proto.HasExtension(d.ParentFile().Options(), schemav1.E_DeclaresTypes)
	})
}

// WithoutTypes returns a copy of a stored manifest without the options of writ.schema.v1.
func WithoutTypes(m *appv1.Manifest) *appv1.Manifest {
	m = proto.CloneOf(m)
	editFiles(m, func(file *descriptorpb.FileDescriptorProto) {
		file.Options = withoutOption(file.GetOptions(), schemav1.E_DeclaresTypes)
	}, func(message *descriptorpb.DescriptorProto) {
		for _, f := range message.GetField() {
			f.Options = withoutOption(f.GetOptions(), schemav1.E_Field)
		}
	})
	return m
}

func withoutOption[M proto.Message](options M, option protoreflect.ExtensionType) (none M) {
	if proto.HasExtension(options, option) {
		proto.ClearExtension(options, option)
	}
	if proto.Size(options) == 0 {
		return none
	}
	return options
}

// editFiles changes each file and message in a manifest's descriptors. It leaves malformed descriptors, which
// [Load] reports.
func editFiles(m *appv1.Manifest, editFile func(*descriptorpb.FileDescriptorProto), editMessage func(*descriptorpb.DescriptorProto)) {
	set := &descriptorpb.FileDescriptorSet{}
	if proto.Unmarshal(m.GetDescriptors(), set) != nil {
		return
	}
	var visit func([]*descriptorpb.DescriptorProto)
	visit = func(messages []*descriptorpb.DescriptorProto) {
		for _, message := range messages {
			editMessage(message)
			visit(message.GetNestedType())
		}
	}
	for _, file := range set.GetFile() {
		editFile(file)
		visit(file.GetMessageType())
	}
	m.Descriptors, _ = proto.MarshalOptions{Deterministic: true}.Marshal(set) // it has just been decoded
}
