package route

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"writ/actors/entity"
	"writ/internal/api/grpcerr"
	"writ/internal/shardmap"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/sharding"
)

// Executor is the runtime of this node. Its errors are *[entity.Error] or the
// context's. If it does not lead the shard it answers NOT_EXECUTED with the
// details "leader" (a node's name) and "term", as far as it knows them. It
// answers reads with consistency STALE from any replica that it holds.
type Executor interface {
	Execute(ctx context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error)
	DeliverBatch(ctx context.Context, req *nodev1.DeliverBatchRequest, answered Answered) error
}

// Table is what this node knows about shards and nodes. All of it may be old.
type Table interface {
	// Map is the cluster's shards; it is empty until the cluster has formed.
	Map() sharding.Map
	// NoteSealed puts a shard's children in its place in the map.
	NoteSealed(shard uint32)
	// Placed is false for a child of a split that has not finished.
	Placed(shard uint32) bool
	// Leader is who leads a shard, "" if nobody is known to.
	Leader(shard uint32) (node string, term uint64)
	Addresses
	// Replicas are the nodes that should hold the shard.
	Replicas(shard uint32) []string
}

// Names of details by which a node that does not lead says who does.
const (
	leaderDetail = "leader"
	termDetail   = "term"
)

// DefaultLeaderWait is how long a call waits for a leader before it gets
// NOT_EXECUTED: longer than the half second within which a killed leader has a
// successor, so that the client need not retry; short enough for it to try another
// node well within its deadline.
const DefaultLeaderWait = 600 * time.Millisecond

// maxTries bounds how often one call is tried while leaders come and go: as often
// as a dead leader and its successor can be asked within DefaultLeaderWait.
const maxTries = 12

// firstRetry is the first pause before a leader that has refused is asked again. The
// pause doubles each time and starts over with another leader. A new leader is known
// some milliseconds before it may serve: an entry of the log has to open its term.
const firstRetry = 10 * time.Millisecond

// newChildRetry is the pause before a child of a running split is asked again. It is about to be
// born and to elect its leader, and every command of its range waits for that.
const newChildRetry = 5 * time.Millisecond

// RouterConfig holds what a [Router] needs. All fields but the
// durations must be set.
type RouterConfig struct {
	// Node is this node's name.
	Node string
	// ClusterID is "" until the cluster has formed.
	ClusterID func() string
	Executor  Executor
	Table     Table
	Peers     *Peers
	// LeaderWait bounds the wait for a leader; 0: DefaultLeaderWait.
	LeaderWait time.Duration
	// SupersededGrace is how long a node that no longer leads is still waited
	// for; 0: DefaultSupersededGrace.
	SupersededGrace time.Duration
}

// Router carries calls and events to the leader of their shard. It is safe for
// concurrent use.
type Router struct {
	cfg RouterConfig

	mu      sync.Mutex
	changed chan struct{} // closed by Wake
	flights map[*flight]struct{}
}

// NewRouter makes a router. Call [Router.Wake] whenever the table has changed.
func NewRouter(cfg RouterConfig) (*Router, error) {
	if cfg.Node == "" || cfg.ClusterID == nil || cfg.Executor == nil || cfg.Table == nil || cfg.Peers == nil {
		return nil, errors.New("router: node, cluster id, host, table and peers must be set")
	}
	if cfg.LeaderWait == 0 {
		cfg.LeaderWait = DefaultLeaderWait
	}
	if cfg.SupersededGrace == 0 {
		cfg.SupersededGrace = DefaultSupersededGrace
	}
	return &Router{cfg: cfg, changed: make(chan struct{}), flights: make(map[*flight]struct{})}, nil
}

// Wake tells calls that wait for a leader, or for one that no longer leads, to
// look at the table again.
func (r *Router) Wake() {
	r.mu.Lock()
	close(r.changed)
	r.changed = make(chan struct{})
	flying := slices.Collect(maps.Keys(r.flights))
	r.mu.Unlock()
	for _, f := range flying {
		r.supersede(f)
	}
}

// Changed returns a channel that the next call of [Router.Wake] closes.
func (r *Router) Changed() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.changed
}

