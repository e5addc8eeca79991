package server

import (
	"context"
	"slices"
	"sync"
	"time"

	"writ/actors/apps/definitions"
	"writ/base/model"
	"writ/base/syncutil"
	nodev1 "writ/proto/writ/node/v1"
)

// classOf returns the component that validates either sink definitions or source definitions.
func (a *admin) classOf(class nodev1.Definition_Class) (definitions.Class, error) {
	switch class {
	case nodev1.Definition_SINK:
		return a.node.Sinks, nil
	case nodev1.Definition_SOURCE:
		return a.node.Sources, nil
	case nodev1.Definition_CLASS_UNSPECIFIED:
	}
	return nil, model.Errorf(model.Invalid, "the request must specify sinks or sources")
}

// ListDefinitions implements AdminService.
func (a *admin) ListDefinitions(ctx context.Context, req *nodev1.ListDefinitionsRequest) (*nodev1.ListDefinitionsResponse, error) {
	class, err := a.classOf(req.GetClass())
	if err != nil {
		return nil, err
	}
	list, err := definitions.List(ctx, a.Meta.State(), class, a.node.Secrets, req)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "%v", err)
	}
	return &nodev1.ListDefinitionsResponse{Definitions: list}, nil
}

// ChangeDefinitions implements AdminService.
func (a *admin) ChangeDefinitions(ctx context.Context, req *nodev1.ChangeDefinitionsRequest) (res *nodev1.ChangeDefinitionsResponse, err error) {
	class, err := a.classOf(req.GetClass())
	if err != nil {
		return nil, err
	}
	if err := a.node.checkTenantsNamed(ctx, req); err != nil {
		return nil, err
	}
	if err := a.Meta.Update(ctx, func(s *nodev1.MetaState) (err error) {
		res, err = definitions.Change(s, class, req)
		if !req.GetDryRun() {
			a.node.Refusals.Note(definitions.Noun(req.GetClass()), err)
		}
		if err != nil {
			return model.Errorf(model.Invalid, "%v", err)
		}
		return nil
	}); err != nil {
		return nil, err
	}
	if res.GetDone() {
		res.Behind = a.node.awaitPropagation(ctx, a.Meta.State())
	}
	return res, nil
}

const (
	propagationTimeout = 10 * time.Second
	propagationPoll    = 50 * time.Millisecond
)

// awaitVersion waits until this node has applied a version of the meta state.
func (m *member) awaitVersion(ctx context.Context, version uint64) error {
	for m.Meta.State().GetVersion() < version {
		if !syncutil.Sleep(ctx, propagationPoll) {
			return ctx.Err()
		}
	}
	return nil
}

// awaitPropagation waits until all live nodes have applied the given meta state, and returns the nodes that
// have not confirmed that. This matters when a sink subscribes to events: a shard's leader does not copy
// events to the sink until it has the sink's definition.
func (n *Server) awaitPropagation(ctx context.Context, state *nodev1.MetaState) (lagging []string) {
	ctx, cancel := context.WithTimeout(ctx, propagationTimeout)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for name, entry := range state.GetNodes() {
		if entry.GetState() == nodev1.NodeEntry_REMOVED {
			continue
		}
		wg.Go(func() {
			for ctx.Err() == nil && n.Alive(name) {
				if report, err := (reporter{n}).Report(ctx, name); err == nil && report.GetMetaVersion() >= state.GetVersion() {
					return
				}
				syncutil.Sleep(ctx, propagationPoll)
			}
			mu.Lock()
			defer mu.Unlock()
			lagging = append(lagging, name)
		})
	}
	wg.Wait()
	slices.Sort(lagging)
	return lagging
}
