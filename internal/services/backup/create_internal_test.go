package backup

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"writ/base/syncutil"
	nodev1 "writ/proto/writ/node/v1"
)

// slowShard sends one chunk of its file per second, and meanwhile adds one entry to its log.
type slowShard struct {
	nodev1.BackupServiceClient
	grpc.ClientStream
	t            *testing.T
	sent, chunks uint64
}

func (s *slowShard) CopyShard(context.Context, *nodev1.CopyShardRequest, ...grpc.CallOption) (grpc.ServerStreamingClient[nodev1.CopyShardResponse], error) {
	return s, nil
}

func (s *slowShard) Recv() (*nodev1.CopyShardResponse, error) {
	if s.sent == s.chunks || !syncutil.Sleep(s.t.Context(), time.Second) {
		return nil, io.EOF
	}
	s.sent++
	return &nodev1.CopyShardResponse{Index: 1}, nil
}

func (s *slowShard) NoteIndex(context.Context, *nodev1.NoteIndexRequest, ...grpc.CallOption) (*nodev1.NoteIndexResponse, error) {
	return &nodev1.NoteIndexResponse{Index: s.sent}, nil
}

func (*slowShard) ReadLog(_ context.Context, req *nodev1.ReadLogRequest, _ ...grpc.CallOption) (*nodev1.ReadLogResponse, error) {
	return &nodev1.ReadLogResponse{Last: req.GetLast()}, nil
}

// The nodes must not have to keep their logs for as long as a copy takes, nor be asked for them after each chunk.
func TestLogIsArchivedDuringALongCopy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const intervals = 3
		shard := &slowShard{t: t, chunks: intervals * uint64(fetchInterval/time.Second)}
		from := Cut{Backup: newID(time.Now()), Shards: []ShardCut{{}}}
		c := &creation{client: newArchive(t).newClient(Options{Cluster: shard}.withDefaults(), from), fetched: time.Now()}
		must(t, c.copy(t.Context(), 0))
		kept := c.wanted.Load().first[0]
		if len(c.cut.Logs) != intervals || kept != shard.chunks {
			t.Errorf("the log was archived %d times, and the nodes keep it from entry %d of %d", len(c.cut.Logs), kept, shard.chunks)
		}
	})
}
