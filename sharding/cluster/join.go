package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// joinAny joins the cluster that the live nodes in gossip belong to, if there is exactly one such cluster.
// Otherwise it only updates the status message. It never forms a cluster: if there is none yet, and this node
// is one of the initial nodes, it waits for the first of those nodes to start the formation.
func (f *Formation) joinAny(ctx context.Context, r identityRecord) (bool, error) {
	clusters := map[string]bool{}
	for _, m := range f.config.Directory.Members() {
		if m.Alive && m.ClusterID != "" && m.Name != r.Name {
			clusters[m.ClusterID] = true
		}
	}
	switch {
	case len(clusters) > 1:
		f.notice.set(fmt.Sprintf("joining: there are %d clusters under this cluster's name, and this node cannot choose", len(clusters)))
		return false, nil
	case len(clusters) == 1:
		for id := range clusters {
			return f.join(ctx, r, id)
		}
	case f.listed(r.Name) && !f.config.Init && f.unseen() == "":
		f.notice.set("no initial node has announced a cluster: " + initHint)
	case f.listed(r.Name):
		f.notice.set(fmt.Sprintf("forming a cluster: waiting for node %s, the first of %s%s", f.list[0], strings.Join(f.list, ","), f.unseen()+cmp.Or(f.obstacle(), networkHint)))
	default:
		f.notice.set("joining: waiting to meet a node that belongs to a cluster")
	}
	return false, nil
}

// unseen returns text that lists the initial nodes that are not alive in gossip, for appending to a status
// message. It returns "" if all are alive.
func (f *Formation) unseen() string {
	var missing []string
	members := f.config.Directory.Members()
	for _, name := range f.list {
		if !slices.ContainsFunc(members, func(m Member) bool { return m.Name == name && m.Alive }) {
			missing = append(missing, name)
		}
	}
	if len(missing) == 0 {
		return ""
	}
	return "; not seen in gossip: " + strings.Join(missing, ", ")
}

// join registers this node, whose disk is empty, with an existing cluster. If a node of the same name is
// already registered, this one replaces it as a new incarnation.
func (f *Formation) join(ctx context.Context, r identityRecord, clusterID string) (bool, error) {
	req := &nodev1.RegisterRequest{Node: r.Name, Incarnation: r.Incarnation, Zone: f.config.Zone, FormatMax: f.config.FormatMax}
	var members []string
	for _, m := range f.config.Directory.Members() {
		if m.Alive && m.Name != r.Name && (m.ClusterID == clusterID || f.listed(m.Name)) {
			members = append(members, m.Name)
		}
	}
	resp, err := registerWithAny(ctx, f.config.Peers, members, req)
	var refusal *model.Error
	switch {
	case errors.As(err, &refusal) && refusal.Reason == model.Denied:
		return false, fmt.Errorf("join cluster %s: %s", clusterID, refusal.Message)
	case err != nil:
		f.notice.set(fmt.Sprintf("joining cluster %s: %s", clusterID, cause(err)))
		return false, nil
	case resp.GetClusterId() == "":
		return false, fmt.Errorf("join cluster %s: registered, but no cluster id came back", clusterID)
	}
	if err := f.config.Identity.join(resp.GetClusterId()); err != nil {
		return false, err
	}
	f.config.Logger.Info("joined a cluster", slog.String("cluster", resp.GetClusterId()))
	return true, nil
}

// rejoin registers this node with its cluster again, under a new incarnation, after the node has lost its
// Raft log. It asks only members of that cluster, ignores the list of initial nodes, and never forms a new
// cluster. If there are no other nodes, or most of them have lost their logs too, the node keeps waiting
// until an operator steps in.
func (f *Formation) rejoin(ctx context.Context, r identityRecord) (bool, error) {
	req := &nodev1.RegisterRequest{
		Node: r.Name, Incarnation: r.Incarnation, Zone: f.config.Zone, FormatMax: f.config.FormatMax, Replaces: r.Loss.Former,
	}
	var members []string
	for _, m := range f.config.Directory.Members() {
		if m.Alive && m.Name != r.Name && m.ClusterID == r.ClusterID {
			members = append(members, m.Name)
		}
	}
	resp, err := registerWithAny(ctx, f.config.Peers, members, req)
	if err == nil && resp.GetClusterId() != r.ClusterID {
		err = fmt.Errorf("cluster %s has answered", resp.GetClusterId())
	}
	if err != nil {
		directory := filepath.Join(f.config.Identity.dir, r.Loss.Directory)
		never := ""
		if r.Loss.Promised {
			never = fmt.Sprintf("; if that cluster was never formed (none of its nodes has ever served), clear the directory %s and start the node again", f.config.Identity.dir)
		}
		f.notice.set(fmt.Sprintf("%s; the data was moved to %s, and the node is waiting to rejoin cluster %s: %s; start the other nodes (a majority must still have its data)%s; if that is not possible, see docs/operate/troubleshooting.md#the-log-is-damaged",
			r.Loss.Reason, directory, r.ClusterID, cause(err), never))
		return false, nil
	}
	if err := f.config.Identity.rejoined(); err != nil {
		return false, err
	}
	f.config.Logger.Info("rejoined the cluster after log corruption", slog.String("cluster", r.ClusterID), slog.String("former", r.Loss.Former))
	return true, nil
}

// registerWithAny asks the nodes in turn until one has registered the caller. If a node names the meta
// group's leader, that leader is asked next.
func registerWithAny(ctx context.Context, peers Founders, nodes []string, req *nodev1.RegisterRequest) (*nodev1.RegisterResponse, error) {
	err := error(model.Errorf(model.NotExecuted, "no member can be reached"))
	asked := map[string]bool{}
	for queue := slices.Clone(nodes); len(queue) > 0; queue = queue[1:] {
		node := queue[0]
		if asked[node] {
			continue
		}
		asked[node] = true
		callCtx, cancel := context.WithTimeout(ctx, callTimeout)
		resp, callErr := peers.Register(callCtx, node, req)
		cancel()
		switch {
		case callErr == nil && resp.GetRegistered():
			return resp, nil
		case callErr == nil && resp.GetLeader() != "":
			queue = slices.Insert(queue, 1, resp.GetLeader())
			err = model.Errorf(model.NotExecuted, "node %s, the leader of the meta group, does not answer", resp.GetLeader())
		case callErr == nil:
			err = model.Errorf(model.NotExecuted, "the cluster's meta group has no leader")
		case model.ReasonOf(callErr) == model.Denied:
			return nil, callErr
		default:
			err = callErr
		}
	}
	return nil, err
}

// cause returns the text of an error without its reason code.
func cause(err error) string {
	if e, ok := errors.AsType[*model.Error](err); ok {
		return e.Message
	}
	return err.Error()
}
