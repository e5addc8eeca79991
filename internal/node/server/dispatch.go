package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// call is an authorized call that can run on this node or on another.
type call struct {
	auth.Method
	request any
	here    func() error
	there   func(context.Context, *grpc.ClientConn) error
}

// Interceptors returns the interceptors that run each call at the place that package auth lists for its method, and
// convert its error to a status. They must follow the interceptors that authorize it.
func (s *Server) Interceptors() []grpc.ServerOption {
	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(s.unary), grpc.ChainStreamInterceptor(s.stream)}
}

func (s *Server) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	method := auth.MethodOf(info.FullMethod)
	if method.Place == auth.AnyNode { // clients' calls come this way, so it allocates nothing
		res, err := handler(ctx, req)
		return res, asStatus(err)
	}
	var res any
	err := s.dispatch(ctx, call{
		Method: method, request: req,
		here: func() (err error) {
			res, err = handler(ctx, req)
			return err
		},
		there: func(ctx context.Context, conn *grpc.ClientConn) error {
			_, response := messagesOf(info.FullMethod)
			res = response.New().Interface()
			return conn.Invoke(ctx, info.FullMethod, req, res)
		},
	})
	return res, asStatus(err)
}

func (s *Server) stream(service any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	method := auth.MethodOf(info.FullMethod)
	if method.Place == auth.AnyNode {
		return handler(service, stream)
	}
	request, _ := messagesOf(info.FullMethod)
	begun := &begunStream{ServerStream: stream, node: s, first: request.New().Interface()}
	if err := stream.RecvMsg(begun.first); err != nil {
		return err
	}
	return asStatus(s.dispatch(stream.Context(), call{
		Method: method, request: begun.first,
		here:  func() error { return handler(service, begun) },
		there: func(ctx context.Context, conn *grpc.ClientConn) error { return relay(ctx, conn, info, begun) },
	}))
}

// dispatch runs a call at its method's place.
func (s *Server) dispatch(ctx context.Context, c call) error {
	switch named, _ := c.request.(interface{ GetNode() string }); {
	case c.Place.Named() && named.GetNode() != "" && named.GetNode() != s.ID:
		return s.forwardToNamed(ctx, named.GetNode(), c)
	case c.Place != auth.NamedNode && s.Parts() == nil:
		return s.ErrNotFormed()
	case c.Place == auth.MetaLeader && !s.member.Meta.IsLeader():
		return s.forward(ctx, s.member.Meta.Leader(), "the cluster", c)
	case c.Place == auth.ShardLeader, c.Place == auth.NamedReplica && named.GetNode() == "":
		return s.atLeader(ctx, shardOf(c.request), c)
	case c.Place == auth.EntityOwner:
		_, err := atOwner(ctx, s, entityOf(c.request), func(shard uint32) (any, error) { return nil, s.atLeader(ctx, shard, c) })
		return err
	}
	return c.here()
}

// backupRequest is a request about the history of one shard.
type backupRequest interface{ GetOf() *nodev1.ShardHistory }

func shardOf(request any) uint32 {
	if r, ok := request.(backupRequest); ok {
		return r.GetOf().GetShard()
	}
	return request.(interface{ GetShard() uint32 }).GetShard()
}

func entityOf(request any) model.Ref {
	if r, ok := request.(interface{ GetLane() *nodev1.LaneName }); ok {
		return model.RefOf(r.GetLane().GetSource())
	}
	return model.RefOf(request.(interface{ GetEntity() *recordv1.Ref }).GetEntity())
}

// atLeader runs a call on the leader of a shard. For a shard that has split, it returns [model.ErrSealed].
func (s *Server) atLeader(ctx context.Context, shard uint32, c call) error {
	led, err := s.member.leading(shard)
	// A backup may have learned of the shard from a newer shard map than this node has.
	if r, ok := c.request.(backupRequest); ok && model.ReasonOf(err) == model.Invalid && r.GetOf().GetClusterId() == s.ClusterID() {
		return model.Errorf(model.NotExecuted, "node %s does not know shard %d yet", s.ID, shard)
	}
	if err != nil {
		return err
	}
	if led != nil {
		return s.noteSeal(shard, c.here())
	}
	leader, _ := s.Table.Leader(shard)
	return s.noteSeal(shard, s.forward(ctx, leader, fmt.Sprintf("shard %d", shard), c))
}

