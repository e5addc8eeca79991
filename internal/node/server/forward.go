package server

import (
	"context"
	"errors"
	"fmt"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/node/localnode"
	nodev1 "writ/proto/writ/node/v1"
)

// hopHeader marks an admin call that has already been forwarded. Such a call is not forwarded again, because
// two nodes that each take the other for the leader would pass it back and forth.
const hopHeader = rpc.HopHeader

// clientOf connects to a node, and returns a context that carries the caller's token. The last parameter
// names the subject of the call for error messages, such as "shard 3".
func (a *admin) clientOf(ctx context.Context, node, what string) (context.Context, nodev1.AdminServiceClient, func(), error) {
	out, err := a.forwardContext(ctx, node, what)
	if err != nil {
		return nil, nil, nil, err
	}
	addr, ok := a.node.Table.Address(node)
	if !ok {
		return nil, nil, nil, model.Errorf(model.NotExecuted, "the address of node %s is not known here: see \"writ cluster status\"", node)
	}
	conn, err := a.node.Pool.Connect(addr)
	if err != nil {
		return nil, nil, nil, model.Errorf(model.NotExecuted, "connect to node %s: %v", node, err)
	}
	return out, nodev1.NewAdminServiceClient(conn), func() { _ = conn.Close() }, nil
}

// forwardContext returns the context for forwarding a call to a node. It fails if there is no such node, or
// if the call has already been forwarded.
func (a *admin) forwardContext(ctx context.Context, node, what string) (context.Context, error) {
	if node == "" || node == a.node.ID || len(metadata.ValueFromIncomingContext(ctx, hopHeader)) > 0 {
		return nil, model.Errorf(model.NotExecuted, "%s has no leader just now: see \"writ cluster status\"", what)
	}
	out := metadata.AppendToOutgoingContext(ctx, hopHeader, a.node.ID)
	for _, value := range metadata.ValueFromIncomingContext(ctx, "authorization") {
		out = metadata.AppendToOutgoingContext(out, "authorization", value)
	}
	return out, nil
}

func forwardUnary[Req, Resp any](ctx context.Context, a *admin, shard uint32, req *Req,
	call func(nodev1.AdminServiceClient, context.Context, *Req, ...grpc.CallOption) (*Resp, error),
) (*Resp, error) {
	leader, _ := a.node.Table.Leader(shard)
	res, err := forwardTo(ctx, a, leader, shardName(shard), req, call)
	if err = a.node.noteSeal(shard, err); model.IsSealed(err) {
		return nil, rpc.ToStatus(err)
	}
	return res, err
}

func forwardToNode[Req, Resp any](ctx context.Context, a *admin, node string, req *Req,
	call func(nodev1.AdminServiceClient, context.Context, *Req, ...grpc.CallOption) (*Resp, error),
) (*Resp, error) {
	return forwardTo(ctx, a, node, "the cluster", req, call)
}

// atMetaLeader answers a call locally if this node leads the meta group, and forwards it to the leader
// otherwise.
func atMetaLeader[Req, Resp any](ctx context.Context, a *admin, req *Req,
	call func(nodev1.AdminServiceClient, context.Context, *Req, ...grpc.CallOption) (*Resp, error), here func(*localnode.Parts) (*Resp, error),
) (*Resp, error) {
	p := a.node.Parts()
	if p == nil {
		return nil, rpc.ToStatus(a.node.ErrNotFormed())
	}
	if !p.Meta.IsLeader() {
		return forwardToNode(ctx, a, p.Meta.Leader(), req, call)
	}
	res, err := here(p)
	return res, rpc.ToStatus(err)
}

func shardName(shard uint32) string { return fmt.Sprintf("shard %d", shard) }

// unreachable replaces a connection error with one that names the node. gRPC's own message has only an
// address, which an operator could mistake for that of their own connection.
func unreachable(node, what string, err error) error {
	if st := status.Convert(err); st.Code() == codes.Unavailable && len(st.Details()) == 0 {
		return rpc.ToStatus(model.Errorf(model.OutcomeUnknown, "node %s, which must answer for %s, does not respond; the operation may or may not have been carried out: see \"writ cluster status\"", node, what))
	}
	return err
}

func forwardTo[Req, Resp any](ctx context.Context, a *admin, node, what string, req *Req,
	call func(nodev1.AdminServiceClient, context.Context, *Req, ...grpc.CallOption) (*Resp, error),
) (*Resp, error) {
	ctx, client, closeConn, err := a.clientOf(ctx, node, what)
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	defer closeConn()
	res, err := call(client, ctx, req)
	if err != nil {
		return nil, unreachable(node, what, err)
	}
	return res, nil
}

func forwardStream[Req, Resp any](a *admin, out grpc.ServerStreamingServer[Resp], shard uint32, req *Req,
	call func(nodev1.AdminServiceClient, context.Context, *Req, ...grpc.CallOption) (grpc.ServerStreamingClient[Resp], error),
) error {
	leader, _ := a.node.Table.Leader(shard)
	ctx, client, closeConn, err := a.clientOf(out.Context(), leader, shardName(shard))
	if err != nil {
		return rpc.ToStatus(err)
	}
	defer closeConn()
	in, err := call(client, ctx, req)
	if err != nil {
		return unreachable(leader, shardName(shard), err)
	}
	for {
		m, err := in.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err = a.node.noteSeal(shard, err); model.IsSealed(err) {
			return rpc.ToStatus(err)
		} else if err != nil {
			return unreachable(leader, shardName(shard), err)
		}
		if err := out.Send(m); err != nil {
			return err
		}
	}
}
