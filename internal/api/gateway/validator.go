package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/base/commandjson"
	"writ/base/model"
	"writ/base/rpc"
	writv1 "writ/proto/writ/v1"
)

// validator checks requests before they are routed, so a request that it refuses was not executed. It is
// immutable and safe for concurrent use.
type validator struct {
	registry *model.Registry
	limits   rpc.Limits
	names    rpc.NameLimits
}

func newValidator(registry *model.Registry, limits rpc.Limits, names rpc.NameLimits) *validator {
	return &validator{registry: registry, limits: limits, names: names}
}

// commandsOf lists the commands of a kind that clients may send, as text for error messages.
func commandsOf(def *model.Definition) string {
	return joinNames(slices.DeleteFunc(def.Commands(), func(name string) bool { return def.Command(name).Private() }))
}

func queriesOf(def *model.Definition) string { return joinNames(def.Queries()) }

// current calls validate, and makes sure that a refusal is based on the latest version of the request's kind.
// If the kind belongs to a deployed app and the request is refused, it waits until this node has caught up
// with every completed deploy, and calls validate again. The first refusal could be wrong: another node may
// already have executed the request under a newer version of the app.
func current[T any](f *validator, ref *writv1.EntityRef, validate func() (T, error)) (T, error) {
	before := f.registry.Load()
	checked, err := validate()
	if err == nil {
		return checked, nil
	}
	if def := before.Kinds[ref.GetKind()]; def == nil || def.App == "" || f.registry.CatchUp == nil {
		return checked, err
	}
	if err := f.registry.CatchUp(); err != nil {
		return checked, err
	}
	return validate()
}

func joinNames(names []string) string {
	if len(names) == 0 {
		return "none"
	}
	return strings.Join(names, ", ")
}

// submit validates a command. It returns a request that holds the idempotency key, even if the key came as
// metadata. It does not change req.
func (f *validator) submit(ctx context.Context, from model.Caller, req *writv1.SubmitRequest) (*writv1.SubmitRequest, error) {
	if err := rejectUnknownFields(req, req.GetEntity(), req.GetCommand(), req.GetIssuedAt()); err != nil {
		return nil, err
	}
	if req.GetControl() != nil {
		return nil, model.Errorf(model.Invalid, "control is for commands on a SubmitStream: leave it out, and give the call a deadline")
	}
	def, err := f.entity(req.GetEntity())
	if err != nil {
		return nil, err
	}
	if def.Internal() {
		return nil, errInternal(def)
	}
	handler, err := f.payload("command", def, commandsOf, def.Command, req.GetCommand())
	if err != nil {
		url := req.GetCommand().GetTypeUrl()
		return nil, withFullName(f.hintAtQuery(def, url, err), url, f.commandNames(def))
	}
	if err := handler.Admit(from); err != nil && !req.GetPrivate() { // the sender's permission has been checked
		return nil, err
	}
	key, err := f.key(ctx, req, handler.AtLeastOnce)
	if err != nil {
		return nil, err
	}
	if err := issued(req.GetIssuedAt()); err != nil {
		return nil, err
	}
	command := req.GetCommand()
	// Forward a renamed command under its original name, because a leader that runs an older binary knows
	// only that name.
	if len(handler.FormerNames) > 0 {
		command = &anypb.Any{TypeUrl: "type.googleapis.com/" + handler.KeyName, Value: command.GetValue()}
	} else if key == req.GetIdempotencyKey() && len(req.GetIdempotencyKeyBytes()) == 0 {
		return req, nil
	}
	checked := &writv1.SubmitRequest{
		Entity:    req.GetEntity(),
		Command:   command,
		IssuedAt:  req.GetIssuedAt(),
		Tag:       req.GetTag(),
		IfVersion: req.IfVersion,
		NoWait:    req.GetNoWait(),
		Private:   req.GetPrivate(),
	}
	checked.IdempotencyKey, checked.IdempotencyKeyBytes = keyFields(key)
	return checked, nil
}