// Route carries a client's call to the leader of its entity's shard, or a
// stale read to any replica. It fills in cluster, shard and term hint. It
// repeats the call while the answer is NOT_EXECUTED, for LeaderWait at most. A call
// whose leader fell silent and was superseded goes to the successor once more: that
// one knows the key of a command that was executed. Unless the successor tells the outcome, the call is OUTCOME_UNKNOWN as
// before: a refusal of the repetition says nothing of the first.
func (r *Router) Route(ctx context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	ref, err := CallRef(req)
	if err != nil {
		return nil, err
	}
	send := func(ctx context.Context, at candidate) (*nodev1.ForwardResponse, error) {
		// A fresh envelope for each try: the host may still hold an earlier one.
		own := &nodev1.ForwardRequest{
			ClusterId: r.cfg.ClusterID(),
			Shard:     at.shard,
			TermHint:  at.term,
			Tenant:    req.GetTenant(),
			Trace:     req.GetTrace(),
			Client:    req.GetClient(),
			Source:    req.GetSource(),
			Call:      req.GetCall(),
		}
		if at.node == r.cfg.Node {
			return r.cfg.Executor.Execute(ctx, own)
		}
		return r.cfg.Peers.Forward(ctx, at.node, own)
	}
	if req.GetRead().GetConsistency() == writv1.Consistency_STALE {
		return anyReplica(ctx, r, ref, send)
	}
	resp, err := toLeader(ctx, r, ref, r.cfg.LeaderWait, send)
	if errors.Is(err, grpcerr.ErrSuperseded) && safeToRepeatLate(req) {
		if again, refused := toLeader(ctx, r, ref, r.cfg.LeaderWait, send); refused == nil {
			return again, nil
		}
	}
	return resp, err
}

// safeToRepeatLate reports whether a second copy of a call does no harm however late it
// comes. One of a command whose key is forgotten by then would execute again, unless
// it says when the command was issued: then it is EXPIRED.
func safeToRepeatLate(req *nodev1.ForwardRequest) bool {
	command := req.GetSubmit()
	return command == nil || command.GetIssuedAt() != nil
}

// candidate is where a try goes.
type candidate struct {
	shard uint32
	node  string
	term  uint64
}

// candidates are the nodes to ask, in this order: the leader if one is known, else
// all replicas, the local one first, since one of them may know more.
func (r *Router) candidates(shard uint32) []candidate {
	if node, term := r.cfg.Table.Leader(shard); node != "" {
		return []candidate{{shard, node, term}}
	}
	return r.replicas(shard, "")
}

// replicas are all nodes that may hold the shard: this one first, then the one
// preferred, if any, then the others.
func (r *Router) replicas(shard uint32, preferred string) []candidate {
	nodes := r.cfg.Table.Replicas(shard)
	var order []candidate
	add := func(node string) {
		for _, t := range order {
			if t.node == node {
				return
			}
		}
		order = append(order, candidate{shard: shard, node: node})
	}
	if slices.Contains(nodes, r.cfg.Node) {
		add(r.cfg.Node)
	}
	if preferred != "" {
		add(preferred)
	}
	for _, node := range nodes {
		add(node)
	}
	return order
}

type sender[Resp any] func(ctx context.Context, at candidate) (Resp, error)

// toLeader tries, follows one redirect, and as long as nothing was executed
// waits for the table to name another leader, or a little, and tries again.
func toLeader[Resp any](ctx context.Context, r *Router, ref entity.Ref, wait time.Duration, send sender[Resp]) (Resp, error) {
	return atOwner(r, ref, func(shard uint32) (Resp, error) { return toLeaderOf(ctx, r, shard, wait, send) })
}

// atOwner asks the shard that owns an entity, and its child if it has split.
func atOwner[Resp any](r *Router, ref entity.Ref, ask func(shard uint32) (Resp, error)) (resp Resp, err error) {
	shards, hash := r.cfg.Table.Map(), sharding.Hash(ref)
	if shards.Len() == 0 {
		return resp, NotFormed()
	}
	for shard := shards.LocateHash(hash); ; {
		if resp, err = ask(shard); !shardmap.IsSealed(err) {
			return resp, err
		}
		child := r.cfg.Table.Map().LocateHash(hash)
		if child <= shard {
			return resp, err
		}
		shard = child
	}
}

