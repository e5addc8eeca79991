package actors

import (
	"google.golang.org/protobuf/proto"

	"writ/internal/format"
)

// indexed runs the kind's index functions. One that fails does not fail the command: a
// mistake in what serves lists must not keep an entity from its work.
func (a *activation) indexed(state proto.Message) []byte {
	indexed, err := a.def.Indexed(state)
	if err != nil {
		a.rt.log.Error("an entity could not be added to an index", a.attr(), errAttr(err))
	}
	if indexed == nil || a.rt.cfg.Format() < format.Catalog {
		return nil
	}
	return indexed
}
