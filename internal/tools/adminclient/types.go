package adminclient

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/apps/schema"
	"writ/actors/apps/stored"
	"writ/base/commandjson"
	"writ/base/rpc"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// Schemas asks a cluster for the message types of its kinds. It is not safe for concurrent use.
type Schemas struct {
	ctx    context.Context //nolint:containedctx // protojson asks without one; it is that of the subcommand
	conn   *Conn
	byKind map[string]*Types
	// unreachable caches the error from connecting, so that later lookups do not wait again.
	unreachable error
	// history asks a node for the history of the schemas, once. It returns nil if there is none to be had.
	history func() *schema.History
}

// Types resolves the message types of one kind by name. It asks a node through gRPC server reflection, unless the
// kind is compiled and this binary has the type. It is not safe for concurrent use.
type Types struct {
	*Schemas
	protoregistry.ExtensionTypeResolver // only this binary's
	kind                                string
	// files holds the file descriptors received from nodes, by path. The field "described" holds the types
	// that were built from them.
	files     map[string]*descriptorpb.FileDescriptorProto
	described *dynamicpb.Types
	// unknown caches the type names that the node did not know. Otherwise an input file that uses such a name
	// on every line would cause one request per line.
	unknown map[protoreflect.FullName]bool
}

// maxKindName is the length of the longest name that a kind can have.
const maxKindName = 64

// Of returns the types of the messages that a kind stores, handles or has emitted.
func (m *Schemas) Of(kind string) *Types {
	if len(kind) > maxKindName { // it might not fit into a header
		kind = ""
	}
	if m.byKind[kind] == nil {
		m.byKind[kind] = &Types{
			Schemas: m, ExtensionTypeResolver: protoregistry.GlobalTypes, kind: kind, files: map[string]*descriptorpb.FileDescriptorProto{},
			described: dynamicpb.NewTypes(new(protoregistry.Files)), unknown: map[protoreflect.FullName]bool{},
		}
	}
	return m.byKind[kind]
}

// Schemas returns the schemas of the cluster's kinds, which are fetched when they are needed.
func (c *Cluster) Schemas(ctx context.Context) *Schemas {
	return c.Conn(AnswersReflection).Schemas(ctx)
}

// Schemas is like [Cluster.Schemas], but asks the node of this connection.
func (c *Conn) Schemas(ctx context.Context) *Schemas {
	m := &Schemas{ctx: ctx, conn: c, byKind: map[string]*Types{}}
	m.history = sync.OnceValue(func() *schema.History {
		if m.connect() != nil {
			return nil
		}
		// The token may lack the permission. Reflection then stands in.
		res, err := nodev1.NewAdminServiceClient(m.conn).GetSchemaHistory(ctx, &nodev1.GetSchemaHistoryRequest{})
		if err != nil {
			return nil
		}
		return schema.Load(res.GetHistory())
	})
	return m
}

// History returns the history of the cluster's schemas, or nil if the node does not give it.
func (m *Schemas) History() *schema.History { return m.history() }

// Stored returns the types of the kind's data. They come from its history, otherwise from a node's binary,
// and only otherwise from this binary, which may be of any version.
func (m *Types) Stored() stored.Types {
	return stored.Types{Types: nodeFirst{m}, History: m.history(), Kind: m.kind}
}

type nodeFirst struct{ *Types }

func (m nodeFirst) FindMessageByName(name protoreflect.FullName) (protoreflect.MessageType, error) {
	if mt, err := m.remote(name); err == nil {
		return mt, nil
	}
	return m.Types.FindMessageByName(name)
}

func (m *Schemas) connect() error {
	if m.unreachable == nil {
		m.unreachable = m.conn.Connect(m.ctx)
	}
	return m.unreachable
}

// FindMessageByName implements protoregistry.MessageTypeResolver.
func (m *Types) FindMessageByName(name protoreflect.FullName) (protoreflect.MessageType, error) {
	if mt, err := protoregistry.GlobalTypes.FindMessageByName(name); err == nil && !m.appDefines(name) {
		return mt, nil
	}
	return m.remote(name)
}

// appDefines reports whether the kind belongs to an app that has its own copy of one of this binary's messages.
func (m *Types) appDefines(name protoreflect.FullName) bool {
	if strings.HasPrefix(string(name), "writ.") || name.Parent() == "google.protobuf" {
		return false
	}
	_, program := m.history().Kind(m.kind)
	return program != schema.Compiled && m.history().Message(m.kind, name) != nil
}

