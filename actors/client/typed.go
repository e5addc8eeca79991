package client

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/entity"
)

// Call is [Client.Submit] for a declared command, so the compiler checks the kind, the command and the reply.
// If several options are given, the last one applies. If the error is a *[TypeError], the command was
// executed, and its outcome is returned too.
func Call[S, C, R proto.Message](ctx context.Context, c *Client, declared entity.Command[S, C, R], id, key string, command C, opts ...SubmitOptions) (reply R, out *Outcome, err error) {
	if out, err = c.Submit(ctx, declared.Kind(), id, key, command, lastOf(opts)); err == nil {
		reply, err = as[R](out.Reply)
	}
	return reply, out, err
}

// Ask is [Client.Read] for a declared query.
func Ask[S, Q, R proto.Message](ctx context.Context, c *Client, declared entity.Query[S, Q, R], id string, query Q, opts ...ReadOptions) (R, *State, error) {
	return readAs[R](ctx, c, declared.Kind(), id, query, lastOf(opts))
}

// Get is [Client.Read] for the state of an entity of a declared kind.
func Get[S proto.Message](ctx context.Context, c *Client, kind entity.Name[S], id string, opts ...ReadOptions) (S, *State, error) {
	return readAs[S](ctx, c, string(kind), id, nil, lastOf(opts))
}

// Find is like [Get], and reports whether the entity exists. See [State.Exists].
func Find[S proto.Message](ctx context.Context, c *Client, kind entity.Name[S], id string, opts ...ReadOptions) (state S, found bool, err error) {
	state, read, err := Get(ctx, c, kind, id, opts...)
	if err == nil {
		found, err = read.Exists()
	}
	return state, found, err
}

func readAs[M proto.Message](ctx context.Context, c *Client, kind, id string, query proto.Message, opts ReadOptions) (m M, state *State, err error) {
	opts.Query = query
	if state, err = c.Read(ctx, kind, id, opts); err == nil {
		m, err = as[M](state.State)
	}
	return m, state, err
}

// TypeError means that a call succeeded, but returned a different message type than was declared. This
// happens if the nodes run another version of the kind, or if another version stored the reply. [IsUnknown]
// reports true for it, so that callers do not retry with a new key, which would execute the command twice.
type TypeError struct{ Got, Want string }

func (e *TypeError) Error() string {
	return fmt.Sprintf("the call has succeeded, but its answer, a %s, cannot be read as the declared %s: caller and nodes have different versions of the kind", e.Got, e.Want)
}

func as[M proto.Message](answer proto.Message) (M, error) {
	m, ok := answer.(M)
	if ok || answer == nil {
		return m, nil
	}
	got := proto.MessageName(answer)
	if packed, ok := answer.(*anypb.Any); ok {
		got = packed.MessageName()
	}
	return m, &TypeError{Got: string(got), Want: string(proto.MessageName(m))}
}

func lastOf[O any](opts []O) (o O) {
	if len(opts) > 0 {
		o = opts[len(opts)-1]
	}
	return o
}
