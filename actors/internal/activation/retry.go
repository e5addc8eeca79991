package activation

import (
	"cmp"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors/entity"
	"writ/actors/internal/admission"
	"writ/base/fieldtype"
	"writ/base/model"
	"writ/base/wire"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

// A command that the kind's current version refuses may be the retry of one that an earlier version has
// executed. Its idempotency key is therefore looked up before the refusal is returned.

// asRetry returns a command that can only be replayed, or nil if it cannot have a stored key. It decodes the
// payload with every field that it has had. If that fails, the payload cannot be compared.
func (n *Node) asRetry(body *writv1.SubmitRequest, keyName string, refusal error) *submit {
	key := keyOf(body)
	if _, err := parseIssuedAt(body.GetIssuedAt()); err != nil || keyName == "" || key == "" || len(key) > n.cfg.Limits.Key {
		return nil
	}
	s := &submit{
		id: keyID{keyName, key}, handler: new(model.Handler), refusal: refusal,
		issued: body.GetIssuedAt(), noWait: body.GetNoWait(), tag: body.GetTag(),
	}
	if history := n.cfg.Registry.History; history != nil {
		s.command = n.toCompare(history.Message(body.GetEntity().GetKind(), protoreflect.FullName(typeName(body.GetCommand()))), body.GetCommand().GetValue())
	}
	return s
}

// toCompare returns a refused command for a comparison with its key's fingerprint. It returns nil if the type is nil or
// does not fit, or if the command would need too much memory.
func (n *Node) toCompare(of protoreflect.MessageDescriptor, payload []byte) proto.Message {
	if of == nil || wire.Memory(dynamicpb.NewMessageType(of), payload) > int64(n.cfg.Limits.DecodedCommand)+copies*int64(len(payload)) {
		return nil
	}
	m, err := wire.Read(of, payload)
	if err != nil {
		return nil
	}
	if _, unknown := model.UnknownField(m); unknown {
		return nil
	}
	return m
}

// openRetry makes c look up the key of a refused command. It returns the refusal if there can be no such key.
func (n *Node) openRetry(c *admission.Call, ref model.Ref, def *model.Definition, body *writv1.SubmitRequest, keyName string, refusal error) error {
	refusal = n.unlessOutdated(def, refusal)
	s := n.asRetry(body, keyName, refusal)
	tooLarge := model.ReasonOf(refusal) == model.TooLarge
	if s == nil || model.ReasonOf(refusal) != model.Invalid && !tooLarge {
		return refusal
	}
	switch h := def.Command(typeName(body.GetCommand())); {
	case h == nil:
	case !tooLarge:
		s.schema = fieldtype.Hash(h.Type.Descriptor())
	case s.command == nil: // it may have been executed under a higher limit, whatever the schema
		s.command = n.toCompare(h.Type.Descriptor(), body.GetCommand().GetValue())
	}
	s.def, c.Ref, c.Work = def, ref, s
	return nil
}

// RecallRemoved answers a command, or a request for an outcome, from the store if its kind has been removed.
// Such an entity cannot be activated. In any other case, and if the key was never used, it returns the refusal.
func (n *Node) RecallRemoved(req *nodev1.ForwardRequest, refusal error) (*nodev1.ForwardResponse, error) {
	body := req.GetSubmit()
	name, command, key := body.GetEntity(), typeName(body.GetCommand()), keyOf(body)
	if o := req.GetOutcome(); o != nil {
		name, command, key = o.GetEntity(), o.GetCommandType(), keyOf(o)
	}
	if model.ReasonOf(refusal) != model.Invalid || n.cfg.Registry.Kind(name.GetKind()) != nil {
		return nil, refusal
	}
	ref, keyName := model.Ref{Tenant: req.GetTenant(), Kind: name.GetKind(), ID: name.GetId()}, n.cfg.Registry.KeyName(name.GetKind(), command)
	if keyName == "" || key == "" || n.checkName("entity's id", ref.ID) != nil {
		return nil, refusal
	}
	store := n.host.StoreOf(req.GetShard())
	if store == nil {
		return nil, ErrNoReplica(n.cfg.Node, req.GetShard())
	}
	stored, err := store.Key(ref, keyName, []byte(key))
	var pending *recordv1.Timer
	if err == nil && stored == nil {
		pending, err = store.Timer(ref, model.ReplyTimer(keyName, key))
	}
	if err != nil {
		return nil, n.errUnread(err)
	}
	memory := keyMemory{n.cfg, store, entity.NewKind[*emptypb.Empty](ref.Kind).Definition()}
	if body == nil {
		switch issued, err := parseIssuedAt(req.GetOutcome().GetIssuedAt()); {
		case stored != nil:
			return outcomeResponse(stored.GetKey(), stored.GetOutcome()), nil
		case pending != nil:
			return outcomeState(writv1.OutcomeResponse_IN_FLIGHT), nil
		case err == nil && (memory.mayBeForgotten(issued) || memory.lostInRestore(issued) != nil):
			return outcomeState(writv1.OutcomeResponse_EXPIRED), nil
		}
		return nil, refusal
	}
	switch s := n.asRetry(body, keyName, refusal); {
	case s == nil:
		return nil, refusal
	case stored != nil:
		return replay(s, stored)
	case pending == nil:
		return nil, cmp.Or(memory.check(s.issuedAt()), refusal)
	case !sameCommand(s, pending.GetReply().GetKey()):
		return nil, errKeyReused(nil)
	}
	return nil, model.Errorf(model.OutcomeUnknown,
		"the command has deferred its reply, which cannot come until kind %q is deployed again: keep the key", ref.Kind)
}

// replay returns the answer to a command whose key is stored.
func replay(s *submit, stored *recordv1.KeyRecord) (*nodev1.ForwardResponse, error) {
	key, result := stored.GetKey(), stored.GetOutcome()
	switch {
	case result.GetDecision() == recordv1.Outcome_CANCELLED:
		return nil, errCancelled()
	case key.GetFingerprintAlgorithm() != model.FingerprintAlgorithm:
		return nil, model.Errorf(model.NotExecuted,
			"the key was stored with fingerprint algorithm %d, which this node does not know", key.GetFingerprintAlgorithm())
	case !sameCommand(s, key):
		return nil, s.errOtherPayload(result)
	}
	return s.replayed(key, result), nil
}

// replayed returns the answer to a retry.
func (s *submit) replayed(key *recordv1.Key, result *recordv1.Outcome) *nodev1.ForwardResponse {
	res := submitResponse(key, result, s.tag, true)
	res.GetSubmit().NotCompared = s.command == nil
	return res
}

// errOtherPayload refuses a command whose key another has used. The outcome is nil while that command's reply is pending.
func (s *submit) errOtherPayload(first *recordv1.Outcome) error {
	if s.command == nil {
		return s.refusal
	}
	return errKeyReused(first)
}

// errKeyReused says what became of the key's first command, because sending a corrected copy under a new key
// would repeat its effect. The outcome is nil while the first command's reply is pending.
func errKeyReused(first *recordv1.Outcome) *model.Error {
	what, detail := "took effect", "executed"
	switch {
	case first == nil || model.Unfinished(first.GetReason()):
		what, detail = "may have taken effect", "unknown"
	case first.GetDecision() == recordv1.Outcome_REJECTED:
		return model.Errorf(model.KeyReused, "the key was used for another payload, which was rejected: use a new key for a new intent").
			With(model.FirstOutcome, "rejected")
	}
	return model.Errorf(model.KeyReused, "the key was used for another payload, which %s: use a new key only if this command should take effect as well", what).
		With(model.FirstOutcome, detail)
}
