package localnode

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"writ/actors/sink"
	"writ/base/model"
	"writ/base/syncutil"
	"writ/persistence"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

// A stopping node hands its shards over early, but keeps its votes until their running calls are committed. It cannot
// know whether the other voters are about to stop too.

const (
	stopPoll = 100 * time.Millisecond
	// askTimeout limits one question to a peer. A live peer is asked again until it has been silent for maxSilence.
	askTimeout = 500 * time.Millisecond
	maxSilence = 3 * time.Second
	// stopTransferTimeout limits one try to hand a shard over. The shard commits nothing meanwhile, so tries are
	// stopTransferRest apart after a failure.
	stopTransferTimeout = 2 * time.Second
	stopTransferRest    = 3 * time.Second
	// maxListed limits the attempts in one answer to a peer.
	maxListed = 4096
)

// AskAttempts calls [Node.OwnAttempts] on another node.
type AskAttempts func(context.Context, string, *nodev1.OwnAttemptsRequest) (*nodev1.OwnAttemptsResponse, error)

// OwnAttempts lists the attempts that run on this node, and those that it has handed over during its stop.
func (n *Node) OwnAttempts() *nodev1.OwnAttemptsResponse {
	res := &nodev1.OwnAttemptsResponse{Stopping: n.Stopping()}
	p := n.Parts()
	if p == nil {
		return res
	}
	attempts := p.openAttempts()
	if awaited := n.awaited.Load(); awaited != nil {
		for _, a := range *awaited {
			if !attempts[a] && p.lacksResult(a) {
				attempts[a] = true
			}
		}
	}
	for a := range attempts {
		if len(res.Attempts) == maxListed {
			break
		}
		res.Attempts = append(res.Attempts, &nodev1.OpenAttempt{
			Source: model.RecordRef(a.Source), Destination: model.RecordRef(a.Destination), LaneSequence: a.Position, Number: a.Number,
		})
	}
	return res
}

func (p *Parts) openAttempts() map[sink.AttemptName]bool {
	open := map[sink.AttemptName]bool{}
	for _, r := range p.Host.Replicas() {
		for _, a := range p.Runtime.SinkAttempts(r.Shard()) {
			open[a] = true
		}
	}
	return open
}

// replicaOf returns this node's replica of an entity's shard, or nil.
func (p *Parts) replicaOf(ref model.Ref) *replica.Replica {
	shards := p.node.Table.Map()
	if shards.Len() == 0 {
		return nil
	}
	if r := p.Host.Replica(shards.Locate(ref)); r != nil {
		return r
	}
	hash := sharding.Hash(ref)
	for _, r := range p.Host.Replicas() { // during a split, the map can be ahead of the replicas or behind them
		if store := r.Store(); store != nil && store.Range().Contains(hash) {
			return r
		}
	}
	return nil
}

// storeOf returns the store of that replica, or nil.
func (p *Parts) storeOf(ref model.Ref) *persistence.Store {
	if r := p.replicaOf(ref); r != nil {
		return r.Store()
	}
	return nil
}

// lacksResult reports whether this node's replicas hold an attempt without its result. That covers a call between two
// leaders, which no node lists.
func (p *Parts) lacksResult(a sink.AttemptName) bool {
	if store := p.storeOf(a.Destination); store != nil {
		rec, err := store.Entity(a.Destination)
		if err != nil { // the shard may be splitting
			return true
		}
		ledger, _ := sink.LedgerOf(rec) // no attempt can start on one that is unreadable
		if unanswered, known := a.UnansweredIn(ledger); known {
			return unanswered
		}
	}
	store := p.storeOf(a.Source)
	if store == nil {
		return false
	}
	rows, err := store.Rows(a.Source, a.Destination, a.Position, 1, 0)
	return err != nil || len(rows) > 0 && rows[0].GetLaneSequence() == a.Position && rows[0].GetDirect().GetStarted() != nil
}

