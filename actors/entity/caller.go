package entity

import (
	"fmt"
	"slices"
	"strings"

	"writ/base/entityext"
)

// Private prevents clients from sending a command: the API refuses it, and the OpenAPI document leaves it
// out. The command is accepted only from:
//
//   - the entity's own timers;
//   - the sources named in the arguments, and sources with a [Source.Route] to the command;
//   - entities of the kinds that [RequestedBy] names;
//   - batch jobs ("writ entities send");
//   - an operator who has the permission "repair" and uses "writ submit --private".
//
// If the handler rejects the command of a timer that does not repeat, the timer is parked, because no client
// would see the rejection.
func Private(sources ...string) HandleOption {
	return func(h *Handler) { h.private, h.sources = true, append(h.sources, sources...) }
}

// RequestedBy makes a command [Private], and accepts it as a request from entities of the given kinds.
func RequestedBy(kinds ...string) HandleOption {
	return func(h *Handler) {
		h.private, entityext.Of(h).RequestedBy = true, append(entityext.Of(h).RequestedBy, kinds...)
	}
}

// Private reports whether the command was declared with the option [Private].
func (h *Handler) Private() bool { return h.private }

// Admit returns an error if the caller is not allowed to send the command.
//
// Deprecated: Only Writ's runtime uses this.
func (h *Handler) Admit(from Caller) error {
	if !h.private || from.Timer != "" || from.Job != "" || from.Source != "" && slices.Contains(h.sources, from.Source) {
		return nil
	}
	kinds := entityext.Of(h).RequestedBy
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
	return Errorf(Denied, "command %s is private; it is accepted only from %s", h.name(), senders)
}

// Caller identifies the sender of a command. At most one field is set.
type Caller struct {
	// Client is the name of the client's token. It is "anybody" on a cluster without tokens.
	Client string
	// Source is the name of the source whose webhook or record became the command.
	Source string
	// Timer is the name of the timer that fired. For a schedule, it begins with [SchedulePrefix].
	Timer string
	// Job is the name of the batch job that sent the command. A job may send a [Private] command.
	Job string
	// Entity is the entity that has requested the command. It belongs to the same tenant.
	Entity Address
}

// Caller returns the sender of the command being handled. In the handler of an event or a query, it returns
// the zero value. For the emitter of an event, see [Context.Source].
func (c *Context) Caller() Caller {
	if c.caller == nil {
		return Caller{}
	}
	return *c.caller
}

// SetCaller sets the value that [Context.Caller] returns. That value must not be modified afterwards.
//
// Deprecated: Only Writ's runtime uses this.
func (c *Context) SetCaller(from *Caller) { c.caller = from }
