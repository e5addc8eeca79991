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

	"writ/base/model"
	"writ/base/rpc"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/sharding"
	"writ/sharding/shardmap"
)

// Executor runs routed calls on this node. Its errors are either a *[model.Error] or the context's error.
// If this node does not lead the shard, the error is NOT_EXECUTED, with the details "leader" and "term" if
// they are known. STALE reads need no leader, and are answered from the local replica.
type Executor interface {
	Execute(ctx context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error)
	DeliverBatch(ctx context.Context, req *nodev1.DeliverBatchRequest, answered Answered) error
}

// Table is this node's view of shards and nodes. Any part of it may be out of date.
type Table interface {
	// Map returns the cluster's shards. It is empty until the cluster has formed.
	Map() sharding.Map
	// NoteSealed records that a shard has split, so that Map lists its children in its place.
	NoteSealed(shard uint32)
	// Placed reports whether the meta group's placement lists the shard. It returns false for a child of a
	// split that has not finished.
	Placed(shard uint32) bool
	// Leader returns the node that leads a shard, or "" if none is known.
	Leader(shard uint32) (node string, term uint64)
	Addresses
	// Replicas returns the nodes that should hold the shard.
	Replicas(shard uint32) []string
}

// These are keys in the Details of a model.Error. A node that refuses a call because it does not lead the
// shard uses them to report the leader's name and term.
const (
	leaderDetail = "leader"
	termDetail   = "term"
)

// DefaultLeaderWait is how long a call waits for a leader before it gets NOT_EXECUTED. It is longer than the
// half second that replacing a killed leader takes, so that the client need not retry. It is short enough for
// the client to try another node within its deadline.
const DefaultLeaderWait = 600 * time.Millisecond

// maxTries limits the number of attempts for one call while leaders change. It is high enough for a call to
// keep retrying for all of DefaultLeaderWait, first at a dead leader and then at its successor.
const maxTries = 12

// firstRetry is the first pause before retrying a leader that has refused a call. The pause doubles each
// time, and starts over with a new leader. A new leader refuses calls for some milliseconds, until it has
// committed the first entry of its term.
const firstRetry = 10 * time.Millisecond

// newChildRetry is the pause before retrying a shard that an unfinished split has just created. It is short,
// because that shard is about to elect a leader, and every command in its hash range is waiting.
const newChildRetry = 5 * time.Millisecond

// RouterConfig holds what a [Router] needs. All fields but the
// durations must be set.
type RouterConfig struct {
	// Node is this node's name.
	Node string
	// ClusterID returns the cluster's id, or "" until the cluster has formed.
	ClusterID func() string
	Executor  Executor
	Table     Table
	Peers     *Peers
	// LeaderWait limits the wait for a leader. It defaults to DefaultLeaderWait.
	LeaderWait time.Duration
	// SupersededGrace is how long a call keeps waiting for a node's response after that node has lost the
	// shard's leadership. It defaults to DefaultSupersededGrace.
	SupersededGrace time.Duration
}

// Router carries calls and events to the leader of their shard. It is safe for
// concurrent use.
type Router struct {
	cfg     RouterConfig
	retries rpc.RetryBudget

	mu      sync.Mutex
	changed chan struct{} // closed by Wake
	flights map[*flight]struct{}
}

// NewRouter returns a router. Call [Router.Wake] whenever the table has changed.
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

// Wake tells the router that the routing table has changed. Calls that are waiting for a leader read the
// table again, and calls in progress check whether the node that they were sent to has lost the leadership.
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

