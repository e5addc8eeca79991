package node_test

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"writ/actors/account"
	"writ/actors/client"
	"writ/cmd/node/node"
	"writ/internal/services/backup"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/virtual"
)

// backedUp is a cluster of accounts and its archive.
type backedUp struct {
	*testCluster
	archive *backup.Archive
	place   string
}

func newBackedUp(t *testing.T, size int) backedUp {
	t.Helper()
	place := t.TempDir()
	archive, err := backup.Open(t.Context(), backup.Place{URL: place})
	noError(t, err)
	return backedUp{newCluster(t, size, func(cfg *node.Config) { cfg.Kinds = account.Kinds() }), archive, place}
}

// options go through n1, and call beforeNote on the way of each note.
func (b backedUp) options(beforeNote func()) backup.Options {
	b.t.Helper()
	conn, err := virtual.DialGRPC(b.nodes["n1"].Addresses().GRPC,
		grpc.WithUnaryInterceptor(func(ctx context.Context, method string, req, res any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			if method == nodev1.BackupService_NoteIndex_FullMethodName {
				beforeNote()
			}
			return invoke(ctx, method, req, res, conn, opts...)
		}))
	noError(b.t, err)
	b.t.Cleanup(func() { _ = conn.Close() })
	return backup.Options{Cluster: nodev1.NewBackupServiceClient(conn), Share: 100}
}

func (b backedUp) create(o backup.Options) *backup.Cut {
	b.t.Helper()
	cut, err := b.archive.Create(b.t.Context(), o)
	noError(b.t, err)
	return cut
}

// keys verifies a cut and counts its commands.
func (b backedUp) keys(p backup.Point) uint64 {
	b.t.Helper()
	_, found, err := b.archive.Verify(b.t.Context(), p, b.t.TempDir(), func(backup.Progress) {})
	noError(b.t, err)
	return found.Keys
}

func (b backedUp) fund(accounts int) {
	b.t.Helper()
	cl := b.client()
	for i := range accounts {
		if _, err := cl.Submit(b.t.Context(), "account", fmt.Sprint(i), client.NewKey(), eur(1_000_000), client.SubmitOptions{}); err != nil {
			b.t.Fatal(err)
		}
	}
}

// Shards of two moments are each sound, and no backup together.
func TestVerifyFindsLanesThatDisagree(t *testing.T) {
	virtual.Test(t, testVerifyFindsLanesThatDisagree)
}

func testVerifyFindsLanesThatDisagree(t *testing.T) {
	b := newBackedUp(t, 1)
	early := b.create(b.options(func() {}))
	b.fund(20)
	b.audit()
	late := b.create(b.options(func() {}))
	var found error
	for shard := range uint32(4) {
		mixed, log := *late, late.Logs[len(early.Logs)]
		log.Shards = slices.DeleteFunc(slices.Clone(log.Shards), func(s uint32) bool { return s == shard })
		mixed.Shards, mixed.Logs = slices.Clone(late.Shards), append(slices.Clone(early.Logs), log)
		mixed.Shards[shard] = early.Shards[shard]
		text, _ := json.Marshal(mixed)
		noError(t, os.WriteFile(filepath.Join(b.place, late.ID, "backup.json"), fmt.Appendf(nil, `{"sha256":"%x","cut":%s}`, sha256.Sum256(text), text), 0o600))
		_, _, err := b.archive.Verify(t.Context(), backup.Point{}, t.TempDir(), func(backup.Progress) {})
		found = errors.Join(found, err)
	}
	if text := fmt.Sprint(found); !strings.Contains(text, "but applied only") || !strings.Contains(text, "but numbered only") {
		t.Errorf("want lost events and phantoms, got %s", text)
	}
}

func TestBrokenOffBackupLeavesNothing(t *testing.T) {
	virtual.Test(t, testBrokenOffBackupLeavesNothing)
}

func testBrokenOffBackupLeavesNothing(t *testing.T) {
	b := newBackedUp(t, 1)
	ctx, cancel := context.WithCancel(t.Context())
	_, err := b.archive.Create(ctx, b.options(cancel))
	if left, _ := os.ReadDir(b.place); err == nil || len(left) > 0 {
		t.Errorf("%v, and %v is left", err, left)
	}
}

// The log of a directory that was put back has the same indexes for other entries.
func TestArchivedLogAndItsGaps(t *testing.T) { virtual.Test(t, testArchivedLogAndItsGaps) }

func testArchivedLogAndItsGaps(t *testing.T) {
	b := newBackedUp(t, 1)
	older := t.TempDir()
	b.stop()
	noError(t, os.CopyFS(older, os.DirFS(b.dir)))
	b.start()
	var gaps, made atomic.Int32
	run := func() (stop func()) {
		ctx, cancel := context.WithCancel(t.Context())
		o := b.options(func() {})
		o.Remark = func(text string) {
			if strings.Contains(text, "has a gap from") {
				gaps.Add(1)
			}
		}
		daily, _ := backup.ParseSchedule("24h")
		var wg sync.WaitGroup
		wg.Go(func() {
			if err := b.archive.Run(ctx, o, backup.Plan{Schedule: daily, LogEvery: 50 * time.Millisecond, Made: func(*backup.Cut) { made.Add(1) }}); err != nil {
				t.Error(err)
			}
		})
		t.Cleanup(wg.Wait)
		return func() {
			cancel()
			wg.Wait()
		}
	}
	// The second point from now on has begun after now.
	archived := func() time.Time {
		at := time.Now()
		for range 2 {
			at = eventually(t, func(ctx context.Context) (time.Time, error) {
				l, err := b.archive.List(ctx)
				if err == nil && len(l.Backups) > 0 {
					if log := l.Backups[len(l.Backups)-1].Log; len(log) > 0 && log[len(log)-1].To.After(at) {
						return log[len(log)-1].To, nil
					}
				}
				return at, errors.Join(err, errors.New("no new point"))
			})
		}
		return at
	}
	want := map[time.Time]uint64{}
	for round := range uint64(2) { // the second run goes on where the first has stopped
		stop := run()
		want[archived()] = 5 * round
		b.fund(5)
		want[archived()] = 5*round + 5
		stop()
	}
	if gaps.Load() != 0 || made.Load() != 1 {
		t.Errorf("%d gaps and %d backups, want one backup", gaps.Load(), made.Load())
	}
	b.stop()
	b.dir = older
	b.start()
	b.fund(40)
	stop := run()
	want[archived()] = 40
	stop()
	if gaps.Load() != 1 || made.Load() != 2 {
		t.Errorf("%d gaps and %d backups, want a gap and a second backup", gaps.Load(), made.Load())
	}
	for at, commands := range want {
		if got := b.keys(backup.Point{Time: at}); got != commands {
			t.Errorf("at %v there are %d commands, want %d", at, got, commands)
		}
	}
}
