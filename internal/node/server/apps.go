package server

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"writ/actors/apps"
	"writ/base/metastate"
	"writ/base/model"
	"writ/base/syncutil"
	"writ/internal/api/auth"
	"writ/internal/services/guarantee"
	"writ/internal/services/schemaguard"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	// switchPoll is how often the meta leader counts workers while a deploy waits for them.
	switchPoll = 250 * time.Millisecond
	// appsTimeout limits the calls that ask other nodes about their workers or their deployed apps.
	appsTimeout = 2 * time.Second
)

func (s *Server) appRules() apps.Rules {
	return apps.Rules{Builder: s.Apps.Builder, Check: func(state *nodev1.MetaState, registry *model.Registry) error {
		// Refuse to remove a kind for which the contract has a window, because nodes would then fail to
		// start.
		for kind := range state.GetContract().GetWindowByKind() {
			if registry.Kind(kind) == nil {
				return fmt.Errorf(`the contract has a window for the kind %q: remove that first, with "writ contract set"`, kind)
			}
		}
		return guarantee.CheckContract(state.GetContract(), registry)
	}}
}

// Deploy implements AdminService.
func (a *admin) Deploy(ctx context.Context, req *nodev1.DeployRequest) (*nodev1.DeployResponse, error) {
	id, err := a.node.Keys.Credentials.Authenticate(ctx)
	if err != nil {
		return nil, err
	}
	if err := a.allowApp(id, req.GetVersion()); err != nil {
		return nil, err
	}
	examplesYield, err := schemaguard.CheckExamples(ctx, a.Meta.State(), req.GetVersion(), a.node.CountStored)
	if err != nil {
		return nil, err
	}
	change := func(s *nodev1.MetaState) error {
		if err := examplesYield(s); err != nil {
			return err
		}
		app := s.GetApps()[req.GetApp()]
		if err := a.allowApp(id, app.GetCurrent(), app.GetNext()); err != nil {
			return err
		}
		err := a.node.appRules().Change(s, req)
		if !req.GetDryRun() {
			a.node.Refusals.Note("app", err)
		}
		if err != nil {
			return model.Errorf(model.Invalid, "%v", err)
		}
		return nil
	}
	if req.GetDryRun() {
		return &nodev1.DeployResponse{}, change(metastate.Draft(a.Meta.State()))
	}
	if err := a.Meta.Update(ctx, change); err != nil {
		return nil, err
	}
	return &nodev1.DeployResponse{Behind: a.node.awaitPropagation(ctx, a.Meta.State())}, nil
}

// allowApp checks that a token may deploy the given app versions. It returns DENIED if they define or use a
// kind, sink or source that the token does not cover. Without this check, the token's holder could deploy an
// app to reach kinds that the token excludes.
func (a *admin) allowApp(id auth.Identity, versions ...*nodev1.AppVersion) error {
	for _, stored := range versions {
		if stored == nil || id.Kinds == nil {
			continue
		}
		v, err := a.node.Apps.Load(stored)
		if err != nil {
			return model.Errorf(model.Invalid, "%v", err)
		}
		names := slices.Concat(v.KindNames(), v.Manifest.GetEmitsTo())
		for _, kind := range v.Manifest.GetKinds() {
			for _, sink := range kind.GetSinks() {
				names = append(names, sink.GetName())
			}
			for _, command := range kind.GetCommands() {
				for _, route := range command.GetRoutes() {
					names = append(names, route.GetSource())
				}
			}
		}
		for _, name := range names {
			if err := id.Allow(auth.Deploy, name); err != nil {
				return err
			}
		}
	}
	return nil
}

// ListApps implements AdminService.
func (a *admin) ListApps(ctx context.Context, req *nodev1.ListAppsRequest) (*nodev1.ListAppsResponse, error) {
	id, err := a.node.Keys.Credentials.Authenticate(ctx)
	if err == nil {
		err = a.node.catchUp()
	}
	if err != nil {
		return nil, err
	}
	state, res := a.Meta.State(), &nodev1.ListAppsResponse{Apps: map[string]*nodev1.AppInfo{}}
	if len(state.GetApps()) == 0 {
		return res, nil
	}
	reports := a.node.appReports(ctx, state, req.GetWorkers())
	for name, app := range state.GetApps() {
		if a.allowApp(id, app.GetCurrent()) != nil {
			continue
		}
		info := &nodev1.AppInfo{App: app, CurrentWorkers: map[string]uint32{}, NextWorkers: map[string]uint32{}, Problems: map[string]string{}}
		if !req.GetManifests() {
			info.App = &nodev1.App{Previous: hashOf(app.GetPrevious()), Current: hashOf(app.GetCurrent()), Next: hashOf(app.GetNext()), MinWorkers: app.GetMinWorkers()}
		}
		if v, err := a.node.Apps.Load(app.GetCurrent()); err == nil {
			info.Kinds = v.KindNames()
		}
		for node, report := range reports {
			info.CurrentWorkers[node] = report.GetWorkers()[app.GetCurrent().GetHash()]
			if app.GetNext() != nil {
				info.NextWorkers[node] = report.GetWorkers()[app.GetNext().GetHash()]
			}
			if report == nil {
				info.Problems[node] = "the node does not answer"
			} else if problem := report.GetProblems()[name]; problem != "" {
				info.Problems[node] = problem
			}
		}
		if app.GetNext() != nil {
			if err := a.node.appRules().CheckSwitch(state, name); err != nil {
				info.Problems[a.node.ID] = "the next version cannot become current: " + err.Error()
			}
		}
		info.Workers = workersOf(name, app, reports)
		res.Apps[name] = info
	}
	return res, nil
}

