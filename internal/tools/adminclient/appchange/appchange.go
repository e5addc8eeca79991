// Package appchange plans and applies the changes of apps: deploys, rollbacks and removals. It is apart from adminclient
// because its checks are in deploycheck, which uses that package.
package appchange

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"writ/actors/apps"
	"writ/actors/apps/manifest"
	"writ/actors/apps/schema"
	"writ/base/syncutil"
	"writ/base/textutil"
	"writ/internal/api/auth"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/deploycheck"
	appv1 "writ/proto/writ/app/v1"
	nodev1 "writ/proto/writ/node/v1"
)

// ErrNameTaken is the refusal of a deploy that has a kind whose name belongs to another app, or to the nodes' binary.
var ErrNameTaken = errors.New("nothing was deployed, because the name of a kind is taken")

// Plan is a change of one app. Its JSON is the output of "writ deploy" and "writ apps remove".
type Plan struct {
	App     string `json:"app"`
	Version string `json:"version,omitempty"`
	// State is "preview", "refused", "accepted" (the switch has not been seen), "current" or "removed".
	State string `json:"state"`
	// Unchanged is set if the app already had this version, and no other was waiting.
	Unchanged bool           `json:"unchanged,omitempty"`
	Report    *schema.Report `json:"check,omitempty"`
	Warnings  []string       `json:"-"`
	// Refusal is set if the report has breaking changes that the operator has not accepted. Apply then fails.
	Refusal error `json:"-"`

	cluster *adminclient.Cluster
	req     *nodev1.DeployRequest
}

// Options adjust a deploy or a rollback.
type Options struct {
	MinWorkers       uint32
	Force, SkipCount bool
	// DefinitionsFollow is set if the sinks and sources are set after the deploy, which may then invalidate them.
	DefinitionsFollow bool
	// AcceptsFullRequests is set if requests to sinks may begin to include their zeros without Force.
	AcceptsFullRequests bool
}

// PlanDeploy plans to store a manifest, and checks it against the cluster.
func PlanDeploy(ctx context.Context, cluster *adminclient.Cluster, line []byte, o Options) (*Plan, error) {
	app, err := manifest.Parse(line)
	if err != nil {
		return nil, err
	}
	version, err := apps.Stored(app)
	if err != nil {
		return nil, err
	}
	all, err := List(ctx, cluster, &nodev1.ListAppsRequest{Manifests: true})
	if err != nil {
		return nil, err
	}
	return planVersion(ctx, cluster, all[app.Name].GetApp(), version, o)
}

// PlanRollback plans to return to an app's previous version, or to cancel a deploy that is waiting for workers.
func PlanRollback(ctx context.Context, cluster *adminclient.Cluster, name string, o Options) (*Plan, error) {
	switch app, err := Find(ctx, cluster, name); {
	case err != nil:
		return nil, err
	case app.GetNext() != nil:
		return planVersion(ctx, cluster, app, app.GetCurrent(), o)
	case app.GetPrevious() != nil:
		return planVersion(ctx, cluster, app, app.GetPrevious(), o)
	}
	return nil, fmt.Errorf("app %s has no previous version", name)
}

// planVersion judges the next version of an app, which may not be deployed yet, against the cluster's history and its
// other apps.
func planVersion(ctx context.Context, cluster *adminclient.Cluster, deployed *nodev1.App, version *nodev1.AppVersion, o Options) (*Plan, error) {
	next, err := apps.LoadDeclared(version)
	if err != nil {
		return nil, err
	}
	current, change := deployed.GetCurrent(), &nodev1.DeployRequest_Version{Version: version}
	p := &Plan{App: next.Name, Version: next.Hash, State: "preview", cluster: cluster}
	p.req = &nodev1.DeployRequest{App: next.Name, Change: change, MinWorkers: o.MinWorkers, Replaces: current.GetHash()}
	if !next.Replaces(current) {
		p.Unchanged = current.GetHash() == next.Hash && deployed.GetNext() == nil
		return p, nil
	}
	verdict, err := deploycheck.App(ctx, cluster, current, version, o.SkipCount)
	if err != nil {
		return nil, err
	}
	p.Report, change.Version = verdict.Report, verdict.Version
	for _, effect := range verdict.Effects {
		effect.Breaks = effect.Breaks && !o.DefinitionsFollow
		p.Report.Add(effect)
	}
	if o.AcceptsFullRequests {
		apps.AcceptFullRequests(p.Report)
	}
	refusal := errors.New("nothing was deployed: undo the breaking changes, or accept them with --force")
	if slices.ContainsFunc(p.Report.Changes, func(c schema.Change) bool { return c.NameTaken }) {
		refusal = ErrNameTaken
	}
	p.refuseBreaking(o.Force, refusal)
	return p, nil
}

func (p *Plan) refuseBreaking(force bool, refusal error) {
	if !force && slices.ContainsFunc(p.Report.Changes, func(c schema.Change) bool { return c.Breaks }) {
		p.State, p.Refusal = "refused", refusal
	}
}

