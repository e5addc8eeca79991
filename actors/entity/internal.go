package entity

import (
	"slices"

	"google.golang.org/protobuf/proto"
)

// Internal marks a kind that is a part of Writ. Lists of kinds leave it out, and it takes no commands from
// clients.
//
// Deprecated: Only Writ's runtime uses this.
func Internal() KindOption { return func(def *Definition) { def.internal = true } }

// Internal reports whether the kind is a part of Writ.
//
// Deprecated: Only Writ's runtime uses this.
func (d *Definition) Internal() bool { return d.internal }

// Carry registers fn, on every kind that is not internal, as the handler of the given event type. That event
// wraps ("carries") a command, which fn runs. Such a command is deduplicated like any event, by its position
// in its lane, so the idempotency window does not apply to it.
//
// Deprecated: Only Writ's runtime uses this.
func (r *Registry) Carry(event proto.Message, fn func(def *Definition, c *Context, state, event proto.Message) error) {
	for _, def := range r.kinds() {
		if def.internal {
			continue
		}
		def.carrier.Store(&Handler{Type: messageType(event), call: func(c *Context, state, event proto.Message) (proto.Message, error) {
			return nil, fn(def, c, state, event)
		}})
	}
}

// Try runs the command handler h from within an event's handler. If h returns an error, Try undoes its
// changes to state and to the context, so that the event can still be applied without the command's effects.
//
// Deprecated: Only Writ's runtime uses this.
func (c *Context) Try(h *Handler, state, command proto.Message) error {
	before, saved := *c, proto.Clone(state)
	c.entries = slices.Clone(c.entries)
	if c.rare != nil {
		c.rare = new(*c.rare)
	}
	c.source = Ref{} // hide the event's emitter, because a command has none
	_, err := h.Call(c, state, command)
	c.source = before.source
	if err != nil {
		before.failure = c.failure
		*c = before
		proto.Reset(state)
		proto.Merge(state, saved)
	}
	return err
}