// stopWait is the wait of a stopping node for calls to sinks.
type stopWait struct {
	*Parts
	ask     AskAttempts
	began   time.Time
	peers   map[string]*stopPeer // the live ones
	awaited map[sink.AttemptName]bool
	// failedAt is when a transfer of leadership has last failed.
	failedAt time.Time
}

// stopPeer is another node's latest answer.
type stopPeer struct {
	*nodev1.OwnAttemptsResponse
	answers int
	heard   time.Time
	// If the latest question has failed, it has either timed out, or found the node gone.
	silent, gone bool
}

// FinishSinkCalls keeps a stopping node from starting calls. It waits until ctx ends, or until the calls that run in the
// shards of its replicas are committed, whoever leads those, and no more begin where it takes the quorum.
// If handsOver is set, it transfers its leaderships meanwhile.
func (n *Node) FinishSinkCalls(ctx context.Context, ask AskAttempts, handsOver bool) {
	p := n.Parts()
	if p == nil {
		return
	}
	for _, r := range p.Host.Replicas() {
		p.holdCalls(ctx, r.Shard(), 0) // the hold lasts until the node exits
	}
	s := &stopWait{Parts: p, ask: ask, began: time.Now(), awaited: p.openAttempts()}
	for round := 0; ctx.Err() == nil; round++ {
		s.askPeers(ctx)
		left := s.unfinished()
		if bound := s.leaveShards(ctx, handsOver); left == 0 && bound == 0 && !s.expectsAnswer() && !s.expectsHold() {
			return
		}
		if round == 0 && left > 0 {
			n.Log.Info("the stop waits for calls to sinks", slog.Int("calls", left))
		}
		syncutil.Sleep(ctx, stopPoll)
	}
	for _, r := range p.Host.Replicas() {
		running, _ := p.holdCalls(ctx, r.Shard(), 0)
		p.logInterrupted("the stop", r.Shard(), running)
	}
}

func (s *stopWait) askPeers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	req := &nodev1.OwnAttemptsRequest{ClusterId: s.node.ClusterID(), StoppingNode: s.node.ID}
	live := map[string]*stopPeer{}
	var asking sync.WaitGroup
	for _, member := range s.node.LivePeers() {
		if s.node.Mesh.Unreachable(member.Name, nodev1.Link_RAFT) {
			continue
		}
		peer := s.peers[member.Name]
		if peer == nil {
			peer = &stopPeer{heard: s.began}
		}
		live[member.Name] = peer
		asking.Go(func() {
			res, err := s.ask(ctx, member.Name, req)
			peer.silent = err != nil && ctx.Err() != nil
			peer.gone = err != nil && !peer.silent
			if err != nil {
				peer.OwnAttemptsResponse = &nodev1.OwnAttemptsResponse{Stopping: peer.GetStopping()}
				return
			}
			peer.OwnAttemptsResponse = res
			peer.heard = time.Now()
			peer.answers++
		})
	}
	asking.Wait()
	s.peers = live
}

// expectsAnswer reports whether a peer is slow, so that its attempts are not known.
func (s *stopWait) expectsAnswer() bool {
	for _, peer := range s.peers {
		if peer.silent && time.Since(peer.heard) < maxSilence {
			return true
		}
	}
	return false
}

// expectsHold reports whether a shard loses its quorum, and its leader may still start calls.
func (s *stopWait) expectsHold() bool {
	return slices.ContainsFunc(s.Host.Replicas(), func(r *replica.Replica) bool {
		leader := s.peers[r.Status().Leader]
		switch {
		case leader == nil || leader.GetStopping() || !s.losesQuorum(r):
			return false
		case leader.silent || leader.gone:
			return true
		}
		sealed := r.Store() != nil && r.Store().Seal() != nil
		return leader.GetCanHold() && !sealed && !slices.Contains(leader.GetHeldShards(), r.Shard())
	})
}

