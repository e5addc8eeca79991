package replica

import (
	"slices"

	"github.com/hashicorp/raft"
)

// send makes a call to a follower. Raft doubles its pause after each call that fails, up
// to ten seconds, and does not cut it short when the follower returns: if another voter
// were lost then, nothing would commit. So a call to a follower that answers no
// heartbeats waits here until it does, and is then made again.
func (t *transport) send(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	err := t.NetworkTransport.AppendEntries(id, target, args, resp)
	heartbeat := args.PrevLogEntry == 0 && len(args.Entries) == 0
	switch {
	case heartbeat && err == nil:
		t.absent.Delete(id)
	case heartbeat:
		t.absent.Store(id, nil)
	case err != nil && t.isAbsent(id) && t.awaitReturn(id, args.Term):
		return t.NetworkTransport.AppendEntries(id, target, args, resp)
	}
	return err
}

func (t *transport) isAbsent(id raft.ServerID) bool {
	_, absent := t.absent.Load(id)
	return absent
}

// awaitReturn waits until a follower answers heartbeats. It gives up when raft needs its
// goroutine back: to end it, or for a hand-over, during which raft takes no entries.
func (g *group) awaitReturn(id raft.ServerID, term uint64) (returned bool) {
	for g.started() && g.raft.State() == raft.Leader && g.raft.CurrentTerm() == term && g.handedIn.Load() < term {
		if !g.trans.isAbsent(id) {
			return true
		}
		member := slices.ContainsFunc(g.raft.GetConfiguration().Configuration().Servers, func(s raft.Server) bool { return s.ID == id })
		if !member || !pause(g.ctx, g.timing.Heartbeat/10) {
			break
		}
	}
	return false
}