// hasSplit reports whether a refusal, or the table, says that a shard has split. The table remembers it.
func (r *Router) hasSplit(shard uint32, refusal error) bool {
	if shardmap.IsSealed(refusal) {
		r.cfg.Table.NoteSealed(shard)
		return true
	}
	return shardmap.HasSplit(r.cfg.Table.Map(), shard)
}

func toLeaderOf[Resp any](ctx context.Context, r *Router, shard uint32, wait time.Duration, send sender[Resp]) (Resp, error) {
	var none Resp
	send = unlessSuperseded(r, send)
	var over <-chan time.Time // runs from the first refusal
	again := firstRetry
	for try := 1; ; try++ {
		wakeup := r.Changed() // before the table is read, so that no change is missed
		tried := r.candidates(shard)
		resp, err := follow(ctx, shard, tried, send)
		if entity.ReasonOf(err) != entity.NotExecuted {
			return resp, err
		}
		if r.hasSplit(shard, err) {
			return none, shardmap.ErrSealed(shard)
		}
		if over == nil {
			over = time.After(wait)
		}
		if !r.cfg.Table.Placed(shard) {
			try, again = 0, newChildRetry
		}
		if try == maxTries {
			return none, r.hint(shard, err)
		}
		switch r.waitForOther(ctx, shard, tried, wakeup, over, again) {
		case givesUp:
			return none, r.hint(shard, err)
		case asksAgain:
			again *= 2
		case asksOther:
			again = firstRetry
		}
	}
}

// follow asks one candidate after the other until one does more than refuse. The
// first that names another leader is followed, once.
func follow[Resp any](ctx context.Context, shard uint32, candidates []candidate, send sender[Resp]) (Resp, error) {
	var resp Resp
	if len(candidates) == 0 {
		return resp, entity.Errorf(entity.NotExecuted, "no leader and no replica of shard %d is known", shard)
	}
	var err error
	for _, at := range candidates {
		resp, err = send(ctx, at)
		if next, ok := redirect(at, err); ok {
			return send(ctx, next)
		}
		if entity.ReasonOf(err) != entity.NotExecuted || shardmap.IsSealed(err) {
			break
		}
	}
	return resp, err
}

// redirect reads the leader out of a node's refusal.
func redirect(at candidate, err error) (candidate, bool) {
	e, ok := errors.AsType[*entity.Error](err)
	if !ok || e.Reason != entity.NotExecuted {
		return candidate{}, false
	}
	leader := e.Details[leaderDetail]
	if leader == "" || leader == at.node {
		return candidate{}, false
	}
	term, _ := strconv.ParseUint(e.Details[termDetail], 10, 64) // 0, no hint, if it does not parse
	return candidate{shard: at.shard, node: leader, term: term}, true
}

// next is what a refused call does.
type next int

const (
	givesUp next = iota
	asksAgain
	asksOther
)

// waitForOther waits until the table names a leader that was not tried, or until
// those that were may be asked again. It gives up when the time is over or the
// caller is gone.
func (r *Router) waitForOther(ctx context.Context, shard uint32, tried []candidate, wakeup <-chan struct{}, over <-chan time.Time, again time.Duration) next {
	pause := time.NewTimer(again)
	defer pause.Stop()
	for {
		select {
		case <-wakeup:
		case <-pause.C:
			select {
			case <-over: // both at once: the time is over
				return givesUp
			default:
				return asksAgain
			}
		case <-over:
			return givesUp
		case <-ctx.Done():
			return givesUp
		}
		wakeup = r.Changed()
		if node, term := r.cfg.Table.Leader(shard); node != "" && !slices.Contains(tried, candidate{shard, node, term}) {
			return asksOther
		}
	}
}

// hint is the answer to a call that only a leader may take and none took. Without a
// leader its text says so: what the last node of several has said, a refused
// connection for example, would send people the wrong way.
func (r *Router) hint(shard uint32, err error) error {
	located := r.located(shard, err)
	if e, ok := errors.AsType[*entity.Error](located); ok {
		switch leader := e.Details[leaderDetail]; {
		case leader == "":
			e.Message = fmt.Sprintf("shard %d has no leader just now: see \"writ cluster status\"", shard)
		case r.cfg.Peers.pool.mesh.Unreachable(leader, nodev1.Link_GRPC):
			e.Message = fmt.Sprintf("%s cannot reach %s, which leads shard %d: see \"writ cluster status\"", r.cfg.Node, leader, shard)
		}
	}
	return located
}

