package client

import (
	"cmp"
	"context"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	writv1 "writ/proto/writ/v1"
)

// ReadOptions are the options of Read. The zero value reads the state,
// linearizably.
type ReadOptions struct {
	// Query, if set, is evaluated, and its result is returned instead of the
	// state.
	Query proto.Message
	// Stale lets any replica answer, so the result may be out of date. The response reports how current the
	// replica is.
	Stale bool
	// MinVersion makes the read wait until the entity has reached this version.
	MinVersion uint64
}

// State is the answer to a Read.
type State struct {
	// State is the entity's state or the answer to the query, or nil if there is none. If its type is not
	// linked into this binary, State is an *anypb.Any that holds the encoded message.
	State   proto.Message
	Version uint64
	// LogIndex and Age say how fresh a stale read is.
	LogIndex uint64
	Age      time.Duration

	exists *bool
}

// Exists reports whether the entity has a state. It has none if it has never been used, if all its messages were
// rejected or ignored, or if it is deleted. It returns an *[Error] if a node of 0.13.0 has served the read.
func (s *State) Exists() (bool, error) {
	if s.exists == nil {
		return false, &Error{
			Reason: ReasonNotExecuted, Code: codes.Unimplemented,
			Message: "the node has not said whether the entity exists: upgrade all nodes to 0.14.0 or later",
		}
	}
	return *s.exists, nil
}

// Read returns an entity's state or the answer to a query. It retries like Submit. The error is an *[Error];
// its reason is INVALID if the query's handler refuses the query.
func (c *Client) Read(ctx context.Context, kind, id string, opts ReadOptions) (*State, error) {
	if err := checkNames(kind, id); err != nil {
		return nil, err
	}
	query, err := pack(opts.Query)
	if err != nil {
		return nil, err
	}
	req := &writv1.ReadRequest{Entity: &writv1.EntityRef{Kind: kind, Id: id}, Query: query, MinVersion: opts.MinVersion}
	if opts.Stale {
		req.Consistency = writv1.Consistency_STALE
	}
	if err := c.checkSize(req); err != nil {
		return nil, err
	}
	call := c.newCall(false, nil)
	call.read = req
	call.try = func(ctx context.Context, s writv1.EntityServiceClient, opts ...grpc.CallOption) (err error) {
		call.state, err = s.Read(ctx, req, opts...)
		return err
	}
	if !opts.Stale {
		call.entity = req.GetEntity()
	}
	err = call.run(ctx)
	resp := call.state
	c.large.Note(req, resp)
	if err != nil {
		return nil, err
	}
	return &State{
		State:    c.unpack(resp.GetState()),
		Version:  resp.GetVersion(),
		LogIndex: resp.GetLogIndex(),
		Age:      resp.GetAge().AsDuration(),
		exists:   resp.Exists,
	}, nil
}

// KeyState is the status of an idempotency key.
type KeyState = writv1.OutcomeResponse_State

// These are the states of an idempotency key. A command that is reported as NeverSeen may only be delayed,
// and can still be executed. Only Cancel prevents that.
const (
	NeverSeen = writv1.OutcomeResponse_NEVER_SEEN
	InFlight  = writv1.OutcomeResponse_IN_FLIGHT
	Executed  = writv1.OutcomeResponse_EXECUTED
	Rejected  = writv1.OutcomeResponse_REJECTED
	Expired   = writv1.OutcomeResponse_EXPIRED
	Cancelled = writv1.OutcomeResponse_CANCELLED
)

// KeyOutcome is the answer of Outcome and Cancel.
type KeyOutcome struct {
	State KeyState
	// Outcome is set if State is Executed.
	Outcome *Outcome
	// Rejected is set if State is Rejected.
	Rejected *RejectedError
}

// KeyOptions are the options of Outcome and Cancel.
type KeyOptions struct {
	// IssuedAt is when the command was first sent. If it is set and the key may have been forgotten, Outcome
	// returns Expired and Cancel is refused as EXPIRED. If it is zero, a command that is older than the
	// idempotency window may be reported as NeverSeen or Cancelled even though it was executed.
	IssuedAt time.Time
}

// Outcome returns the status of an idempotency key. The call changes nothing and is linearizable. commandType
// is the full name of the command's message type.
func (c *Client) Outcome(ctx context.Context, kind, id, key, commandType string, opts ...KeyOptions) (*KeyOutcome, error) {
	return c.keyCall(ctx, false, keyRequest(kind, id, key, commandType, opts), writv1.EntityServiceClient.Outcome)
}

// Cancel prevents a command that has not been executed from being executed later, for as long as its key is
// remembered. If the command was already executed, Cancel returns its outcome. If its reply is deferred,
// Cancel waits for the reply.
func (c *Client) Cancel(ctx context.Context, kind, id, key, commandType string, opts ...KeyOptions) (*KeyOutcome, error) {
	return c.keyCall(ctx, true, keyRequest(kind, id, key, commandType, opts), writv1.EntityServiceClient.Cancel)
}

func keyRequest(kind, id, key, commandType string, opts []KeyOptions) *writv1.OutcomeRequest {
	req := &writv1.OutcomeRequest{Entity: &writv1.EntityRef{Kind: kind, Id: id}, CommandType: commandType}
	req.IdempotencyKey, req.IdempotencyKeyBytes = keyFields(key)
	for _, o := range opts {
		if !o.IssuedAt.IsZero() {
			req.IssuedAt = timestamppb.New(o.IssuedAt)
		}
	}
	return req
}

// keyFields returns the request fields for a key. A protobuf string must be UTF-8, so any other key is sent
// as bytes.
func keyFields(key string) (text string, raw []byte) {
	if utf8.ValidString(key) {
		return key, nil
	}
	return "", []byte(key)
}

type keyMethod func(writv1.EntityServiceClient, context.Context, *writv1.OutcomeRequest, ...grpc.CallOption) (*writv1.OutcomeResponse, error)

func (c *Client) keyCall(ctx context.Context, effect bool, req *writv1.OutcomeRequest, method keyMethod) (*KeyOutcome, error) {
	if err := cmp.Or(checkNames(req.GetEntity().GetKind(), req.GetEntity().GetId()), checkUTF8("command's type", req.GetCommandType())); err != nil {
		return nil, err
	}
	var resp *writv1.OutcomeResponse
	call := c.newCall(effect, func(ctx context.Context, s writv1.EntityServiceClient, opts ...grpc.CallOption) (err error) {
		resp, err = method(s, ctx, req, opts...)
		return err
	})
	if err := call.run(ctx); err != nil {
		return nil, err
	}
	out := &KeyOutcome{State: resp.GetState()}
	stored := resp.GetOutcome()
	switch {
	case stored.GetRejection() != nil:
		a := read(status.FromProto(stored.GetRejection()))
		out.Rejected = a.rejected
		if out.Rejected == nil {
			out.Rejected = &RejectedError{Code: a.err.Code, Reason: a.err.Reason, Message: a.err.Message}
		}
		out.Rejected.Replayed = stored.GetReplayed()
		out.Rejected.Attempts = call.attempts
	case stored != nil:
		out.Outcome = c.outcome(stored, call.attempts)
	}
	return out, nil
}
