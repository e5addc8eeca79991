package activation

import (
	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/wire"
)

// redefined reports whether a deploy has added, changed or removed the entity's kind since the activation
// started. It looks the kind up in the current registry and in an earlier snapshot of the registry (a.kinds),
// and compares the two. Comparing with the activation's own definition (a.def) would not work for a sink,
// whose definition is never in the registry.
func (a *activation) redefined() bool {
	kinds := a.cfg.Registry.Load()
	if kinds != a.kinds && kinds.Kinds[a.ref.Kind] == a.kinds.Kinds[a.ref.Kind] {
		a.kinds = kinds
	}
	return kinds != a.kinds
}

// errRedefined returns the error for a call whose kind was changed by a deploy after the call was decoded.
func errRedefined(def *model.Definition) error {
	return model.Errorf(model.NotExecuted, "a deploy has just changed the kind %q: retry with the same key", def.Name())
}

// unlessOutdated returns the given refusal if def is still the kind's current definition. Otherwise it
// returns NOT_EXECUTED, so that the client retries. A refusal based on an outdated definition could be wrong:
// an earlier leader may have executed the call under a newer version of the app.
func (n *Node) unlessOutdated(def *model.Definition, refusal error) error {
	catchUp := n.cfg.Registry.CatchUp
	if def.App == "" || catchUp == nil {
		return refusal
	}
	if err := catchUp(); err != nil {
		return err
	}
	if n.cfg.Registry.Kind(def.Name()) != def {
		return errRedefined(def)
	}
	return refusal
}

// dropRemoved drops the fields that a deploy has removed from a stored message, and returns the path of a field
// that the kind does not know, or "". See [model.Registry.DropRemovedFrom].
func (a *activation) dropRemoved(emitter string, m proto.Message, caughtUp *bool) (unknown string, _ error) {
	path, found := model.DropReserved(m)
	if !found {
		return "", nil
	}
	if known, err := a.cfg.Registry.DropRemovedFrom(a.ref.Kind, emitter, m, caughtUp); known || err != nil {
		return "", err
	}
	return path, nil
}

// withoutRemoved is like dropRemoved for an encoded command. It returns the command unchanged if it has
// anything else that the kind does not know.
func (a *activation) withoutRemoved(h *model.Handler, data []byte, caughtUp *bool) ([]byte, error) {
	if err := a.memory.checkStored(h, data); err != nil {
		return data, err
	}
	m, err := wire.DecodeStored(h.Type, data)
	if err != nil {
		return data, nil //nolint:nilerr // the reader of the command reports it
	}
	if _, found := model.DropReserved(m); !found {
		return data, nil
	}
	if known, err := a.cfg.Registry.DropRemoved(a.ref.Kind, m, caughtUp); !known {
		return data, err
	}
	return proto.Marshal(m)
}
