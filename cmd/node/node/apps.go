package node

import (
	"slices"

	"writ/actors/apps"
	"writ/actors/entity"
	"writ/actors/sink"
	"writ/base/model"
	"writ/internal/node/workersink"
	"writ/internal/services/readers"
)

// newRegistry builds a registry from kinds. It validates the kinds, and the sinks and sources that they
// declare.
func (c Config) newRegistry(kinds ...entity.Definer) (*model.Registry, error) {
	registry, err := readers.All().NewRegistry(kinds...)
	if err != nil {
		return nil, err
	}
	return registry, sink.CheckDeclarations(registry, c.connectors(workersink.Node{}))
}

// openApps creates the set of deployed apps, which updates the node's registry of kinds after each deploy.
func (n *Node) openApps() {
	n.apps = apps.NewSet(apps.Builder{Compiled: n.cfg.Kinds, NewRegistry: n.cfg.newRegistry}, n.local.Registry, apps.Runner{Pool: n.workers})
	n.local.Registry.CatchUp = n.admin.CatchUpApps
}

// forgetRemovedApps removes the metrics of the apps that are gone, and of those of the given kinds that are. It returns
// the current kinds.
func (n *Node) forgetRemovedApps(formerKinds []string) []string {
	n.workers.ForgetFailures(func(app string) bool { return n.local.MetaState().GetApps()[app] == nil })
	kinds := n.local.Registry.Kinds()
	for _, kind := range formerKinds {
		if !slices.Contains(kinds, kind) {
			n.metrics.ForgetKind(kind)
		}
	}
	return kinds
}
