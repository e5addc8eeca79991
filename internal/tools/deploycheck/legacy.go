package deploycheck

import (
	"context"

	"writ/actors/entity"
	"writ/internal/kinds/apps"
	"writ/internal/kinds/saga"
	"writ/internal/kinds/schema"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// judgeHere is [App] for a cluster with nodes of 0.11.0, and for a preview with a token that does not cover the app.
// It reads what the token allows, and the report says what it has left out.
func judgeHere(ctx context.Context, cluster *adminclient.Cluster, current *nodev1.AppVersion, next *apps.Version, registry *entity.Registry, skipCount bool) (*Verdict, error) {
	c, err := Read(ctx, cluster, skipCount)
	if err != nil {
		return nil, err
	}
	report, version, err := next.Judge(*c, registry, current)
	if err != nil {
		return nil, err
	}
	effects, err := ImpactOfApp(ctx, cluster, next.Name, version)
	return &Verdict{Report: report, Effects: effects, Version: version}, err
}

// countSagasHere is [OpenSagas] for a cluster with nodes of 0.11.0. It needs the permission "view".
func countSagasHere(ctx context.Context, admin nodev1.AdminServiceClient, current *apps.Version) (uint64, error) {
	open, err := adminclient.Sagas(ctx, admin, &nodev1.ListSagasRequest{States: saga.OpenStates(), Count: true})
	return schema.SagasNeeding(open.GetCounts(), current.KindNames()), err
}
