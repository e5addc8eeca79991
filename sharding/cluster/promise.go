package cluster

import (
	"context"
	"encoding/hex"
	"errors"
	"slices"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// These are the keys and values of the error details with which [Formation.Promise] refuses a request. They
// tell the caller which cluster the refusing node has already joined or promised to form.
const (
	detailCluster  = "cluster"
	detailBound    = "bound"
	detailListHash = "list_hash"

	boundMember   = "member"   // the node belongs to a formed cluster
	boundPromised = "promised" // the node has promised to form a cluster, which may never happen
)

// Promise handles a request from the node that is forming a cluster. It permanently binds this node to that
// cluster and its list of initial nodes, and refuses later requests for any other. A request without a
// cluster id only asks whether this node is already bound.
func (f *Formation) Promise(_ context.Context, req *nodev1.PromiseRequest) (*nodev1.PromiseResponse, error) {
	id := f.config.Identity
	r := id.snapshot()
	if err := f.checkPromise(r, req); err != nil {
		return nil, err
	}
	if req.GetClusterId() != "" {
		if err := id.promise(req.GetClusterId(), f.listHash); err != nil {
			// The node could not store its promise to join this cluster. Either it has just promised to join
			// another cluster, or the disk cannot be written.
			return nil, model.Errorf(model.NotExecuted, "%v", err)
		}
	}
	return &nodev1.PromiseResponse{Node: r.Name, Incarnation: r.Incarnation, Zone: f.config.Zone}, nil
}

// checkPromise returns an error if this node must refuse the request to form a cluster, and nil if it may
// agree.
func (f *Formation) checkPromise(r identityRecord, req *nodev1.PromiseRequest) error {
	sameList := hex.EncodeToString(req.GetListHash()) == f.listHash
	switch {
	case r.rejoins():
		return f.refuse(r, "it has lost its data and is waiting to rejoin cluster %s", r.ClusterID)
	case r.ClusterID != "" && r.ClusterID != req.GetClusterId():
		return f.refuse(r, "it belongs to cluster %s", r.ClusterID)
	case req.GetClusterId() == "":
		return nil // the caller only asked whether this node is already bound to a cluster, and it is not
	case !sameList || !f.first(req.GetFrom()) || !f.listed(r.Name):
		return f.refuse(r, "it was started with another list of initial nodes")
	case r.ClusterID == "":
		if other := f.elsewhere(req.GetClusterId()); other != "" {
			return f.refuse(r, "it sees nodes of cluster %s, which already exists", other)
		}
		if f.config.CannotFound != nil {
			return f.refuse(r, "%v", f.config.CannotFound)
		}
	}
	return nil
}

func (f *Formation) refuse(r identityRecord, format string, args ...any) error {
	e := model.Errorf(model.Denied, format, args...).With(detailCluster, r.ClusterID).With(detailListHash, r.ListHash)
	switch {
	case r.Member, f.config.Configured():
		return e.With(detailBound, boundMember)
	case r.ClusterID != "":
		return e.With(detailBound, boundPromised)
	}
	return e
}

func (f *Formation) listed(name string) bool { return slices.Contains(f.list, name) }

// elsewhere looks for a live node that belongs to a different cluster than the given one. It returns that
// cluster's id, or "" if there is no such node. It ignores the initial nodes, because the cluster id of such
// a node may be only a promise to join a cluster that was never formed.
func (f *Formation) elsewhere(except string) string {
	for _, m := range f.config.Directory.Members() {
		if m.Alive && m.ClusterID != "" && m.ClusterID != except && !f.listed(m.Name) {
			return m.ClusterID
		}
	}
	return ""
}

// binding describes the cluster that another node has already joined or promised to form. It is read from the
// error with which that node refused a Promise call.
type binding struct{ state, clusterID, listHash string }

func boundTo(err error) binding {
	var e *model.Error
	if !errors.As(err, &e) {
		return binding{}
	}
	return binding{e.Details[detailBound], e.Details[detailCluster], e.Details[detailListHash]}
}
