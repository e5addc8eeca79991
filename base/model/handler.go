package model

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
	appv1 "writ/proto/writ/app/v1"
)

// Func is the function of a handler.
type Func = func(r *Run, state, message proto.Message) (reply proto.Message, err error)

// Handler is the untyped handler of one command, event or query.
type Handler struct {
	Type protoreflect.MessageType
	// Reply is the type of the reply. It is nil for an event's handler, and for a handler that chooses the
	// type at run time.
	Reply       protoreflect.MessageType
	AtLeastOnce bool
	// Func is run by [Handler.Call].
	Func Func
	// KeyName is the command name under which idempotency keys and pending replies are stored. For a renamed
	// command it is the original name, so that keys from before the renaming still match.
	KeyName string
	// FormerNames are the earlier full names of a command, oldest first.
	FormerNames []string
	// Deadline runs when a deferred reply of the command reaches its deadline. It may be nil.
	Deadline *Handler
	// RequestedBy lists the kinds that may request a private command.
	RequestedBy []string
	// Saga is set if the command begins a saga. Steps then runs the step that [SagaRun.Input] names.
	Saga  *appv1.Saga
	Steps *Handler

	private bool
	sources []string // the sources that may send a private command
	routes  []*appv1.Route
}

// NewHandler makes a handler without a reply.
func NewHandler[M proto.Message](fn func(r *Run, state proto.Message, message M) error) *Handler {
	var zero M
	return &Handler{Type: TypeOf(zero), Func: func(r *Run, state, message proto.Message) (proto.Message, error) {
		return nil, fn(r, state, message.(M))
	}}
}

// Name returns the full name of the handler's message, or "" if that has no type.
func (h *Handler) Name() protoreflect.FullName {
	if h.Type == nil {
		return ""
	}
	return h.Type.Descriptor().FullName()
}

// Call runs the handler. It modifies the state in place, so pass a copy. If the returned error is a
// [Rejection], a [FieldError], [ErrIgnored] or from [Postpone], it is the handler's deliberate answer. Any other
// error means that the handler failed.
func (h *Handler) Call(r *Run, state, message proto.Message) (proto.Message, error) {
	if _, inWorker := state.(RemoteState); !inWorker { // a worker's library reads the stored values itself
		fieldtype.Normalize(state)
		message = fieldtype.Normalized(message)
	}
	reply, err := h.Func(r, state, message)
	if err != nil || r == nil || r.rare == nil && !r.deleted { // a query or an upgrade needs no run
		return reply, err
	}
	if d := r.deferral(); d != nil && h.KeyName != "" {
		d.Command, d.Reply = message, reply
	}
	return reply, r.admitSagas(h, message)
}

// Restrict makes a command private, and accepts it from the given sources and kinds.
func (h *Handler) Restrict(sources, kinds []string) {
	h.private, h.sources, h.RequestedBy = true, append(h.sources, sources...), append(h.RequestedBy, kinds...)
}

// AddRoute turns a source's records of one type into the command, which that source may then send.
func (h *Handler) AddRoute(route *appv1.Route) {
	h.routes, h.sources = append(h.routes, route), append(h.sources, route.GetSource())
}

// Private reports whether the command was declared with the option entity.Private.
func (h *Handler) Private() bool { return h.private }

// Admit returns an error if the caller is not allowed to send the command.
func (h *Handler) Admit(from Caller) error {
	if !h.private || from.Timer != "" || from.Job != "" || from.Source != "" && slices.Contains(h.sources, from.Source) {
		return nil
	}
	kinds := h.RequestedBy
	if from.Entity.Kind != "" && slices.Contains(kinds, from.Entity.Kind) {
		return nil
	}
	senders := "the entity's timers"
	if len(kinds) > 0 {
		senders += " and these kinds: " + strings.Join(kinds, ", ")
	}
	if len(h.sources) > 0 {
		senders += fmt.Sprintf(" and these sources: %s", strings.Join(slices.Compact(slices.Sorted(slices.Values(h.sources))), ", "))
	}
	return Errorf(Denied, "command %s is private; it is accepted only from %s", h.Name(), senders)
}
