package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/actors/entity"
	"writ/base/credential"
	"writ/base/model"
	"writ/base/rpc"
	writv1 "writ/proto/writ/v1"
	"writ/sharding"
)

// Client calls a cluster. It is safe for concurrent use.
type Client struct {
	cfg   Config
	nodes nodes
	next  atomic.Uint64
	// retries limits the retries of calls that have not been executed, and outcomes those of commands that may have been.
	retries, outcomes rpc.RetryBudget
	large             rpc.LargeReads
	// ownTenant is the latest that a node has named for a call that named none.
	ownTenant atomic.Pointer[string]
}

// New makes a client. It connects on first use.
func New(cfg Config) (*Client, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("client: %w", err)
	}
	c := &Client{cfg: cfg.withDefaults()}
	var err error
	if c.nodes.tokens, err = credential.NewToken(cfg.Token, cfg.TokenFile, cfg.GetToken, slog.Default()); err != nil {
		return nil, fmt.Errorf("client: the token: %w", err)
	}
	if err := c.nodes.open(c.cfg); err != nil {
		return nil, errors.Join(fmt.Errorf("client: %w", err), c.Close())
	}
	return c, nil
}

// Close closes all connections. Calls in progress fail.
func (c *Client) Close() error { return c.nodes.close() }

// first returns the index of the node that a call tries first. That is the entity's leader if the client is
// connected to it, and otherwise the next node in rotation.
func (c *Client) first(ctx context.Context, ref *writv1.EntityRef) uint64 {
	if at, ok := c.leader(ctx, ref); ok {
		return at
	}
	return c.next.Add(1) - 1
}

// leader returns the index of the entity's leader, if the client knows it. The client dials only configured
// addresses, because the addresses that nodes use among themselves may be unreachable from here.
func (c *Client) leader(ctx context.Context, ref *writv1.EntityRef) (uint64, bool) {
	routes := c.nodes.routes.Load()
	if leaders := routes.GetLeaders(); ref != nil && len(leaders) > 0 {
		tenant := cmp.Or(c.cfg.tenant(ctx), &routes.Tenant)
		shard := sharding.Locate(uint32(len(leaders)), entity.Ref{Tenant: *tenant, Kind: ref.GetKind(), ID: ref.GetId()})
		for at, e := range c.nodes.all() {
			if name := e.name.Load(); name != nil && *name == leaders[shard] {
				return uint64(at), true
			}
		}
	}
	return 0, false
}

// pick chooses the node for the next attempt. It searches the list of nodes from the given index, wrapping
// around, and takes the first one that has not failed recently. If all have, it takes the node at the given
// index. It also returns the index from which the following attempt should search.
func (c *Client) pick(at uint64) (node *endpoint, next uint64) {
	now := time.Now()
	all := c.nodes.all()
	n := uint64(len(all))
	for i := range n {
		if e := all[(at+i)%n]; !e.avoided(now) {
			return e, at + i + 1
		}
	}
	return all[at%n], at + 1
}

func (c *Config) authorize(ctx context.Context, token string) context.Context {
	if tenant := c.tenant(ctx); tenant != nil {
		ctx = metadata.AppendToOutgoingContext(ctx, rpc.TenantHeader, url.PathEscape(*tenant))
	}
	if token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
}

// Outcome is the result of an executed command.
type Outcome struct {
	// Reply is the handler's reply, or nil if there is none. If the reply's type is not linked into this
	// binary, Reply is an *anypb.Any that holds the encoded message.
	Reply proto.Message
	// Replayed is set if an earlier call with the same key executed the
	// command.
	Replayed bool
	// NotCompared is set with Replayed if the payload could not be compared with the first one, because a deploy has
	// changed the command's schema.
	NotCompared bool
	// AcceptedAt is when the command was first accepted.
	AcceptedAt time.Time
	// Version is the entity's version after the command.
	Version uint64
	// Attempts is the number of attempts that this call made.
	Attempts int
}

// SubmitOptions are the options of Submit. The zero value suits most calls.
type SubmitOptions struct {
	// IssuedAt is when this command was first sent; the default is now. Set it when the key comes from an
	// earlier call or process. If the command is so old that Writ may have forgotten its key, the retry is
	// then refused as EXPIRED instead of being executed again.
	IssuedAt time.Time
	// IfVersion executes the command only if the entity is at this version.
	IfVersion *uint64
	// NoWait makes the call return IN_FLIGHT instead of waiting, if a command with the same key is being
	// executed or has deferred its reply.
	NoWait bool
}