// removed reports whether a kind once had a command with idempotency keys, but lacks it on this node. A
// request for it may concern a key that was executed, so only the shard's leader can refuse it.
func (f *validator) removed(kind, command string) bool {
	def := f.registry.Kind(kind)
	return (def == nil || !def.Internal() && def.Command(command) == nil) && f.registry.KeyName(kind, command) != ""
}

// retry returns the request to forward if a refused command has been removed, and otherwise nil.
func (f *validator) retry(ctx context.Context, req *writv1.SubmitRequest, refusal error) *writv1.SubmitRequest {
	key, err := f.key(ctx, req, false)
	if err != nil || model.ReasonOf(refusal) != model.Invalid || !f.removed(req.GetEntity().GetKind(), string(req.GetCommand().MessageName())) ||
		req.GetControl() != nil || rejectUnknownFields(req, req.GetEntity(), req.GetCommand(), req.GetIssuedAt()) != nil {
		return nil
	}
	checked := proto.CloneOf(req)
	checked.IdempotencyKey, checked.IdempotencyKeyBytes = keyFields(key)
	return checked
}

// lookup is like retry, for a call of Outcome.
func (f *validator) lookup(ctx context.Context, req *writv1.OutcomeRequest, refusal error) *writv1.OutcomeRequest {
	key, err := f.key(ctx, req, false)
	if err != nil || model.ReasonOf(refusal) != model.Invalid || !f.removed(req.GetEntity().GetKind(), req.GetCommandType()) {
		return nil
	}
	checked := proto.CloneOf(req)
	checked.IdempotencyKey, checked.IdempotencyKeyBytes = keyFields(key)
	return checked
}

// firstRefusal prefers this node's refusal of a request, which may be nil, to the leader's.
func firstRefusal(own, leaders error) error {
	if own != nil && model.ReasonOf(leaders) == model.Invalid {
		return own
	}
	return leaders
}

// commandNames returns the commands that a kind has or has had.
func (f *validator) commandNames(def *model.Definition) []string {
	return append(def.Commands(), slices.DeleteFunc(f.registry.KeyedCommands(def.Name()), func(name string) bool {
		_, err := commandjson.FullName(commandjson.ShortName(name), def.Commands())
		return err == nil
	})...)
}

// read validates a read.
func (f *validator) read(req *writv1.ReadRequest) error {
	if err := rejectUnknownFields(req, req.GetEntity(), req.GetQuery()); err != nil {
		return err
	}
	def, err := f.entity(req.GetEntity())
	if err != nil {
		return err
	}
	if err := knownConsistency(req.GetConsistency()); err != nil {
		return err
	}
	if req.GetQuery() == nil {
		return nil
	}
	_, err = f.payload("query", def, queriesOf, def.Query, req.GetQuery())
	if err != nil {
		return withFullName(err, req.GetQuery().GetTypeUrl(), def.Queries())
	}
	return nil
}

func knownConsistency(c writv1.Consistency) error {
	if _, ok := writv1.Consistency_name[int32(c)]; !ok {
		return model.Errorf(model.Invalid, "consistency %d is not known here: use LINEARIZABLE or STALE", c)
	}
	return nil
}

// outcome validates a call of Outcome or Cancel. It returns a request that holds the idempotency key.
func (f *validator) outcome(ctx context.Context, req *writv1.OutcomeRequest) (*writv1.OutcomeRequest, error) {
	if err := rejectUnknownFields(req, req.GetEntity(), req.GetIssuedAt()); err != nil {
		return nil, err
	}
	def, err := f.entity(req.GetEntity())
	if err != nil {
		return nil, err
	}
	if def.Internal() {
		return nil, errInternal(def)
	}
	name := req.GetCommandType()
	handler := def.Command(name)
	if handler == nil {
		return nil, withFullName(f.hintAtQuery(def, name, unknownType("command", name, commandsOf(def))), name, f.commandNames(def))
	}
	// Refuse command types that clients are not allowed to submit. Otherwise a client could cancel the
	// idempotency key of a command that only a source (such as a webhook) may send.
	if refusal, ok := errors.AsType[*model.Error](handler.Admit(model.Caller{})); ok {
		return nil, refusal.With("private", "true")
	}
	if handler.AtLeastOnce {
		refusal := model.Errorf(model.Invalid, "command %s is at least once: no key and no outcome of it is kept", name)
		refusal.Details = map[string]string{"at_least_once": "true"}
		return nil, refusal
	}
	key, err := f.key(ctx, req, false)
	if err != nil {
		return nil, err
	}
	if err := issued(req.GetIssuedAt()); err != nil {
		return nil, err
	}
	checked := &writv1.OutcomeRequest{Entity: req.GetEntity(), CommandType: handler.KeyName, IssuedAt: req.GetIssuedAt()}
	checked.IdempotencyKey, checked.IdempotencyKeyBytes = keyFields(key)
	return checked, nil
}

