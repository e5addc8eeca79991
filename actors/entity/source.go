package entity

import appv1 "writ/proto/writ/app/v1"

// Source declares an external system that sends commands. The declaration takes effect only when the result
// of [Source.Route] is passed as an option to a command's handler.
type Source struct{ name, settings string }

// NewSource declares a source. The parameter "settings" is the part of the source's JSON definition that is
// the same in every cluster, and may be empty. The operator's definition adds the rest, usually a secret or
// an address.
//
//	var Hooks = entity.NewSource("processor-hooks",
//		`{"webhook": {"retry_horizon": "3d"}, "routes": {"*": "ignore"}}`)
func NewSource(name, settings string) Source { return Source{name, settings} }

// Name is the name under which the operator defines the source.
func (s Source) Name() string { return s.name }

// Route returns a [HandleOption] that turns the source's records of one type into the handler's command. The
// parameter "route" is a JSON object, and may be empty. It has the same fields as a route in an operator's
// source definition, except for "kind" and "command". The source may send the command even if the command is
// [Private].
//
//	Refund.Handle(k, refund, entity.Private(),
//		Hooks.Route("charge.refunded", `{"id": "/customer", "fields": "/data"}`))
//
// Several routes can have the same record type if all but one have a "when" condition. The conditions should
// exclude each other. Routes are tried in the order of their kinds' and commands' names.
func (s Source) Route(recordType, route string) HandleOption {
	return func(h *Handler) {
		h.AddRoute(&appv1.Route{Source: s.name, Settings: s.settings, Type: recordType, Route: route})
	}
}
