package gateway

import (
	"net/url"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/reflection/grpc_reflection_v1alpha"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"writ/base/model"
	"writ/base/rpc"
)

// registerReflection registers both versions of gRPC server reflection. Tools use it to find the message types
// of all kinds, which they need in order to build a command.
func registerReflection(server *grpc.Server, registry *model.Registry) {
	r := reflector{server: server, registry: registry}
	grpc_reflection_v1.RegisterServerReflectionServer(server, r)
	grpc_reflection_v1alpha.RegisterServerReflectionServer(server, reflection.NewServer(r.options())) // older tools use it
}

// reflector describes messages as one kind defines them. Without a kind, each name has one definition for all apps.
type reflector struct {
	server   *grpc.Server
	registry *model.Registry
	kind     string
}

func (r reflector) options() reflection.ServerOptions {
	return reflection.ServerOptions{Services: r.server, DescriptorResolver: r}
}

// ServerReflectionInfo answers for the kind that [rpc.KindHeader] names, if any.
func (r reflector) ServerReflectionInfo(stream grpc_reflection_v1.ServerReflection_ServerReflectionInfoServer) error {
	if named := metadata.ValueFromIncomingContext(stream.Context(), rpc.KindHeader); len(named) > 0 {
		r.kind, _ = url.PathUnescape(named[0]) // a malformed name is an unknown kind
		// A node that has not seen the kind's deploy would answer with another app's definition.
		if _, err := r.registry.Find(r.kind); model.ReasonOf(err) == model.NotExecuted {
			return rpc.ToStatus(err)
		}
	}
	return reflection.NewServerV1(r.options()).ServerReflectionInfo(stream)
}

// FindDescriptorByName implements protodesc.Resolver.
func (r reflector) FindDescriptorByName(name protoreflect.FullName) (protoreflect.Descriptor, error) {
	if t, err := r.registry.Types(r.kind).FindMessageByName(name); err == nil {
		return t.Descriptor(), nil
	}
	return protoregistry.GlobalFiles.FindDescriptorByName(name)
}

// FindFileByPath implements protodesc.Resolver.
func (r reflector) FindFileByPath(path string) (protoreflect.FileDescriptor, error) {
	kinds := r.registry.Load()
	for _, messages := range []model.Messages{kinds.KindMessages[r.kind], kinds.Messages} {
		for _, t := range messages {
			if file := t.Descriptor().ParentFile(); file.Path() == path {
				return file, nil
			}
		}
	}
	return protoregistry.GlobalFiles.FindFileByPath(path)
}