// PlanRemoval plans to remove an app. With force, it ignores that sagas and other kinds need it.
func PlanRemoval(ctx context.Context, cluster *adminclient.Cluster, name string, force bool) (*Plan, error) {
	app, err := Find(ctx, cluster, name)
	if err != nil {
		return nil, err
	}
	p := &Plan{App: name, State: "preview", cluster: cluster}
	p.req = &nodev1.DeployRequest{App: name, Change: &nodev1.DeployRequest_Remove{Remove: true}, Replaces: app.GetCurrent().GetHash()}
	if v, err := apps.Load(app.GetCurrent(), nil); err == nil && !force { // an app that cannot be loaded runs no sagas
		if err := p.checkSagas(ctx, v); err != nil {
			return nil, err
		}
	}
	effects, err := deploycheck.ImpactOfApp(ctx, cluster, name, nil)
	if len(effects) > 0 {
		p.Report = &schema.Report{}
		p.Report.Add(effects...)
		p.refuseBreaking(force, errors.New("nothing was removed: follow the advice above, or accept the breaking changes with --force"))
	}
	return p, err
}

// checkSagas returns an error if open sagas need the app.
func (p *Plan) checkSagas(ctx context.Context, v *apps.Version) error {
	n, err := deploycheck.OpenSagas(ctx, p.cluster, v)
	hasSagas := slices.ContainsFunc(v.Manifest.GetKinds(), func(k *appv1.Kind) bool {
		return slices.ContainsFunc(k.GetCommands(), func(c *appv1.Command) bool { return c.GetSaga() != nil })
	})
	switch {
	case n > 0:
		return fmt.Errorf(`app %s is needed by %s, which could neither finish nor be undone: see "writ sagas count", or add --force`, p.App, textutil.Count(n, "open saga"))
	case err != nil && hasSagas:
		return fmt.Errorf("the open sagas of app %s cannot be counted, so removing it needs --force: %w", p.App, err)
	case err != nil:
		p.Warnings = []string{fmt.Sprintf("warning: the open sagas of other apps, which may need app %s, were not checked: %v", p.App, adminclient.Readable(err))}
	}
	return nil
}

// Check returns why the cluster would refuse the change, or the caller's token. It changes nothing.
func (p *Plan) Check(ctx context.Context) error {
	if id, err := p.cluster.Identity(ctx); err == nil && !id.May(auth.Deploy) {
		return id.AllowMethod(nodev1.AdminService_Deploy_FullMethodName, p.req)
	}
	_, err := adminclient.PlanRequest(deploycheck.Admin(p.cluster).Deploy, p.req).Run(ctx, true)
	return err
}

// Apply makes the change, and returns the nodes that have not confirmed it yet.
func (p *Plan) Apply(ctx context.Context) (behind []string, _ error) {
	if p.Refusal != nil {
		return nil, p.Refusal
	}
	var doubt error
	res, err := deploycheck.Retry(ctx, func() (*nodev1.DeployResponse, error) {
		res, err := deploycheck.Admin(p.cluster).Deploy(ctx, p.req)
		if errors.Is(err, adminclient.ErrUnknown) {
			doubt = err
		}
		return res, err
	})
	if err != nil {
		return nil, cmp.Or(doubt, err)
	}
	p.State = "accepted"
	if p.req.GetRemove() {
		p.State = "removed"
	}
	return res.GetBehind(), nil
}

// AwaitSwitch waits for at most the given time until the deployed version is the app's current one, which sets State. It
// returns the app as it is then, and fails if another deploy has replaced the version.
func (p *Plan) AwaitSwitch(ctx context.Context, wait time.Duration) (*nodev1.AppInfo, error) {
	for end := time.Now().Add(wait); ; {
		all, err := List(ctx, p.cluster, &nodev1.ListAppsRequest{})
		switch info := all[p.App]; {
		case err != nil:
			return nil, fmt.Errorf(`the deploy was accepted, but %w: see "writ apps list": %w`, adminclient.ErrUnknown, err)
		case info.GetApp().GetCurrent().GetHash() == p.Version:
			p.State = "current"
			return info, nil
		case info.GetApp().GetNext().GetHash() != p.Version:
			return nil, fmt.Errorf(`version %.12s of app %s was replaced before it became current: see "writ apps list"`, p.Version, p.App)
		case !time.Now().Before(end):
			return info, nil
		case !syncutil.Sleep(ctx, 250*time.Millisecond):
			return nil, ctx.Err()
		}
	}
}

// List returns a cluster's apps by name.
func List(ctx context.Context, cluster *adminclient.Cluster, req *nodev1.ListAppsRequest) (map[string]*nodev1.AppInfo, error) {
	conn := cluster.Conn(adminclient.AnswersReflection)
	defer func() { _ = conn.Close() }()
	if err := conn.Connect(ctx); err != nil { // a wrong address is not worth retrying
		return nil, err
	}
	res, err := deploycheck.Retry(ctx, func() (*nodev1.ListAppsResponse, error) {
		return nodev1.NewAdminServiceClient(conn).ListApps(ctx, req)
	})
	return res.GetApps(), err
}

// Find returns one app with its manifests.
func Find(ctx context.Context, cluster *adminclient.Cluster, name string) (*nodev1.App, error) {
	all, err := List(ctx, cluster, &nodev1.ListAppsRequest{Manifests: true})
	if err == nil && all[name] == nil {
		err = fmt.Errorf("app %.64q is not deployed; deployed: %s", name, cmp.Or(strings.Join(slices.Sorted(maps.Keys(all)), ", "), "none"))
	}
	return all[name].GetApp(), err
}