// unfinished returns the number of attempts that the node must still wait for: those that ran when its stop began, and all
// in the shards that lose their quorum.
func (s *stopWait) unfinished() int {
	open := s.openAttempts()
	maps.Copy(s.awaited, open)
	for _, peer := range s.peers {
		for _, listed := range peer.GetAttempts() {
			a := sink.AttemptName{
				Source: model.RefOf(listed.GetSource()), Destination: model.RefOf(listed.GetDestination()),
				Position: listed.GetLaneSequence(), Number: listed.GetNumber(),
			}
			open[a] = true
			if peer.answers == 1 || s.inShardThat(s.losesQuorum, a) {
				s.awaited[a] = true
			}
		}
	}
	var left []sink.AttemptName
	for a := range s.awaited {
		if s.inShardThat(s.canCommit, a) && (open[a] || s.lacksResult(a)) {
			left = append(left, a)
		}
	}
	s.node.awaited.Store(&left)
	return len(left)
}

// inShardThat reports whether a condition holds for this node's replica at either end of an attempt's lane.
func (s *stopWait) inShardThat(condition func(*replica.Replica) bool, a sink.AttemptName) bool {
	return slices.ContainsFunc([]model.Ref{a.Source, a.Destination}, func(ref model.Ref) bool {
		r := s.replicaOf(ref)
		return r != nil && condition(r)
	})
}

// otherVoters returns a shard's other live voters, by whether they are stopping too.
func (s *stopWait) otherVoters(shard replica.Status) (staying, stopping []string) {
	for _, voter := range shard.Voters {
		switch peer := s.peers[voter.Node]; {
		case peer == nil:
		case peer.GetStopping():
			stopping = append(stopping, voter.Node)
		default:
			staying = append(staying, voter.Node)
		}
	}
	return staying, stopping
}

// losesQuorum reports whether this node or another finds that a shard's staying voters are no quorum.
func (s *stopWait) losesQuorum(r *replica.Replica) bool {
	for _, peer := range s.peers {
		if slices.Contains(peer.GetHeldShards(), r.Shard()) {
			return true
		}
	}
	shard := r.Status()
	staying, _ := s.otherVoters(shard)
	staying = slices.DeleteFunc(staying, func(voter string) bool { return s.peers[voter].gone || s.peers[voter].silent })
	return len(staying) <= len(shard.Voters)/2
}

func (s *stopWait) canCommit(r *replica.Replica) bool {
	shard := r.Status()
	staying, stopping := s.otherVoters(shard)
	return shard.Leader != "" || 1+len(staying)+len(stopping) > len(shard.Voters)/2
}

// leaveShards returns the number of calls that no other leader could take over. If handsOver is set, it transfers each
// shard without such calls to a voter that stays.
func (s *stopWait) leaveShards(ctx context.Context, handsOver bool) int64 {
	ctx, cancel := context.WithTimeout(ctx, stopTransferTimeout)
	defer cancel()
	handsOver = handsOver && time.Since(s.failedAt) >= stopTransferRest
	var bound atomic.Int64
	var failed atomic.Bool
	var leaving sync.WaitGroup
	for _, r := range s.Host.Replicas() {
		if r.Leadership() == nil {
			continue
		}
		leaving.Go(func() {
			running, release := s.holdCalls(ctx, r.Shard(), briefHold)
			defer release()
			bound.Add(int64(running))
			staying, stopping := s.otherVoters(r.Status())
			if !handsOver || running > 0 || len(staying) == 0 {
				return
			}
			successor := "" // the one with the longest log
			if len(stopping) > 0 {
				successor = staying[0]
			}
			if r.TransferLeadership(ctx, successor) != nil { // HandOver logs the last failure
				failed.Store(true)
			}
		})
	}
	leaving.Wait()
	if failed.Load() {
		s.failedAt = time.Now()
	}
	return bound.Load()
}
