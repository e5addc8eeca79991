package consensus

import (
	"encoding/binary"
	"errors"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"writ/sharding"
)

// Message goes from one replica to another. It may be lost, delayed or duplicated. A message with only From
// and To announces that its sender has stopped taking part in the group.
type Message struct {
	From, To sharding.Server
	// The field "committed" is the leader's commit index, as Core.committedInTerm returns it. It tells the
	// follower how far behind it is. The commit index in the Raft library's own message cannot do that,
	// because the library caps it at the end of the follower's log.
	committed uint64
	raft      *pb.Message
}

// Appends reports whether a message replicates entries. Such messages may be large and should stay in order,
// and other messages should not wait behind them.
func (m Message) Appends() bool { return m.raft.GetType() == pb.MsgApp }

// Encode appends the message, without From and To, to b. This is a wire format.
func (m Message) Encode(b []byte) []byte {
	if m.raft == nil {
		return b
	}
	b, err := proto.MarshalOptions{}.MarshalAppend(binary.AppendUvarint(b, m.committed), m.raft)
	must(err) // the message has no string that could be invalid UTF-8
	return b
}

// Decode reads a message that Encode has written. It keeps no reference to b.
func (m *Message) Decode(b []byte) error {
	if len(b) == 0 {
		return nil
	}
	var n int
	m.committed, n = binary.Uvarint(b)
	m.raft = &pb.Message{}
	if n <= 0 || proto.Unmarshal(b[n:], m.raft) != nil || m.raft.GetTerm() == 0 || !slices.Contains([]pb.MessageType{
		pb.MsgApp, pb.MsgAppResp, pb.MsgHeartbeat, pb.MsgHeartbeatResp,
		pb.MsgPreVote, pb.MsgPreVoteResp, pb.MsgVote, pb.MsgVoteResp, pb.MsgTimeoutNow,
	}, m.raft.GetType()) {
		return errors.New("a Raft message cannot be read")
	}
	return nil
}
