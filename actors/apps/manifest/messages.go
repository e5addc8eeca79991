package manifest

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	sinkv1 "writ/proto/writ/sink/v1"
)

const anyName = "google.protobuf.Any"

// builtInFiles returns the files that a manifest may import without including them.
func builtInFiles() []protoreflect.FileDescriptor {
	return []protoreflect.FileDescriptor{
		anypb.File_google_protobuf_any_proto, durationpb.File_google_protobuf_duration_proto, emptypb.File_google_protobuf_empty_proto,
		fieldmaskpb.File_google_protobuf_field_mask_proto, structpb.File_google_protobuf_struct_proto,
		timestamppb.File_google_protobuf_timestamp_proto, wrapperspb.File_google_protobuf_wrappers_proto, sinkv1.File_writ_sink_v1_sink_proto,
	}
}

func builtInFile(path string) protoreflect.FileDescriptor {
	for _, file := range builtInFiles() {
		if file.Path() == path {
			return file
		}
	}
	return nil
}

func builtInMessage(name protoreflect.FullName) protoreflect.MessageType {
	t, err := protoregistry.GlobalTypes.FindMessageByName(name)
	if err != nil || name == anyName || builtInFile(t.Descriptor().ParentFile().Path()) == nil {
		return nil
	}
	return t
}

// compile turns proto sources into an encoded FileDescriptorSet. It reads no files.
func compile(sources map[string]string) ([]byte, error) {
	sources = maps.Clone(sources)
	for path, text := range sources {
		sources[path] = conditional.ReplaceAllString(text, "$1")
	}
	given := &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(sources)}
	compiler := protocompile.Compiler{MaxParallelism: 1, Resolver: protocompile.ResolverFunc(func(path string) (protocompile.SearchResult, error) {
		if file := builtInFile(path); file != nil {
			return protocompile.SearchResult{Desc: file}, nil
		}
		if file, err := protoregistry.GlobalFiles.FindFileByPath(path); path == optionsPath || path == descriptorpb.File_google_protobuf_descriptor_proto.Path() {
			return protocompile.SearchResult{Desc: file}, err
		}
		return given.FindFileByPath(path)
	})}
	compiled, err := compiler.Compile(context.Background(), slices.Sorted(maps.Keys(sources))...)
	if err != nil {
		return nil, err
	}
	var files []protoreflect.FileDescriptor
	for _, file := range compiled {
		files = append(files, file)
	}
	return encodeFiles(files)
}

// encodeFiles returns an encoded FileDescriptorSet with the files and their imports, except the built-in ones.
func encodeFiles(files []protoreflect.FileDescriptor) ([]byte, error) {
	set, seen := &descriptorpb.FileDescriptorSet{}, map[string]bool{}
	var add func(protoreflect.FileDescriptor)
	add = func(file protoreflect.FileDescriptor) {
		if seen[file.Path()] || builtInFile(file.Path()) != nil || file.Path() == optionsPath {
			return
		}
		seen[file.Path()] = true
		for i := range file.Imports().Len() {
			add(file.Imports().Get(i).FileDescriptor)
		}
		described := protodesc.ToFileDescriptorProto(file)
		described.SourceCodeInfo = nil
		dropOptionsImport(described)
		set.File = append(set.File, described)
	}
	for _, file := range files {
		add(file)
	}
	return proto.MarshalOptions{Deterministic: true}.Marshal(set)
}

// messagesOf returns the message types of an encoded FileDescriptorSet. Each file in the set must come after
// the files that it imports.
func messagesOf(descriptors []byte) (map[protoreflect.FullName]protoreflect.MessageType, error) {
	set, files := &descriptorpb.FileDescriptorSet{}, &protoregistry.Files{}
	if err := proto.Unmarshal(descriptors, set); err != nil {
		return nil, err
	}
	for _, file := range builtInFiles() {
		if err := files.RegisterFile(file); err != nil {
			return nil, err
		}
	}
	types := map[protoreflect.FullName]protoreflect.MessageType{}
	for _, described := range set.GetFile() {
		if builtInFile(described.GetName()) != nil {
			continue
		}
		dropOptionsImport(described)
		file, err := protodesc.NewFile(described, files)
		if err != nil {
			return nil, err
		}
		if file.Syntax() != protoreflect.Proto3 || file.Extensions().Len() > 0 {
			return nil, fmt.Errorf(`file %s: use syntax = "proto3", without extensions`, file.Path())
		}
		if err := files.RegisterFile(file); err != nil {
			return nil, err
		}
		if err := addMessages(types, file.Messages()); err != nil {
			return nil, err
		}
	}
	return types, nil
}

func addMessages(types map[protoreflect.FullName]protoreflect.MessageType, messages protoreflect.MessageDescriptors) error {
	for i := range messages.Len() {
		d := messages.Get(i)
		for j := range d.Fields().Len() {
			if f := d.Fields().Get(j); f.Message() != nil && f.Message().FullName() == anyName {
				return fmt.Errorf("field %s is a %s, which workers lack: use a oneof", f.FullName(), anyName)
			}
		}
		if !d.IsMapEntry() {
			types[d.FullName()] = dynamicpb.NewMessageType(d)
		}
		if err := addMessages(types, d.Messages()); err != nil {
			return err
		}
	}
	return nil
}
