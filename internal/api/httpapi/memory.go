package httpapi

import (
	"context"
	"errors"

	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/apps/stored"
	"writ/base/model"
	"writ/base/rpc"
	"writ/base/wire"
	writv1 "writ/proto/writ/v1"
)

// This file reserves the memory for converting messages from and to JSON. An answer holds it until it is written.

const (
	// largeJSON is the memory from which a conversion reserves it.
	largeJSON = 256 << 10
	// base64Factor is the memory for writing a message in the encoding protobuf, as a multiple of its size.
	base64Factor = 5
)

// conversion is the need for memory of one request or answer.
type conversion struct {
	owner model.Ref
	// held is the size of the encoded messages, which stay in memory while the conversion waits.
	held   int64
	needed int64
}

func (c *call) owner() model.Ref { return model.Ref{Tenant: c.caller.Tenant, Kind: c.entity.GetKind()} }

// conversionOf estimates the memory for writing a kind's messages. They may be nil.
func (a *API) conversionOf(owner model.Ref, as encoding, messages ...*anypb.Any) conversion {
	c := conversion{owner: owner}
	for _, m := range messages {
		c.held += int64(len(m.GetValue()))
	}
	if as == protobufEncoding || c.held < wire.Tiny {
		c.needed = base64Factor * c.held
		return c
	}
	types := stored.TypesOf(a.cfg.Registry, owner.Kind)
	for _, m := range messages {
		c.needed += types.Memory(m)
	}
	return c
}

func releaseNothing() {}

// reserve waits for the memory of a conversion, which runs alone if it needs more than there is.
func (a *API) reserve(ctx context.Context, c conversion) (release func(), err error) {
	if c.needed < largeJSON || a.cfg.Reserve == nil {
		return releaseNothing, nil
	}
	a.waiting.Add(c.held)
	defer a.waiting.Add(-c.held)
	if release, err = a.cfg.Reserve(ctx, c.owner, c.needed); err != nil {
		return nil, model.Errorf(model.NotExecuted, "the node has had no memory free for converting the message to or from JSON: retry")
	}
	return release, nil
}

// mayWait reports whether there is room for a conversion's messages among those that wait.
func (a *API) mayWait(c conversion) bool {
	waiting := a.waiting.Load()
	return c.needed < largeJSON || waiting == 0 || waiting+c.held <= a.cfg.Limits.InFlightBytes
}

// reserveForReply is like reserve for the reply of a command, which has been executed whatever happens here.
func (a *API) reserveForReply(ctx context.Context, c *call, res *writv1.SubmitResponse) (release func(), err error) {
	if release, err = a.reserve(ctx, a.conversionOf(c.owner(), c.encoding, res.GetReply())); err != nil {
		return nil, model.Errorf(model.OutcomeUnknown, "the node has had no memory free for the command's reply: retry with the same key")
	}
	return release, nil
}

// readReserved reads an entity, and reserves the memory for the answer. If too many answers wait for theirs, it waits
// without its own, and then reads again.
func (a *API) readReserved(ctx context.Context, c *call, req *writv1.ReadRequest) (_ *writv1.ReadResponse, release func(), err error) {
	res, err := a.cfg.Service.Read(ctx, req)
	if err != nil {
		return nil, nil, rpc.FromStatus(ctx, err, true)
	}
	need := a.conversionOf(c.owner(), c.encoding, res.GetState())
	if a.mayWait(need) {
		release, err = a.reserve(ctx, need)
		return res, release, err
	}
	need.held = 0
	if release, err = a.reserve(ctx, need); err != nil {
		return nil, nil, err
	}
	if res, err = a.cfg.Service.Read(ctx, req); err != nil {
		release()
		return nil, nil, rpc.FromStatus(ctx, err, true)
	}
	return res, release, nil
}

// reserveForPage is like reserve for the messages that a search has found. It refuses the search if too many answers
// wait. Searching again could deadlock, because a change stream holds a search's memory while it waits here.
func (a *API) reserveForPage(ctx context.Context, s search, messages []*anypb.Any) (release func(), err error) {
	need := a.conversionOf(s.owner(), s.encoding(), messages...)
	if !a.mayWait(need) {
		return nil, model.Overload("gateway.InFlightBytes", a.cfg.Limits.InFlightBytes, "too many large answers wait to be converted to JSON on this node")
	}
	return a.reserve(ctx, need)
}

func (s search) owner() model.Ref { return model.Ref{Tenant: s.tenant, Kind: s.kind} }

// messagesOf returns one message of each item.
func messagesOf[T any](items []T, get func(T) *anypb.Any) []*anypb.Any {
	messages := make([]*anypb.Any, len(items))
	for i, item := range items {
		messages[i] = get(item)
	}
	return messages
}

// recall answers a command whose JSON is too large to decode, if its key has an outcome. A node with more memory may
// have executed it. In any other case, it returns the refusal.
func (a *API) recall(ctx context.Context, c *call, refusal error) (*writv1.SubmitResponse, error) {
	e, ok := errors.AsType[*model.Error](refusal)
	if !ok || e.Reason != model.TooLarge || e.Details["limit"] != "gateway.InFlightBytes" || c.key == "" {
		return nil, refusal
	}
	res, err := a.cfg.Service.Outcome(ctx, &writv1.OutcomeRequest{Entity: c.entity, IdempotencyKey: c.key, CommandType: c.message, IssuedAt: c.issuedAt})
	err = rpc.FromStatus(ctx, err, true)
	switch reason := model.ReasonOf(err); {
	case err != nil && reason != model.Invalid && reason != model.Denied:
		return nil, err
	case res.GetState() == writv1.OutcomeResponse_IN_FLIGHT:
		return nil, model.Errorf(model.InFlight, "a command with this key is being executed: ask for its outcome")
	case res.GetState() == writv1.OutcomeResponse_EXPIRED:
		return nil, model.Errorf(model.Expired, "the command's key may have been forgotten: whether it executed is not known")
	case res.GetOutcome() == nil:
		return nil, refusal
	}
	res.Outcome.NotCompared = true
	return res.GetOutcome(), nil
}
