package node

import (
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/internal/admin/auditlog"
	"writ/internal/api/gateway"
	"writ/internal/format"
	"writ/internal/security/keys"
	nodev1 "writ/proto/writ/node/v1"
)

// TLSConfig names a node's certificate, its key and the authorities that it trusts.
type TLSConfig = keys.TLS

func (c Config) keys() keys.Config {
	return keys.Config{TLS: c.TLS, GossipKey: c.GossipKey, GossipKeyFile: c.GossipKeyFile, Tokens: c.Tokens}
}

func (n *Node) openKeys() (err error) {
	n.keys, err = keys.Open(n.cfg.keys(), func(ring [][]byte) {
		if err := n.gossip.UseKeys(ring); err != nil {
			n.log.Error("gossip has not taken its keys", slog.Any("error", err))
		}
		n.pool.Renew()
	}, n.log)
	n.credentials, n.orders = n.keys.Credentials, auditlog.New(n.cfg.ID, security{node: n}.write, n.log)
	return err
}

func (n *Node) openSecurity(metrics *prometheus.Registry) {
	n.keyWatch = keys.NewWatch(n.keys, security{node: n}, metrics)
	nodev1.RegisterSecurityServiceServer(n.server.Registrar(), security{node: n})
}

// ReloadTokens reads the token table, the gossip keys and the certificates again, as the node
// does by itself every few seconds. What cannot be used stays as it is, and the log says why.
func (n *Node) ReloadTokens() error { return n.keys.Reload() }

type security struct {
	nodev1.UnimplementedSecurityServiceServer
	node *Node
}

// WhoAmI implements SecurityService.
func (s security) WhoAmI(ctx context.Context, _ *nodev1.WhoAmIRequest) (*nodev1.WhoAmIResponse, error) {
	id, err := s.node.credentials.Authenticate(ctx)
	res := &nodev1.WhoAmIResponse{Name: id.Name, Tenant: id.Tenant, Kinds: id.Kinds, Tenants: id.Tenants, Open: s.node.cfg.Tokens == ""}
	for _, right := range id.Permissions {
		res.May = append(res.May, string(right))
	}
	return res, gateway.ToStatus(err)
}

// Keys implements SecurityService.
func (s security) Keys(ctx context.Context, _ *nodev1.KeysRequest) (*nodev1.KeysResponse, error) {
	if len(s.Names()) == 0 { // a node alone would agree with itself
		return nil, gateway.ToStatus(s.node.errNotFormed())
	}
	return s.node.keyWatch.Compare(ctx), nil
}

// Names implements keys.Cluster.
func (s security) Names() (names []string) {
	for name, entry := range (crashMeta{s.node}).State().GetNodes() {
		if entry.GetState() != nodev1.NodeEntry_REMOVED {
			names = append(names, name)
		}
	}
	return names
}

// KeysOf implements keys.Cluster.
func (s security) KeysOf(ctx context.Context, node string) (*nodev1.NodeKeys, error) {
	req := &nodev1.OwnKeysRequest{ClusterId: s.node.clusterID()}
	switch {
	case node == s.node.cfg.ID:
		return s.OwnKeys(ctx, req)
	case (crashMeta{s.node}).State().GetNodes()[node].GetFormatMax() < format.Orders:
		return nil, entity.Errorf(entity.NotExecuted, "it runs an older version, which rotates nothing but tokens")
	}
	return s.node.peers.OwnKeys(ctx, node, req)
}

// OwnKeys implements SecurityService.
func (s security) OwnKeys(_ context.Context, req *nodev1.OwnKeysRequest) (*nodev1.NodeKeys, error) {
	_ = s.node.keys.Reload() // the answer names the problems
	return s.node.keys.Describe(), gateway.ToStatus(s.checkCluster(req.GetClusterId()))
}

func (s security) checkCluster(id string) error {
	if id != s.node.clusterID() {
		return entity.Errorf(entity.NotExecuted, "the caller's cluster is not that of node %s", s.node.cfg.ID)
	}
	return nil
}

// keeping returns the parts if the cluster keeps an audit log.
func (s security) keeping() (*parts, error) {
	p := s.node.parts()
	if p == nil || len(p.meta.State().GetShards()) == 0 {
		return nil, s.node.errNotFormed()
	}
	if s.node.activeFormat() < format.Orders {
		return nil, entity.Errorf(entity.Invalid, "the cluster keeps an audit log from format %d on: run \"writ cluster upgrade\"; until then orders are in the nodes' logs", format.Orders)
	}
	return p, nil
}

// ListOrders implements SecurityService. Any node answers, also without a majority.
func (s security) ListOrders(_ context.Context, req *nodev1.ListOrdersRequest) (*nodev1.ListOrdersResponse, error) {
	p, err := s.keeping()
	if err != nil {
		return nil, gateway.ToStatus(err)
	}
	unwritten := s.node.orders.Unwritten() // first, or an entry that moves meanwhile would be in neither
	return auditlog.List(p.meta.State().GetAuditLog(), unwritten, req), nil
}

// write returns when this node's replica of the meta group has the entries.
func (s security) write(ctx context.Context, entries []*nodev1.Order) error {
	p, err := s.keeping()
	if err != nil {
		return err
	}
	res, err := ask(ctx, s.node, p.meta.Leader(), &nodev1.NoteOrdersRequest{ClusterId: s.node.clusterID(), Orders: entries}, control.noteOrders, s.node.peers.NoteOrders)
	for err == nil && p.meta.State().GetVersion() < res.GetVersion() {
		<-time.After(spreadPoll)
		err = ctx.Err()
	}
	return err
}

// NoteOrders implements SecurityService.
func (s security) NoteOrders(ctx context.Context, req *nodev1.NoteOrdersRequest) (*nodev1.NoteOrdersResponse, error) {
	if err := s.checkCluster(req.GetClusterId()); err != nil {
		return nil, gateway.ToStatus(err)
	}
	res, err := control{s.node}.noteOrders(ctx, req)
	return res, gateway.ToStatus(err)
}

func (c control) noteOrders(ctx context.Context, req *nodev1.NoteOrdersRequest) (*nodev1.NoteOrdersResponse, error) {
	p, err := security{node: c.node}.keeping()
	if err != nil {
		return nil, err
	}
	err = p.meta.Update(ctx, func(state *nodev1.MetaState) error {
		if state.GetAuditLog() == nil {
			state.AuditLog = new(nodev1.AuditLog)
		}
		auditlog.Add(state.GetAuditLog(), req.GetOrders()...)
		return nil
	})
	return &nodev1.NoteOrdersResponse{Version: p.meta.State().GetVersion()}, err
}

// withoutAuditLog keeps a status short.
func withoutAuditLog(state *nodev1.MetaState) *nodev1.MetaState {
	state = proto.CloneOf(state)
	state.AuditLog = nil
	return state
}
