package deploycheck

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/actors/entity"
	"writ/internal/kinds/schema"
	"writ/internal/node/workersink"
	"writ/internal/services/impact"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// ImpactOfApp asks a node what a version of an app would do to sinks, sources and other apps. A nil version
// stands for the app's removal.
func ImpactOfApp(ctx context.Context, cluster *adminclient.Cluster, app string, version *nodev1.AppVersion) (changes []schema.Change, _ error) {
	admin := nodev1.NewAdminServiceClient(cluster.Conn(adminclient.AnswersReflection))
	res, err := Retry(ctx, func() (*nodev1.CheckAppResponse, error) {
		return admin.CheckApp(ctx, &nodev1.CheckAppRequest{App: app, Version: version})
	})
	if status.Code(err) == codes.Unimplemented || denied(err) {
		const text = "sinks, sources and other apps were not checked: that needs nodes of version 0.11.0, and a token that covers the app"
		return []schema.Change{{Subject: "cluster", Text: text}}, nil
	}
	for _, f := range res.GetFindings() {
		changes = append(changes, schema.Change{Breaks: f.GetBreaks(), Subject: f.GetSubject(), Text: f.GetText()})
	}
	return changes, err
}

// ImpactOfBinary is like [ImpactOfApp] for this binary's kinds. The registry also has those of all apps.
func ImpactOfBinary(ctx context.Context, admin nodev1.AdminServiceClient, history *schema.History, registry *entity.Registry) ([]schema.Change, error) {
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