// Deployed returns the descriptor of a message type as a node's binary defines it, or nil if that binary
// lacks the type.
func (m *Types) Deployed(name protoreflect.FullName) (protoreflect.MessageDescriptor, error) {
	t, err := m.remote(name)
	if IsUnknownType(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return t.Descriptor(), nil
}

// remote returns a message type as a node's binary defines it.
func (m *Types) remote(name protoreflect.FullName) (protoreflect.MessageType, error) {
	if mt, err := m.described.FindMessageByName(name); err == nil {
		return mt, nil
	}
	if m.unknown[name] {
		return nil, &unknownTypeError{name}
	}
	if err := m.ask(name); err != nil {
		if IsUnknownType(err) {
			m.unknown[name] = true
		}
		return nil, err
	}
	return m.described.FindMessageByName(name)
}

// FindMessageByURL implements protoregistry.MessageTypeResolver.
func (m *Types) FindMessageByURL(url string) (protoreflect.MessageType, error) {
	return m.FindMessageByName(protoreflect.FullName(url[strings.LastIndexByte(url, '/')+1:]))
}

// unknownTypeError reports a message type that neither this binary nor the node knows.
type unknownTypeError struct{ name protoreflect.FullName }

func (e *unknownTypeError) Error() string {
	return fmt.Sprintf("message type %q is known neither to this binary nor to the node; give its full name, e.g. writ.account.v1.Deposit", e.name)
}

// ask fetches a message's descriptors from a node, or from another one if that is starting or cut off.
func (m *Types) ask(name protoreflect.FullName) error {
	if !name.IsValid() {
		return &unknownTypeError{name}
	}
	if err := m.connect(); err != nil {
		return err
	}
	ctx := m.ctx
	if m.kind != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, rpc.KindHeader, url.PathEscape(m.kind))
	}
	var files [][]byte
	err := m.conn.invoke(ctx, true, func(n *nodeConn) (err error) {
		files, err = describe(ctx, n, name)
		return err
	})
	if err != nil {
		return err
	}
	for _, text := range files {
		file := new(descriptorpb.FileDescriptorProto)
		if err := proto.Unmarshal(text, file); err != nil {
			return fmt.Errorf("description of %s: %w", name, err)
		}
		m.files[file.GetName()] = file
	}
	set := new(descriptorpb.FileDescriptorSet)
	for _, file := range m.files {
		set.File = append(set.File, file)
	}
	made, err := protodesc.NewFiles(set)
	if err != nil {
		return fmt.Errorf("description of %s: %w", name, err)
	}
	m.described = dynamicpb.NewTypes(made)
	return nil
}

// AnswersReflection is a [Probe] that accepts a node if it answers gRPC server reflection requests.
func AnswersReflection(ctx context.Context, conn grpc.ClientConnInterface) error {
	_, err := exchange(ctx, conn, &reflectionv1.ServerReflectionRequest{
		MessageRequest: &reflectionv1.ServerReflectionRequest_ListServices{},
	})
	return err
}

// describe fetches the file that defines a message, and all files that it imports.
func describe(ctx context.Context, conn grpc.ClientConnInterface, name protoreflect.FullName) ([][]byte, error) {
	res, err := exchange(ctx, conn, &reflectionv1.ServerReflectionRequest{
		MessageRequest: &reflectionv1.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: string(name)},
	})
	if err != nil {
		return nil, err
	}
	if files := res.GetFileDescriptorResponse().GetFileDescriptorProto(); len(files) > 0 {
		return files, nil
	}
	return nil, &unknownTypeError{name}
}

func exchange(ctx context.Context, conn grpc.ClientConnInterface, req *reflectionv1.ServerReflectionRequest) (*reflectionv1.ServerReflectionResponse, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // ends the stream
	stream, err := reflectionv1.NewServerReflectionClient(conn).ServerReflectionInfo(ctx)
	if err != nil {
		return nil, err
	}
	if err := stream.Send(req); err != nil {
		// Get the real error from Recv, because Send reports only that the stream has ended.
		_, err = stream.Recv()
		return nil, err
	}
	return stream.Recv()
}

// JSON is like [MessageJSON], for a message that the cluster has stored. It shows every field that is set,
// also one that no schema names.
func (m *Types) JSON(message proto.Message) json.RawMessage {
	if message == nil {
		return nil
	}
	if j, err := m.Stored().JSON(message, protojson.MarshalOptions{UseProtoNames: true, EmitUnpopulated: true}); err == nil {
		return j.Whole()
	}
	return MessageJSON(message)
}

// Payload formats a stored message as short JSON, or as base64 if its type is unknown.
func (m *Types) Payload(p *recordv1.Payload) string {
	if j, err := m.Stored().JSON(&anypb.Any{TypeUrl: p.GetType(), Value: p.GetData()}, protojson.MarshalOptions{UseProtoNames: true}); err == nil {
		return string(j.Whole())
	}
	return base64.StdEncoding.EncodeToString(p.GetData())
}

// MessageJSON formats a message as JSON with its proto field names, the same form in which users write
// commands. A nil message becomes null.
func MessageJSON(m proto.Message) json.RawMessage {
	if m == nil {
		return nil
	}
	text, err := commandjson.Marshal(protojson.MarshalOptions{UseProtoNames: true, EmitUnpopulated: true}, m)
	if packed, ok := m.(*anypb.Any); err != nil && ok {
		// The type is unknown, so show its name and bytes.
		text, err = json.Marshal(map[string]any{"@type": packed.GetTypeUrl(), "value": packed.GetValue()})
	}
	if err != nil {
		text, _ = json.Marshal(err.Error())
	}
	return text
}

// IsUnknownType reports whether err means that neither this binary nor the node knows a message type.
func IsUnknownType(err error) bool {
	_, ok := errors.AsType[*unknownTypeError](err)
	return ok
}
