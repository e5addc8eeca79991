package replica

import (
	"time"

	"github.com/hashicorp/raft"
)

// Bounds of a call that sends entries.
const (
	// callBytes is the size after which a call takes no further entry. One entry may be
	// larger: see batchBytes.
	callBytes = 1 << 20
	// pieceBytes is what a peer must take within Timing.RPC.
	pieceBytes = 64 << 10
)

// AppendEntries implements raft.Transport.
func (t *transport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if err := t.log.fill(args); err != nil {
		return err
	}
	return t.send(id, target, args, resp)
}

// AppendEntries implements raft.AppendPipeline.
func (p *pipeline) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if err := p.log.fill(args); err != nil {
		return nil, err
	}
	return p.AppendPipeline.AppendEntries(args, resp)
}

// fill reads the entries of a call, and leaves out those that would make it too large:
// raft bounds it by their number, and goes on behind the last one that was sent. A call
// of hundreds of megabytes would not end in time, and be repeated for ever.
func (l *groupLog) fill(args *raft.AppendEntriesRequest) error {
	bytes := 0
	for i, entry := range args.Entries {
		if bytes >= callBytes {
			args.Entries = args.Entries[:i]
			break
		}
		if entry.Term == 0 { // see GetLog
			if err := l.GetLog(entry.Index, entry); err != nil {
				return err
			}
		}
		bytes += len(entry.Data)
	}
	return nil
}

// Write implements net.Conn. Raft gives a call one deadline for everything. A large one
// may take longer on a slow link, which the node's other groups use as well: so each piece
// of it has that long, and then the answer.
func (c *groupConn) Write(b []byte) (n int, err error) {
	for len(b)-n > pieceBytes && c.to != "" {
		written, err := c.Conn.Write(b[n : n+pieceBytes])
		n += written
		if err != nil {
			return n, err
		}
		if at := time.Now().Add(c.streams.patience); at.UnixNano() > c.deadline.Load() {
			_ = c.Conn.SetDeadline(at) // if it fails, so does what follows
		}
	}
	written, err := c.Conn.Write(b[n:])
	return n + written, err
}

// SetDeadline implements net.Conn. That of a snapshot is late enough.
func (c *groupConn) SetDeadline(at time.Time) error {
	c.deadline.Store(at.UnixNano())
	return c.Conn.SetDeadline(at)
}