// Submit sends one command and retries it with the same key until it has an outcome; see the package comment.
// A command that is an *anypb.Any is sent as it is. The key may be empty if the command is declared with
// entity.AtLeastOnce. The error is a *[RejectedError] or an *[Error].
func (c *Client) Submit(ctx context.Context, kind, id, key string, command proto.Message, opts SubmitOptions) (*Outcome, error) {
	req, err := c.request(kind, id, key, command, opts)
	if err != nil {
		return nil, err
	}
	return c.submit(ctx, req)
}

// submit sends req, with retries, and returns the command's outcome.
func (c *Client) submit(ctx context.Context, req *writv1.SubmitRequest) (*Outcome, error) {
	// Send the tenant in the request as well as in the metadata, because the commands of different tenants
	// share one stream.
	req.Tenant, req.Private = c.cfg.tenant(ctx), c.cfg.Private
	if err := checkUTF8("tenant", req.GetTenant()); err != nil {
		return nil, err
	}
	k := c.newCall(true, nil)
	k.command, k.entity = req, req.GetEntity()
	k.try = func(ctx context.Context, s writv1.EntityServiceClient, opts ...grpc.CallOption) (err error) {
		k.outcome, err = s.Submit(ctx, req, opts...)
		return err
	}
	if err := k.run(ctx); err != nil {
		return nil, err
	}
	return c.outcome(k.outcome, k.attempts), nil
}

func (c *Client) request(kind, id, key string, command proto.Message, opts SubmitOptions) (*writv1.SubmitRequest, error) {
	if err := checkNames(kind, id); err != nil {
		return nil, err
	}
	packed, err := pack(command)
	if err != nil {
		return nil, err
	}
	if packed == nil {
		return nil, &Error{Reason: ReasonInvalid, Code: codes.InvalidArgument, Message: "the command is nil"}
	}
	issued := opts.IssuedAt
	if issued.IsZero() {
		issued = time.Now()
	}
	req := &writv1.SubmitRequest{
		Entity:    &writv1.EntityRef{Kind: kind, Id: id},
		Command:   packed,
		IssuedAt:  timestamppb.New(issued),
		IfVersion: opts.IfVersion,
		NoWait:    opts.NoWait,
	}
	req.IdempotencyKey, req.IdempotencyKeyBytes = keyFields(key)
	return req, c.checkSize(req)
}

// checkNames returns an error for a kind or id that protobuf cannot encode.
func checkNames(kind, id string) error {
	return cmp.Or(checkUTF8("kind", kind), checkUTF8("id", id))
}

func checkUTF8(name, value string) error {
	if utf8.ValidString(value) {
		return nil
	}
	return &Error{
		Reason: ReasonInvalid, Code: codes.InvalidArgument,
		Message: "the " + name + " must be UTF-8: encode binary ones, in hex for example",
	}
}

func (c *Client) checkSize(req proto.Message) error {
	if size := proto.Size(req); size > c.cfg.MessageMax {
		over := model.OverLimit("request", "client.MessageMax", size, c.cfg.MessageMax)
		return &Error{Reason: string(over.Reason), Code: codes.InvalidArgument, Message: over.Message, Details: over.Details}
	}
	return nil
}

func pack(m proto.Message) (*anypb.Any, error) {
	if m == nil {
		return nil, nil
	}
	if packed, ok := m.(*anypb.Any); ok {
		return packed, checkUTF8("message's type", packed.GetTypeUrl())
	}
	packed, err := anypb.New(m)
	if err != nil {
		return nil, &Error{Reason: ReasonInvalid, Code: codes.InvalidArgument, Message: "encode: " + err.Error(), Err: err}
	}
	return packed, nil
}

func (c *Client) unpack(packed *anypb.Any) proto.Message {
	if packed == nil {
		return nil
	}
	if c.cfg.Encoded {
		return packed
	}
	m, err := packed.UnmarshalNew()
	if err != nil {
		return packed // return it encoded: this binary lacks the message type, or has an older version of it
	}
	return m
}

func (c *Client) outcome(resp *writv1.SubmitResponse, attempts int) *Outcome {
	o := &Outcome{Reply: c.unpack(resp.GetReply()), Replayed: resp.GetReplayed(), NotCompared: resp.GetNotCompared(), Version: resp.GetVersion(), Attempts: attempts}
	if at := resp.GetAcceptedAt(); at != nil {
		o.AcceptedAt = at.AsTime()
	}
	return o
}
