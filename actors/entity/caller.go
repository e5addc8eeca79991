package entity

import (
	"fmt"
	"slices"
	"strings"
)

// Private keeps clients from sending a command. Only the entity's own timers and the named
// sources can, and those with a [Source.Route] to it: the API refuses the command, and the OpenAPI
// document leaves it out.
//
// If the handler rejects the command of a timer that does not repeat, the timer is parked, as
// the lane of a rejected event is: there is no client who would hear of the rejection.
func Private(sources ...string) HandleOption {
	return func(h *Handler) { h.private, h.sources = true, append(h.sources, sources...) }
}

// Private reports whether the command was declared with the option [Private].
func (h *Handler) Private() bool { return h.private }

// Admit is for the runtime: it refuses a caller who may not send the command.
func (h *Handler) Admit(from Caller) error {
	if !h.private || from.Timer != "" || from.Source != "" && slices.Contains(h.sources, from.Source) {
		return nil
	}
	senders := "the entity's timers"
	if len(h.sources) > 0 {
		senders += fmt.Sprintf(" and these sources: %s", strings.Join(slices.Compact(slices.Sorted(slices.Values(h.sources))), ", "))
	}
	return Errorf(Denied, "command %s is private; it is accepted only from %s", h.name(), senders)
}

// Caller is who sent a command. At most one field is set.
type Caller struct {
	// Client is the name of the client's token. It is "anybody" on a cluster without tokens.
	Client string
	// Source is the name of the source whose webhook or record became the command.
	Source string
	// Timer is the name of the timer that fired. A schedule's begins with [SchedulePrefix].
	Timer string
}

// Caller is who sent the command being handled. It is zero in an event and in a query; for the
// emitter of an event, see [Context.Source].
func (c *Context) Caller() Caller {
	if c.caller == nil {
		return Caller{}
	}
	return *c.caller
}

// SetCaller is for the runtime. The caller must not be changed afterwards.
func (c *Context) SetCaller(from *Caller) { c.caller = from }