// located adds to an error whom the table holds for the leader.
func (r *Router) located(shard uint32, err error) error {
	e, ok := errors.AsType[*entity.Error](err)
	if !ok {
		return err
	}
	own := &entity.Error{Reason: e.Reason, Message: e.Message, RetryAfter: e.RetryAfter, Details: maps.Clone(e.Details)}
	own.With("shard", strconv.FormatUint(uint64(shard), 10))
	if node, term := r.cfg.Table.Leader(shard); node != "" && own.Details[leaderDetail] == "" {
		own.With(leaderDetail, node).With(termDetail, strconv.FormatUint(term, 10))
	}
	return own
}

// anyReplica tries the local replica, then the leader, then the others, each
// once, until one answers.
func anyReplica[Resp any](ctx context.Context, r *Router, ref entity.Ref, send sender[Resp]) (Resp, error) {
	return atOwner(r, ref, func(shard uint32) (Resp, error) { return anyReplicaOf(ctx, r, shard, send) })
}

// anyReplicaOf waits for a child of a running split as for a leader.
func anyReplicaOf[Resp any](ctx context.Context, r *Router, shard uint32, send sender[Resp]) (Resp, error) {
	for began := time.Now(); ; {
		resp, err := eachReplica(ctx, r, shard, send)
		if entity.ReasonOf(err) != entity.NotExecuted {
			return resp, err
		}
		if r.hasSplit(shard, err) {
			return resp, shardmap.ErrSealed(shard)
		}
		if r.cfg.Table.Placed(shard) || time.Since(began) > r.cfg.LeaderWait {
			return resp, err
		}
		select {
		case <-time.After(newChildRetry):
		case <-ctx.Done():
			return resp, err
		}
	}
}

func eachReplica[Resp any](ctx context.Context, r *Router, shard uint32, send sender[Resp]) (Resp, error) {
	var resp Resp
	leader, _ := r.cfg.Table.Leader(shard)
	var err error = entity.Errorf(entity.NotExecuted, "no replica of shard %d is known", shard)
	for _, at := range r.replicas(shard, leader) {
		resp, err = send(ctx, at)
		// A read has no effect: one that was lost on the way can be tried elsewhere.
		if reason := entity.ReasonOf(err); reason != entity.NotExecuted && reason != entity.OutcomeUnknown || shardmap.IsSealed(err) {
			return resp, err
		}
	}
	return resp, r.located(shard, err)
}

// NotFormed returns the refusal of a node that does not know the cluster's shards yet.
func NotFormed() *entity.Error {
	return entity.Errorf(entity.NotExecuted, "this node does not know the shards yet: \"writ health\" shows what it is waiting for")
}

// CallRef names the entity of a client's call.
func CallRef(req *nodev1.ForwardRequest) (entity.Ref, error) {
	ref := req.GetSubmit().GetEntity()
	switch call := req.GetCall().(type) {
	case *nodev1.ForwardRequest_Read:
		ref = call.Read.GetEntity()
	case *nodev1.ForwardRequest_Outcome:
		ref = call.Outcome.GetEntity()
	case *nodev1.ForwardRequest_Cancel:
		ref = call.Cancel.GetEntity()
	}
	if ref == nil || req.GetTenant() == "" {
		return entity.Ref{}, entity.Errorf(entity.Invalid, "the forwarded call names no tenant or entity")
	}
	return entity.Ref{Tenant: req.GetTenant(), Kind: ref.GetKind(), ID: ref.GetId()}, nil
}

// Routes returns the leader of each hash range, so that a client can send commands straight to it.
func (r *Router) Routes(tenant string) *writv1.Routes {
	// Clients divide the hashes evenly among the entries, so a shard has one for each of the
	// narrowest ranges that it covers.
	shards := r.cfg.Table.Map()
	depth := shards.Depth()
	leaders := make([]string, 0, int(shards.Tree())<<depth)
	for _, shard := range shards.Shards() {
		leader, _ := r.cfg.Table.Leader(shard)
		for range 1 << (depth - shards.Tree().Depth(shard)) {
			leaders = append(leaders, leader)
		}
	}
	return &writv1.Routes{Node: r.cfg.Node, Tenant: tenant, Leaders: leaders}
}
