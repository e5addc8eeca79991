package activation

import (
	"writ/actors/entity"
	"writ/internal/entityext"
)

// redefined reports whether a deploy has added, changed or removed the entity's kind. It does not compare with
// a.def, because the definition of a sink's entity is never in the registry.
func (a *activation) redefined() bool {
	kinds := entityext.Of(a.cfg.Registry).Load()
	if kinds != a.kinds && kinds.Kinds[a.ref.Kind] == a.kinds.Kinds[a.ref.Kind] {
		a.kinds = kinds
	}
	return kinds != a.kinds
}

// errRedefined refuses a call that was decoded under another version of its kind.
func errRedefined(def *entity.Definition) error {
	return entity.Errorf(entity.NotExecuted, "a deploy has just changed the kind %q: retry with the same key", def.Name())
}

// unlessOutdated returns refusal if def is certainly the kind's current definition, and NOT_EXECUTED otherwise.
// An earlier leader may have executed the call under a version of the app that this node has yet to see.
func (n *Node) unlessOutdated(def *entity.Definition, refusal error) error {
	catchUp := entityext.Of(n.cfg.Registry).CatchUp
	if entityext.Of(def).App == "" || catchUp == nil {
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
