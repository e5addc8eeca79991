package cluster

import (
	"context"
	"errors"
	"log/slog"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// RegistrarConfig configures [NewRegistrar].
type RegistrarConfig struct {
	Identity   *Identity
	Zone       string
	FormatMax  uint32
	Meta       Meta
	Members    MetaMembers
	Controller *Controller
	Peers      Founders
	Directory  Directory
	Logger     *slog.Logger
}

// Registrar keeps this node's entry in the cluster's node registry up to date. Once the node has become a
// member of the cluster, it also records that fact in the node's Identity. Only one goroutine may call Step.
type Registrar struct {
	config RegistrarConfig
	notice *notice
}

// NewRegistrar makes a registrar.
func NewRegistrar(c RegistrarConfig) *Registrar {
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return &Registrar{config: c, notice: newNotice(c.Logger)}
}

// State says why the node is not registered, or returns "" if it is.
func (r *Registrar) State() string { return r.notice.text() }

// Step registers the node if need be.
func (r *Registrar) Step(ctx context.Context) (more bool, err error) {
	id, state := r.config.Identity, r.config.Meta.State()
	voters, _ := r.config.Members.Members()
	if !id.Member() && (state.GetClusterId() != "" || len(voters) > 0) {
		if err := id.join(id.ClusterID()); err != nil {
			return false, err
		}
	}
	req := &nodev1.RegisterRequest{Node: id.Name(), Incarnation: id.Incarnation(), Zone: r.config.Zone, FormatMax: r.config.FormatMax}
	known := registered(state, req)
	if known && r.config.Meta.Leader() != "" {
		r.notice.set("")
		return false, nil
	}
	if id.Member() {
		req.ClusterId = id.ClusterID()
	}
	_, err = r.register(ctx, req)
	var refusal *model.Error
	switch {
	case errors.As(err, &refusal) && refusal.Reason == model.Denied:
		r.notice.set("the registry refuses this node: " + refusal.Message)
	case known:
		// This node is already in its own copy of the node registry. It asked to register again only because
		// it knows no leader of the meta group, which could mean that it was removed from the cluster. The
		// request was not denied, so there is no sign of a removal, and no problem to report.
		r.notice.set("")
		return false, nil
	case err != nil && id.Member() && r.config.Meta.Leader() == "":
		// The error is another node's answer, which may be about that node's own empty directory.
		r.notice.set("this node belongs to cluster " + id.ClusterID() + ", and waits for a majority of its nodes")
	case err != nil:
		r.notice.set("not registered yet: " + cause(err))
	}
	return err == nil, err
}

func (r *Registrar) register(ctx context.Context, req *nodev1.RegisterRequest) (*nodev1.RegisterResponse, error) {
	if r.config.Meta.IsLeader() {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		return r.config.Controller.Register(ctx, req)
	}
	var nodes []string
	if leader := r.config.Meta.Leader(); leader != "" {
		nodes = append(nodes, leader)
	}
	for _, m := range r.config.Directory.Members() {
		if m.Alive && m.Name != req.GetNode() {
			nodes = append(nodes, m.Name)
		}
	}
	return registerWithAny(ctx, r.config.Peers, nodes, req)
}