func hashOf(v *nodev1.AppVersion) *nodev1.AppVersion {
	if v == nil {
		return nil
	}
	return &nodev1.AppVersion{Hash: v.GetHash()}
}

// ownApps builds the report of this node's workers that other nodes ask for. It first updates the registry
// from the meta state. The asking node is told the version of this node's meta state along with the report,
// and can thus be sure that this node serves the apps of that version.
func (s *Server) ownApps() *nodev1.NodeApps {
	s.SyncApps()
	report := &nodev1.NodeApps{Workers: map[string]uint32{}, Problems: s.Apps.Problems()}
	for _, v := range s.Apps.Versions() {
		report.Workers[v.Hash] = uint32(s.Workers.Count(v.Name, v.Hash, v.KindNames()...))
	}
	return report
}

// appReports asks all live nodes about their workers. The report of a node that does not answer is nil.
func (s *Server) appReports(ctx context.Context, state *nodev1.MetaState, eachWorker bool) map[string]*nodev1.NodeApps {
	req := &nodev1.ReportRequest{ClusterId: s.ClusterID(), Workers: eachWorker}
	ctx, cancel := context.WithTimeout(ctx, appsTimeout)
	defer cancel()
	reports := map[string]*nodev1.NodeApps{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for name, entry := range state.GetNodes() {
		if entry.GetState() != nodev1.NodeEntry_REMOVED && s.Alive(name) {
			wg.Go(func() {
				report, _ := ask(ctx, s, name, req, control.Report, s.Peers.Report)
				mu.Lock()
				defer mu.Unlock()
				reports[name] = report.GetApps()
			})
		}
	}
	wg.Wait()
	return reports
}

// SwitchApps completes the deploys that are waiting for workers. Once every live node has enough workers for
// an app's next version, it makes that version the current one. It acts only on the leader of the meta group,
// and runs until the context ends.
func (s *Server) SwitchApps(ctx context.Context) {
	for syncutil.Sleep(ctx, switchPoll) {
		state := s.member.Meta.State()
		reports := sync.OnceValue(func() map[string]*nodev1.NodeApps { return s.appReports(ctx, state, false) })
		for name, app := range state.GetApps() {
			if app.GetNext() != nil && s.member.Meta.IsLeader() && hasWorkers(app, reports()) {
				s.switchApp(ctx, name, app.GetNext().GetHash())
			}
		}
	}
}

func hasWorkers(app *nodev1.App, reports map[string]*nodev1.NodeApps) bool {
	for _, report := range reports {
		if report.GetWorkers()[app.GetNext().GetHash()] < app.GetMinWorkers() {
			return false
		}
	}
	return len(reports) > 0
}

func (s *Server) switchApp(ctx context.Context, name, hash string) {
	err := s.member.Meta.Update(ctx, func(state *nodev1.MetaState) error {
		if state.GetApps()[name].GetNext().GetHash() != hash {
			return fmt.Errorf("version %s is no longer the next one", hash)
		}
		return s.appRules().Switch(state, name)
	})
	if err != nil { // SwitchApps tries again; if the problem persists, ListApps reports it
		s.Log.Debug("cannot switch an app to its next version", slog.String("app", name), slog.Any("error", err))
		return
	}
	switched := &nodev1.DeployRequest{App: name, Change: &nodev1.DeployRequest_Version{Version: &nodev1.AppVersion{Hash: hash}}}
	s.AuditLog.Begin("writ", s.ID, nodev1.AdminService_Deploy_FullMethodName, switched)("switched")
}

// SyncApps updates the registry from this node's meta state.
func (s *Server) SyncApps() {
	if s.Apps.Sync(s.member.Meta.State()) {
		s.Log.Info("the kinds have changed", slog.Any("kinds", s.Registry.Kinds()), slog.Any("problems", s.Apps.Problems()))
	}
}

// CatchUpApps waits until the registry has every deploy that was finished before the call. It returns
// NOT_EXECUTED if it cannot reach the meta group's leader, or cannot load an app.
func (s *Server) CatchUpApps() error {
	if err := s.catchUp(); err != nil {
		return err
	}
	return s.Apps.Lacking()
}

// catchUps lets concurrent callers of CatchUpApps share one request to the meta group's leader. CatchUpApps
// is called whenever a request names an unknown kind, so many misspelled names could otherwise flood the
// leader.
type catchUps struct {
	mu    syncutil.LongMutex
	began time.Time // when the last question was asked
	err   error
}

func (s *Server) catchUp() error {
	called, c := time.Now(), &s.catchUps
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.began.After(called) {
		c.began = time.Now()
		c.err = s.awaitMetaLeader()
	}
	return c.err
}

// awaitMetaLeader waits until this node's meta state has caught up with that of the meta group's leader.
func (s *Server) awaitMetaLeader() error {
	if s.Parts() == nil { // a client's call can come at any time
		return s.ErrNotFormed()
	}
	ctx, cancel := context.WithTimeout(context.Background(), appsTimeout)
	defer cancel()
	ready, _ := s.member.Meta.Ready()
	if ready && !s.member.Meta.IsLeader() {
		report, err := reporter{s}.Report(ctx, s.member.Meta.Leader())
		ready = err == nil && s.member.awaitVersion(ctx, report.GetMetaVersion()) == nil
	}
	if !ready {
		return model.Errorf(model.NotExecuted, "node %s cannot reach the leader of the meta group, so it cannot tell which kinds are deployed: check the names, and try again", s.ID)
	}
	s.SyncApps()
	return nil
}
