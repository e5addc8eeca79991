package entity

import (
	"slices"

	"google.golang.org/protobuf/proto"
)

// Internal is for the runtime: it marks a kind that is a part of Writ. Lists of kinds
// leave it out, and it takes no commands from clients.
func Internal() KindOption { return func(def *Definition) { def.internal = true } }

// Internal reports whether the kind is a part of Writ.
func (d *Definition) Internal() bool { return d.internal }

// Carry is for the runtime: it makes every kind accept an additional event that
// wraps a command. Such a command is deduplicated by its lane, so no
// idempotency window applies to it.
func (r *Registry) Carry(event proto.Message, fn func(def *Definition, c *Context, state, event proto.Message) error) {
	for _, def := range r.kinds {
		if def.internal {
			continue
		}
		def.carrier.Store(&Handler{Type: messageType(event), call: func(c *Context, state, event proto.Message) (proto.Message, error) {
			return nil, fn(def, c, state, event)
		}})
	}
}

// Try is for the runtime: it runs the handler of a command within that of an
// event. After an error, state and context are as they were, so that the event
// can still be applied.
func (c *Context) Try(h *Handler, state, command proto.Message) error {
	before, saved := *c, proto.Clone(state)
	c.entries = slices.Clone(c.entries)
	if c.rare != nil {
		c.rare = new(*c.rare)
	}
	c.source = Ref{} // as in any command
	_, err := h.call(c, state, command)
	c.source = before.source
	if err != nil {
		before.failure = c.failure
		*c = before
		proto.Reset(state)
		proto.Merge(state, saved)
	}
	return err
}
