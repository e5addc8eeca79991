package server

import (
	"cmp"
	"context"
	"maps"

	"writ/actors/apps/definitions"
	"writ/actors/apps/schema"
	"writ/base/model"
	"writ/internal/api/auth"
	"writ/internal/services/impact"
	nodev1 "writ/proto/writ/node/v1"
)

// CheckApp implements AdminService. The check runs on a node, because only a node knows the compiled kinds, and
// because a token for deploys may read neither the cluster's data, nor the manifests and definitions of other teams.
func (a *admin) CheckApp(ctx context.Context, req *nodev1.CheckAppRequest) (*nodev1.CheckAppResponse, error) {
	id, err := a.node.Keys.Credentials.Authenticate(ctx)
	if err == nil {
		err = a.node.catchUp()
	}
	state := a.node.MetaState()
	if err == nil && !id.May(auth.View) {
		err = a.allowApp(id, req.GetVersion(), state.GetApps()[req.GetApp()].GetCurrent())
	}
	if err == nil && req.GetApp() == "" {
		err = model.Errorf(model.Invalid, "the request must name an app")
	}
	if err != nil {
		return nil, err
	}
	history, err := a.node.Schemas.History()
	if err != nil {
		return nil, err
	}
	res, version := &nodev1.CheckAppResponse{}, req.GetVersion()
	if req.GetCheckData() {
		check := &dataCheck{node: a.node, caller: id, state: state, history: history, req: req}
		if res.Data, err = check.run(ctx); err != nil {
			return nil, err
		}
		version = cmp.Or(res.GetData().GetVersion(), version)
	}
	all := map[string]*nodev1.App{}
	maps.Copy(all, state.GetApps())
	all[req.GetApp()] = &nodev1.App{Current: version}
	if version == nil {
		delete(all, req.GetApp())
	}
	next, err := a.node.Apps.BuildCurrent(all)
	if err != nil {
		return res, nil //nolint:nilerr // Deploy reports it
	}
	cluster := impact.Cluster{
		State: state, History: history, Connectors: a.node.Connectors, Kinds: a.node.Registry,
		Definitions: map[nodev1.Definition_Class][]*nodev1.DefinitionInfo{
			nodev1.Definition_SINK:   definitions.DescribeStored(state, a.node.Sinks, nodev1.Definition_SINK),
			nodev1.Definition_SOURCE: definitions.DescribeStored(state, a.node.Sources, nodev1.Definition_SOURCE),
		},
	}
	res.Findings = append(res.Findings, schema.Findings(cluster.Check(req.GetApp(), next))...)
	res.Findings = append(res.Findings, a.scheduleWarnings(req.GetApp(), next)...)
	return res, nil
}

// scheduleWarnings warns of an app's kinds whose schedules would run in a tenant that no client uses.
func (a *admin) scheduleWarnings(app string, next *model.Registry) (findings []*nodev1.CheckAppResponse_Finding) {
	for _, kind := range next.Kinds() {
		def := next.Kind(kind)
		if text := a.node.TenantGuard.ScheduleWarning(def); text != "" && def.App == app {
			findings = append(findings, &nodev1.CheckAppResponse_Finding{Subject: "kind " + kind, Text: text})
		}
	}
	return findings
}