// Route sends a client's call to the leader of its entity's shard, or a stale read to any replica. It retries
// after NOT_EXECUTED for up to LeaderWait.
//
// If the leader stops responding and another node takes over, Route sends the call once more, unless it is a
// command without issued_at (see safeToRepeatLate). The new leader knows the keys of all executed commands,
// so it cannot execute one twice. If that second attempt fails, Route returns OUTCOME_UNKNOWN, because the
// first attempt may still have been executed.
//
// A broken connection is not retried in that way. A command that has crashed its leader would then crash the next one
// too, before the first crash was counted.
func (r *Router) Route(ctx context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	ref, err := CallRef(req)
	if err != nil {
		return nil, err
	}
	send := func(ctx context.Context, at candidate) (*nodev1.ForwardResponse, error) {
		// Each attempt gets its own request, because the Executor may still be using that of an earlier
		// attempt.
		own := &nodev1.ForwardRequest{
			ClusterId: r.cfg.ClusterID(),
			Shard:     at.shard,
			TermHint:  at.term,
			Tenant:    req.GetTenant(),
			Trace:     req.GetTrace(),
			Client:    req.GetClient(),
			Source:    req.GetSource(),
			Job:       req.GetJob(),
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
	if errors.Is(err, rpc.ErrSuperseded) && safeToRepeatLate(req) {
		if again, refused := toLeader(ctx, r, ref, r.cfg.LeaderWait, send); refused == nil {
			return again, nil
		}
	}
	return resp, err
}

// safeToRepeatLate reports whether a second copy of a call is harmless, however late it arrives. A command is
// safe only if it has issued_at, because a late copy is then refused as EXPIRED. Without issued_at, the copy
// could execute again after its key has been forgotten.
func safeToRepeatLate(req *nodev1.ForwardRequest) bool {
	command := req.GetSubmit()
	return command == nil || command.GetIssuedAt() != nil
}

// candidate is the target of one attempt.
type candidate struct {
	shard uint32
	node  string
	term  uint64
}

// candidates returns the nodes to try. That is the leader if one is known. Otherwise it is all replicas, the
// local one first, because one of them may know the leader.
func (r *Router) candidates(shard uint32) []candidate {
	if node, term := r.cfg.Table.Leader(shard); node != "" {
		return []candidate{{shard, node, term}}
	}
	return r.replicas(shard, "")
}

// replicas returns the nodes that may hold the shard: first this node, then the preferred one if given, then
// the others.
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

// toLeader sends a call to the leader of an entity's shard, and follows one redirect. After NOT_EXECUTED, it
// retries as soon as the routing table names another leader, or else after a short pause.
func toLeader[Resp any](ctx context.Context, r *Router, ref model.Ref, wait time.Duration, send sender[Resp]) (Resp, error) {
	return atOwner(r, ref, func(shard uint32) (Resp, error) { return toLeaderOf(ctx, r, shard, wait, send) })
}

// atOwner calls the given function with the shard that owns an entity. If that shard turns out to have split,
// it calls the function again with the child shard that now owns the entity.
func atOwner[Resp any](r *Router, ref model.Ref, ask func(shard uint32) (Resp, error)) (resp Resp, err error) {
	shards, hash := r.cfg.Table.Map(), sharding.Hash(ref)
	if shards.Len() == 0 {
		return resp, NotFormed()
	}
	for shard := shards.LocateHash(hash); ; {
		if resp, err = ask(shard); !model.IsSealed(err) {
			return resp, err
		}
		child := r.cfg.Table.Map().LocateHash(hash)
		if child <= shard {
			return resp, err
		}
		shard = child
	}
}

// hasSplit reports whether a shard has split. That is the case if the routing table says so, or if the given
// error says that the shard is sealed. In the latter case, hasSplit also updates the table.
func (r *Router) hasSplit(shard uint32, refusal error) bool {
	if model.IsSealed(refusal) {
		r.cfg.Table.NoteSealed(shard)
		return true
	}
	return shardmap.HasSplit(r.cfg.Table.Map(), shard)
}

func toLeaderOf[Resp any](ctx context.Context, r *Router, shard uint32, wait time.Duration, send sender[Resp]) (Resp, error) {
	var none Resp
	send = unlessSuperseded(r, send)
	var over <-chan time.Time // limits the total wait for a leader; started at the first refusal
	again := firstRetry
	var newLeader, tookToken, heldBack, last bool
	for try := 1; ; try++ {
		// Get the channel before reading the table, so that no change is missed.
		wakeup := r.Changed()
		tried := r.candidates(shard)
		resp, err := follow(ctx, shard, tried, send)
		if model.ReasonOf(err) != model.NotExecuted {
			if err == nil {
				r.retries.Answered(tookToken)
			}
			return resp, err
		}
		if r.hasSplit(shard, err) {
			return none, model.ErrSealed(shard)
		}
		if over == nil {
			over = time.After(wait)
		}
		if !r.cfg.Table.Placed(shard) {
			try, again = 0, newChildRetry
		}
		if try == maxTries || last {
			return none, r.hint(shard, err)
		}
		step := r.waitForOther(ctx, shard, tried, wakeup, over, again)
		// Asking the same node yet again takes a token, unless it has just become the leader. Without a token,
		// the call keeps waiting, and makes one last attempt at the end.
		for tookToken = false; step == asksAgain && again > firstRetry && !newLeader; {
			tookToken = r.retries.Take()
			if tookToken {
				break
			}
			step, heldBack = r.waitForOther(ctx, shard, tried, wakeup, over, again), true
		}
		switch step {
		case givesUp:
			if !heldBack || ctx.Err() != nil {
				return none, r.hint(shard, err)
			}
			last = true
		case asksAgain:
			again *= 2
		case asksOther:
			again, newLeader = firstRetry, true
		}
	}
}

// follow sends a call to the candidates in order, until one returns something other than NOT_EXECUTED or says
// that the shard is sealed. If a refusal names another node as the leader, follow sends the call there and
// returns that node's answer, whatever it is.
func follow[Resp any](ctx context.Context, shard uint32, candidates []candidate, send sender[Resp]) (Resp, error) {
	var resp Resp
	if len(candidates) == 0 {
		return resp, model.Errorf(model.NotExecuted, "no leader and no replica of shard %d is known", shard)
	}
	var err error
	for _, at := range candidates {
		resp, err = send(ctx, at)
		if next, ok := redirect(at, err); ok {
			return send(ctx, next)
		}
		if model.ReasonOf(err) != model.NotExecuted || model.IsSealed(err) {
			break
		}
	}
	return resp, err
}

// redirect returns the node to try next if err is a NOT_EXECUTED error that names another node as the leader.
func redirect(at candidate, err error) (candidate, bool) {
	e, ok := errors.AsType[*model.Error](err)
	if !ok || e.Reason != model.NotExecuted {
		return candidate{}, false
	}
	leader := e.Details[leaderDetail]
	if leader == "" || leader == at.node {
		return candidate{}, false
	}
	term, _ := strconv.ParseUint(e.Details[termDetail], 10, 64) // a malformed term becomes 0, which means that the term is unknown
	return candidate{shard: at.shard, node: leader, term: term}, true
}

// next is the step that follows a refusal.
type next int

const (
	givesUp next = iota
	asksAgain
	asksOther
)

// waitForOther waits until the routing table names a leader that has not been tried, or until the retry delay
// "again" has passed. It gives up if the channel "over" signals that the call's total wait has run out, or if
// the context ends.
func (r *Router) waitForOther(ctx context.Context, shard uint32, tried []candidate, wakeup <-chan struct{}, over <-chan time.Time, again time.Duration) next {
	pause := time.NewTimer(again)
	defer pause.Stop()
	for {
		select {
		case <-wakeup:
		case <-pause.C:
			select {
			// If the call's total wait for a leader has run out too, give up instead of retrying.
			case <-over:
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

// hint returns the error for a call that no leader accepted, given the error of the last attempt. If the
// shard has no leader or the leader is unreachable, hint replaces the message with one that says so. The
// original message, such as "connection refused", would be misleading.
func (r *Router) hint(shard uint32, err error) error {
	located := r.located(shard, err)
	if e, ok := errors.AsType[*model.Error](located); ok {
		switch leader := e.Details[leaderDetail]; {
		case leader == "":
			e.Message = fmt.Sprintf("shard %d has no leader just now: see \"writ cluster status\"", shard)
		case r.cfg.Peers.pool.mesh.Unreachable(leader, nodev1.Link_GRPC):
			e.Message = fmt.Sprintf("%s cannot reach %s, which leads shard %d: see \"writ cluster status\"", r.cfg.Node, leader, shard)
		}
	}
	return located
}

// located returns a copy of a *model.Error whose Details also name the shard and its presumed leader. It
// returns any other error unchanged.
func (r *Router) located(shard uint32, err error) error {
	e, ok := errors.AsType[*model.Error](err)
	if !ok {
		return err
	}
	own := &model.Error{Reason: e.Reason, Message: e.Message, RetryAfter: e.RetryAfter, Details: maps.Clone(e.Details)}
	own.With("shard", strconv.FormatUint(uint64(shard), 10))
	if node, term := r.cfg.Table.Leader(shard); node != "" && own.Details[leaderDetail] == "" {
		own.With(leaderDetail, node).With(termDetail, strconv.FormatUint(term, 10))
	}
	return own
}

// anyReplica sends a stale read to the replicas of an entity's shard until one answers. It tries the local
// replica, then the leader, then the others, each once.
func anyReplica[Resp any](ctx context.Context, r *Router, ref model.Ref, send sender[Resp]) (Resp, error) {
	return atOwner(r, ref, func(shard uint32) (Resp, error) { return anyReplicaOf(ctx, r, shard, send) })
}

// anyReplicaOf tries the replicas of one shard. If an unfinished split has just created the shard, it retries
// for up to LeaderWait.
func anyReplicaOf[Resp any](ctx context.Context, r *Router, shard uint32, send sender[Resp]) (Resp, error) {
	for began := time.Now(); ; {
		resp, err := eachReplica(ctx, r, shard, send)
		if model.ReasonOf(err) != model.NotExecuted {
			return resp, err
		}
		if r.hasSplit(shard, err) {
			return resp, model.ErrSealed(shard)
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
	var err error = model.Errorf(model.NotExecuted, "no replica of shard %d is known", shard)
	for _, at := range r.replicas(shard, leader) {
		resp, err = send(ctx, at)
		// A read has no effect, so it can be repeated at another replica even after an unknown outcome.
		if reason := model.ReasonOf(err); reason != model.NotExecuted && reason != model.OutcomeUnknown || model.IsSealed(err) {
			return resp, err
		}
	}
	return resp, r.located(shard, err)
}

// NotFormed returns the refusal of a node that does not know the cluster's shards yet.
func NotFormed() *model.Error {
	return model.Errorf(model.NotExecuted, "this node does not know the shards yet: \"writ health\" shows what it is waiting for")
}

// CallRef returns the entity that a forwarded call is for.
func CallRef(req *nodev1.ForwardRequest) (model.Ref, error) {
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
		return model.Ref{}, model.Errorf(model.Invalid, "the forwarded call names no tenant or entity")
	}
	return model.Ref{Tenant: req.GetTenant(), Kind: ref.GetKind(), ID: ref.GetId()}, nil
}

// Routes returns the leader of each hash range, so that a client can send commands straight to it.
func (r *Router) Routes(tenant string) *writv1.Routes {
	// The list has one leader per hash range, and clients assume that all ranges have the same width. So use
	// the width of the narrowest shard, and repeat the leader of a wider shard once for each range that it
	// covers.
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