func (f *validator) entity(ref *writv1.EntityRef) (*model.Definition, error) {
	if ref == nil {
		return nil, model.Errorf(model.Invalid, "the request names no entity: set entity.kind and entity.id")
	}
	def, err := f.registry.Find(ref.GetKind())
	if err != nil {
		return nil, err
	}
	switch n, limit := len(ref.GetId()), f.names.Name; {
	case n == 0:
		return nil, model.Errorf(model.Invalid, "entity.id must be 1 to %d bytes, has %d", limit, n)
	case n > limit:
		return nil, model.OverLimit("entity's id", "entities.Name", n, limit)
	}
	if !utf8.ValidString(ref.GetId()) {
		return nil, model.Errorf(model.Invalid, "entity.id must be UTF-8")
	}
	return def, nil
}

// keyed is a request with an idempotency key.
type keyed interface {
	GetIdempotencyKey() string
	GetIdempotencyKeyBytes() []byte
}

// keyFields returns a key as text if it is valid UTF-8, and otherwise as bytes, because a protobuf string
// must be UTF-8.
func keyFields(key string) (text string, raw []byte) {
	if utf8.ValidString(key) {
		return key, nil
	}
	return "", []byte(key)
}

// key returns the idempotency key from the request or from the metadata.
func (f *validator) key(ctx context.Context, req keyed, optional bool) (string, error) {
	key, empty := req.GetIdempotencyKey(), ""
	given := []string{string(req.GetIdempotencyKeyBytes())}
	for _, name := range []string{rpc.KeyHeader, rpc.KeyBytesHeader} {
		values := metadata.ValueFromIncomingContext(ctx, name)
		if slices.Contains(values, "") {
			empty = name
		}
		// Refuse a key in the metadata that contains "?", because Java's gRPC replaces each non-ASCII
		// character with it. Two different keys could become equal, and the second command would be mistaken
		// for a retry of the first.
		if name == rpc.KeyHeader && slices.ContainsFunc(values, func(v string) bool { return strings.Contains(v, "?") }) {
			return "", model.Errorf(model.Invalid,
				"the key in the metadata %s holds a \"?\", which some clients send in place of other characters: send the key in idempotency_key, or its bytes as metadata %s", rpc.KeyHeader, rpc.KeyBytesHeader)
		}
		if name == rpc.KeyHeader && slices.ContainsFunc(values, rpc.IsFolded) {
			return "", model.Errorf(model.Invalid,
				"the metadata %s repeats a value, separated by commas, as if several equal headers had been joined: send the key once; if the commas belong to it, send it in idempotency_key", rpc.KeyHeader)
		}
		given = append(given, values...)
	}
	for _, v := range given {
		if key != "" && v != "" && v != key {
			return "", model.Errorf(model.Invalid,
				"the call names two idempotency keys: send one, in the request or as metadata %s", rpc.KeyHeader)
		}
		key = cmp.Or(key, v)
	}
	switch {
	case key != "" && empty != "":
		return "", model.Errorf(model.Invalid, "the metadata %s is empty, and the call has an idempotency key: leave the metadata out", empty)
	case key == "" && optional:
		return "", nil
	case key == "":
		return "", model.Errorf(model.Invalid,
			"the idempotency key is missing: set idempotency_key or the metadata %s, and send the same key again in every retry", rpc.KeyHeader)
	case len(key) > f.names.Key:
		return "", model.OverLimit("idempotency key", "entities.Key", len(key), f.names.Key)
	}
	return key, nil
}

