package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/encoding/protodelim"

	"writ/base/syncutil"
	"writ/base/task"
	"writ/persistence/consensus"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	// frameBytes is the number of bytes that are compressed into one frame.
	frameBytes = 512 << 10
	// keepTimeout is how long a node keeps Raft log entries for a backup after that backup's last KeepLog
	// request.
	keepTimeout = time.Minute
	// maxCopyPause is the longest pause between two messages while a shard file is streamed to a backup. It
	// is short because the backup process must keep archiving Raft logs meanwhile, and can do that only when
	// a message arrives.
	maxCopyPause = 500 * time.Millisecond
)

// compress compresses data into one Zstandard frame. Concatenated frames form a valid file, so the archive
// stores a node's frames unchanged, with the checksums that the node computed.
func compress(plain []byte) []byte { return encoder().EncodeAll(plain, nil) }

var encoder = sync.OnceValue(func() *zstd.Encoder { //nolint:gochecknoglobals // its tables are large
	e, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(frameBytes)) // the options are valid
	return e
})

// Server answers the requests of backups on one node. It is safe for concurrent use.
type Server struct {
	replicas func() []*replica.Replica
	tasks    *task.Runner
}

// NewServer returns a server for the replicas that the given function lists.
func NewServer(replicas func() []*replica.Replica, tasks *task.Runner) *Server {
	return &Server{replicas, tasks}
}

// KeepLog makes this node's replicas keep the log entries that a backup still needs. That includes followers,
// because the backup may read from any replica.
func (s *Server) KeepLog(req *nodev1.KeepLogRequest) {
	for _, r := range s.replicas() {
		if first, named := req.GetFirstOfChildren()[r.Shard()]; named {
			r.KeepLog(req.GetHolder(), first, keepTimeout)
		} else if int(r.Shard()) < len(req.GetFirst()) {
			r.KeepLog(req.GetHolder(), req.GetFirst()[r.Shard()], keepTimeout)
		} else if len(req.GetFirst()) == 0 {
			r.KeepLog(req.GetHolder(), 0, 0)
		} else {
			// The request does not name this shard, because a split has created it and the backup does not
			// know that yet. Keep the log entries that are already retained for this backup, and restart
			// their timeout.
			r.RenewLog(req.GetHolder(), keepTimeout)
		}
	}
}

// copier is the part of a [replica.Replica] that CopyShard needs.
type copier interface {
	Copy(ctx context.Context) (replica.BackupCopy, error)
	FileBytes() int64
}

// CopyShard streams a shard's file as compressed frames. On a busy node, it pauses between frames to limit
// its CPU use. The parameter "share" is that limit, in percent of one CPU.
func (s *Server) CopyShard(ctx context.Context, r copier, share uint32, send func(*nodev1.CopyShardResponse) error) error {
	file, err := awaitCopy(ctx, r, send)
	if err != nil {
		return err
	}
	defer file.Close()
	// Refuse to copy a file whose applied log index is 0, because the backup process takes an index of 0 to
	// mean that a copy has not begun.
	if file.Index == 0 {
		return errors.New("nothing has reached the shard file yet")
	}
	plain := make([]byte, frameBytes)
	fraction := float64(min(max(share, 1), 100)) / 100
	// The copy ran faster than the share allows, because repairs wait for their turn behind it.
	owed := s.tasks.Stretch(file.Took, fraction)
	for sent := int64(0); sent < file.Size; owed = 0 {
		began := time.Now()
		n, err := io.ReadFull(file, plain[:min(frameBytes, file.Size-sent)])
		if err != nil {
			return err
		}
		sent += int64(n)
		frame := compress(plain[:n])
		owed += s.tasks.Charge("backup", task.Result{Class: task.Bulk, Share: fraction, Took: time.Since(began)})
		for ; frame != nil || owed > 0 && s.tasks.Busy(); owed -= maxCopyPause {
			if err := send(&nodev1.CopyShardResponse{Index: file.Index, Size: file.Size, Sent: sent, Frame: frame}); err != nil {
				return err
			}
			frame = nil
			if !syncutil.Sleep(ctx, min(owed, maxCopyPause)) {
				return ctx.Err()
			}
		}
	}
	return nil
}

// awaitCopy makes a copy of a shard's file. That can take minutes, so it sends empty messages meanwhile. It abandons
// the copy if one cannot be sent.
func awaitCopy(ctx context.Context, r copier, send func(*nodev1.CopyShardResponse) error) (replica.BackupCopy, error) {
	ctx, cancel := context.WithCancel(ctx)
	var sendErr error
	var heartbeats sync.WaitGroup
	heartbeats.Go(func() {
		defer cancel()
		for sendErr == nil && syncutil.Sleep(ctx, maxCopyPause) {
			sendErr = send(&nodev1.CopyShardResponse{Size: max(r.FileBytes(), 1)}) // clients divide by the size
		}
	})
	file, err := r.Copy(ctx)
	cancel()
	heartbeats.Wait()
	if err != nil {
		err = cmp.Or(sendErr, err)
	}
	return file, err
}

// ReadLog returns a frame of log entries. It is not throttled, because the log must be read as fast as it is
// written.
func (s *Server) ReadLog(r *replica.Replica, req *nodev1.ReadLogRequest) (*nodev1.ReadLogResponse, error) {
	entries, err := r.Entries(req.GetFirst(), req.GetLast(), frameBytes)
	if errors.Is(err, replica.ErrNotInLog) {
		return &nodev1.ReadLogResponse{Gone: true}, nil
	}
	if err != nil {
		return nil, err
	}
	var plain bytes.Buffer
	for _, e := range entries {
		if e.Kind != consensus.KindCommand {
			e.Data = nil
		}
		if _, err := protodelim.MarshalTo(&plain, &nodev1.LogEntry{Shard: r.Shard(), Index: e.Index, Term: e.Term, Data: e.Data}); err != nil {
			return nil, err
		}
	}
	return &nodev1.ReadLogResponse{Frame: compress(plain.Bytes()), Last: entries[len(entries)-1].Index}, nil
}
