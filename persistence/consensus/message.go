package consensus

import (
	"encoding/binary"
	"errors"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"writ/sharding"
)

// Message goes from one replica to another. It may be lost, late or doubled. One with
// nothing but From and To is a goodbye: its sender has left the group for now.
type Message struct {
	From, To sharding.Server
	// committed is a leader's committedInTerm. The library tells a follower only of what
	// it has, from which it cannot know how far it is behind.
	committed uint64
	raft      *pb.Message
}

// Appends reports whether a message belongs to the stream of entries. These may be
// large and should stay in order; the others should not wait behind them.
func (m Message) Appends() bool { return m.raft.GetType() == pb.MsgApp }

// Encode appends all of a message but From and To. This is a wire format.
func (m Message) Encode(b []byte) []byte {
	if m.raft == nil {
		return b
	}
	b, err := proto.MarshalOptions{}.MarshalAppend(binary.AppendUvarint(b, m.committed), m.raft)
	must(err) // it has no text that could be invalid
	return b
}

// Decode reads what Encode has written, and keeps no reference to it.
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