// forwardToNamed forwards a call to the node that its request names. Only a person can have misspelled that name.
func (s *Server) forwardToNamed(ctx context.Context, node string, c call) error {
	_, seen := s.Gossip.Lookup(node)
	if meta := s.CurrentMeta(); meta != nil && meta.GetNodes()[node] == nil && !seen && c.Permission != auth.ManageBackups {
		return model.Errorf(model.Invalid, `there is no node %q: see "writ cluster nodes"`, rpc.ShortText(node, 64))
	}
	return s.forward(ctx, node, "itself", c)
}

// forward runs a call on another node, which checks the caller's token again. The subject says in error messages what
// that node answers for, such as "shard 3". A call is forwarded only once, because two nodes that each take the
// other for the leader would pass it back and forth.
func (s *Server) forward(ctx context.Context, node, subject string, c call) error {
	if node == "" || node == s.ID || len(metadata.ValueFromIncomingContext(ctx, rpc.HopHeader)) > 0 {
		return model.Errorf(model.NotExecuted, `%s has no leader just now: see "writ cluster status"`, subject)
	}
	conn, release, err := s.Pool.ForOperator(node, c.Permission)
	if err != nil {
		return err
	}
	defer release()
	header := metadata.MD{rpc.HopHeader: {s.ID}, "authorization": metadata.ValueFromIncomingContext(ctx, "authorization")}
	err = c.there(metadata.NewOutgoingContext(ctx, header), conn)
	st := status.Convert(err)
	closed := st.Code() == codes.Canceled && ctx.Err() == nil // the pool closes the connections of a link that has broken
	// An operator could mistake gRPC's own message for one about their own connection.
	if (closed || st.Code() == codes.Unavailable) && len(st.Details()) == 0 {
		return model.Errorf(model.OutcomeUnknown, "node %s, which must answer for %s, does not respond; "+
			`the operation may or may not have been carried out: see "writ cluster status"`, node, subject)
	}
	return err
}

// invoke returns the function that makes a unary call on another node.
func invoke(method string, request, response any) func(context.Context, *grpc.ClientConn) error {
	return func(ctx context.Context, conn *grpc.ClientConn) error {
		return conn.Invoke(ctx, method, request, response)
	}
}

// relay opens a stream on another node, and copies the messages between it and the caller's stream.
func relay(ctx context.Context, conn *grpc.ClientConn, info *grpc.StreamServerInfo, caller *begunStream) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	callee, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: info.IsClientStream}, info.FullMethod)
	if err != nil {
		return err
	}
	request, response := messagesOf(info.FullMethod)
	_ = callee.SendMsg(caller.first) // RecvMsg reports why it has failed
	if info.IsClientStream {
		// Go on receiving after the other node has finished. Its last responses may still be on their way to the caller,
		// who renews its token meanwhile.
		go func() {
			for m := request.New().Interface(); caller.ServerStream.RecvMsg(m) == nil; m = request.New().Interface() {
				_ = callee.SendMsg(m)
			}
		}()
	}
	for {
		m := response.New().Interface()
		err := callee.RecvMsg(m)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = caller.SendMsg(m)
		}
		if err != nil {
			return err
		}
	}
}

// begunStream is a stream whose first request has been read to find its place.
type begunStream struct {
	grpc.ServerStream
	node  *Server
	first proto.Message // nil once RecvMsg has delivered it
}

func (s *begunStream) RecvMsg(m any) error {
	if s.first == nil {
		return s.ServerStream.RecvMsg(m)
	}
	proto.Merge(m.(proto.Message), s.first)
	s.first = nil
	return nil
}

// SendMsg ends the copy of a shard when the node stops, because the shutdown would otherwise wait for it.
func (s *begunStream) SendMsg(m any) error {
	if _, isCopy := m.(*nodev1.CopyShardResponse); isCopy && s.node.Stopping() {
		return model.Errorf(model.NotExecuted, "node %s is stopping", s.node.ID)
	}
	return s.ServerStream.SendMsg(m)
}

// messagesOf returns the message types of a method. The lookups cannot fail, because the method is registered.
func messagesOf(method string) (request, response protoreflect.MessageType) {
	found, _ := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(method[1:], "/", ".")))
	described := found.(protoreflect.MethodDescriptor)
	request, _ = protoregistry.GlobalTypes.FindMessageByName(described.Input().FullName())
	response, _ = protoregistry.GlobalTypes.FindMessageByName(described.Output().FullName())
	return request, response
}

// asStatus converts an error to a gRPC status, unless it is one, as is the answer of another node.
func asStatus(err error) error {
	if _, ok := err.(interface{ GRPCStatus() *status.Status }); ok {
		return err
	}
	return rpc.ToStatus(err)
}
