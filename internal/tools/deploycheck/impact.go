package deploycheck

import (
	"context"

	"writ/actors/apps/schema"
	"writ/base/model"
	"writ/internal/node/workersink"
	"writ/internal/services/impact"
	nodev1 "writ/proto/writ/node/v1"
)

// ImpactOfBinary returns what this binary's kinds would do to sinks, sources and apps. The registry also has the kinds
// of all apps.
func ImpactOfBinary(ctx context.Context, admin nodev1.AdminServiceClient, history *schema.History, registry *model.Registry) ([]schema.Change, error) {
	res, err := admin.Status(ctx, &nodev1.StatusRequest{})
	if err != nil {
		return nil, err
	}
	cluster := impact.Cluster{
		State: res.GetMeta(), History: history, Connectors: workersink.Node{}.Connectors(),
		Definitions: map[nodev1.Definition_Class][]*nodev1.DefinitionInfo{},
	}
	for _, class := range []nodev1.Definition_Class{nodev1.Definition_SINK, nodev1.Definition_SOURCE} {
		listed, err := admin.ListDefinitions(ctx, &nodev1.ListDefinitionsRequest{Class: class})
		if err != nil {
			return nil, err
		}
		cluster.Definitions[class] = listed.GetDefinitions()
	}
	return cluster.Check(schema.Compiled, registry), nil
}