// payload checks the size of a command or query, and returns its handler. It does not decode the message; the
// node that runs the handler does that.
func (f *validator) payload(what string, def *model.Definition, registered func(*model.Definition) string, find func(string) *model.Handler, packed *anypb.Any) (*model.Handler, error) {
	if packed == nil {
		return nil, model.Errorf(model.Invalid, "the request holds no %s", what)
	}
	url := packed.GetTypeUrl()
	name := url[strings.LastIndexByte(url, '/')+1:]
	handler := find(name)
	if handler == nil {
		return nil, unknownType(what, name, registered(def))
	}
	if size := len(packed.GetValue()); size > f.limits.Command {
		return nil, model.OverLimit(what+" "+name, "gateway.Command", size, f.limits.Command)
	}
	return handler, nil
}

func errInternal(def *model.Definition) error {
	return model.Errorf(model.Denied, "kind %s is a part of Writ: clients may only read it", def.Name())
}

// hintAtQuery improves the error for an unknown command. If the kind has a query of that name, the returned
// error says so and explains how to send a query.
func (f *validator) hintAtQuery(def *model.Definition, url string, refusal error) error {
	name := url[strings.LastIndexByte(url, '/')+1:]
	query, err := commandjson.FullName(name, def.Queries())
	if _, notCommand := commandjson.FullName(name, def.Commands()); err != nil || notCommand == nil {
		return refusal
	}
	return model.Errorf(model.Invalid, `%s is a query, so ask it with Read or "writ read --query": %s`, query, unknownType("command", name, commandsOf(def)).Message)
}

// withFullName adds a message's full name to the error for a call that used its short name. A client that
// does not know the kind's messages can then repeat the call with the full name.
func withFullName(refusal error, url string, known []string) error {
	name := url[strings.LastIndexByte(url, '/')+1:]
	full, err := commandjson.FullName(name, known)
	if e, ok := errors.AsType[*model.Error](refusal); ok && err == nil && full != name {
		return e.With(rpc.FullNameDetail, full)
	}
	return refusal
}

func unknownType(what, name, registered string) *model.Error {
	return model.Errorf(model.Invalid, "%s %q is not registered for this kind; registered: %s", what, rpc.ShortText(name, 128), registered)
}

// rejectUnknownFields returns an error if one of the messages has a field that this node does not know.
// Ignoring a newer client's field could drop a condition on the call.
func rejectUnknownFields(messages ...proto.Message) error {
	for _, m := range messages {
		fields := m.ProtoReflect().GetUnknown() // empty for a nil message
		if len(fields) == 0 {
			continue
		}
		number, _, _ := protowire.ConsumeTag(fields)
		return unknownFieldAt(string(m.ProtoReflect().Descriptor().Name()), fmt.Sprint(number))
	}
	return nil
}

func unknownFieldAt(what, path string) error {
	return model.Errorf(model.Invalid,
		"%s has a field that this node does not know: %s; upgrade the nodes before the clients", what, path).With("field", path)
}

// plain returns the text of a protobuf error without its prefix, and without the non-breaking spaces that the
// library inserts at random.
func plain(err error) string {
	return strings.TrimPrefix(strings.ReplaceAll(err.Error(), "\u00a0", " "), "proto: ")
}

// issued checks that a request's issued_at is a valid time. It does not check whether the time is too far in
// the future. The shard's leader does that, after it has looked up the idempotency key.
func issued(at *timestamppb.Timestamp) error {
	if at == nil {
		return nil
	}
	if err := at.CheckValid(); err != nil {
		return model.Errorf(model.Invalid, "issued_at is not a timestamp: %s", plain(err))
	}
	if at.AsTime().Before(time.Unix(0, 0)) {
		return model.Errorf(model.Invalid, "issued_at lies before 1970: leave it unset or give the time of the first attempt")
	}
	return nil
}
