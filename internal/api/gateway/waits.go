package gateway

import (
	"context"
	"errors"
	"maps"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// retryWithoutWait is the retry delay to suggest to a client that was not allowed to wait for a deferred
// reply. That happens when a limit on open calls is nearly reached.
const retryWithoutWait = time.Second

// execute sends a call with the given function. The parameter noWait is "", or the name of a limit on open
// calls that is nearly reached. If it is set, a command does not wait for its deferred reply. The client gets
// OUTCOME_UNKNOWN instead, as if the wait had timed out, and retries with the same key.
func execute(ctx context.Context, call *nodev1.ForwardRequest, noWait string,
	send func(context.Context, *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error),
) (*nodev1.ForwardResponse, error) {
	if noWait == "" || call.GetSubmit() == nil || call.GetSubmit().GetNoWait() {
		return send(ctx, call)
	}
	// Change a copy, because the caller may send the original request again.
	own, submit := shallowCopy(call), shallowCopy(call.GetSubmit())
	submit.NoWait, own.Call = true, &nodev1.ForwardRequest_Submit{Submit: submit}
	resp, err := send(ctx, own)
	pending, ok := errors.AsType[*model.Error](err)
	if !ok || pending.Reason != model.InFlight {
		return resp, err
	}
	unknown := model.Errorf(model.OutcomeUnknown,
		"the command is in progress, and too many calls are open under limit %s to wait for it: retry later with the same key", noWait)
	unknown.Details = maps.Clone(pending.Details)
	return nil, unknown.With("limit", noWait).Retry(retryWithoutWait)
}

// shallowCopy returns a message that shares the values of its fields with m, so that no payload is copied.
func shallowCopy[M proto.Message](m M) M {
	from := m.ProtoReflect()
	to := from.New()
	from.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		to.Set(field, value)
		return true
	})
	to.SetUnknown(from.GetUnknown())
	own, _ := to.Interface().(M)
	return own
}
