package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"writ/actors/account"
	"writ/actors/entitytest"
	"writ/base/format"
	"writ/base/model"
	"writ/base/testutil"
	"writ/cmd/node/node"
	"writ/internal/services/backup"
	"writ/internal/services/backup/restore"
	"writ/internal/tools/adminclient"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
	"writ/sharding"
	"writ/test/helpers/readmodel"
	"writ/test/helpers/virtual"
)

// archiveLog runs a backup process until the test ends, and fails the test if it reports a gap.
func archiveLog(t *testing.T, o backup.Options) (_ *backup.Archive, ended <-chan error) {
	t.Helper()
	archive, _ := openArchive(t)
	remark := o.Remark
	o.Remark = func(text string) {
		if strings.Contains(text, "gap") {
			t.Error(text)
		} else if remark != nil {
			remark(text)
		}
	}
	daily, _ := backup.ParseSchedule("24h")
	result := make(chan error, 1)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		result <- archive.Run(t.Context(), o, backup.Plan{Schedule: daily, LogEvery: 100 * time.Millisecond, Made: func(*backup.Cut) {}})
	})
	nextPoint(t, archive)
	return archive, result
}

func TestArchivedLogIsReadFromAReplicaThatHasIt(t *testing.T) {
	virtual.Test(t, testArchivedLogIsReadFromAReplicaThatHasIt)
}

func testArchivedLogIsReadFromAReplicaThatHasIt(t *testing.T) {
	secure(t)
	c := operate(t, 4, account.Kinds, twoShards)
	c.depositRound()
	var askedFollower atomic.Bool
	o := c.backupOptions(func(req any) {
		if read, ok := req.(*nodev1.ReadLogRequest); ok && read.GetNode() != "" {
			askedFollower.Store(true)
		}
	})
	held := pauseNotes(&o)
	archive, _ := archiveLog(t, o)
	// After the purge, a new replica needs a snapshot. The purge also discards the copy of the shard file that
	// was made for the backup, which the leader would otherwise reuse as that snapshot.
	c.writ("cluster", "compact", "--purge-log")
	s, err := nodev1.NewAdminServiceClient(c.conn()).Status(t.Context(), &nodev1.StatusRequest{})
	noError(t, err)
	replicas, spare := s.GetMeta().GetShards()[0].GetReplicas(), []string{"n1", "n2", "n3", "n4"}
	for _, r := range replicas {
		spare = slices.DeleteFunc(spare, func(node string) bool { return node == r.GetNode() })
	}
	func() {
		held.Lock()
		defer held.Unlock()
		c.depositRound()
		c.writ("cluster", "compact", "--shard", "0") // the shard's files, and so its snapshots, now have the deposits
		c.writ("cluster", "move", "0", "--from", replicas[0].GetNode(), "--to", spare[0])
		c.writ("cluster", "move", "0", "--to", spare[0])
	}()
	nextPoint(t, archive)
	if !askedFollower.Load() {
		t.Error("the new leader had all entries, so this test proves nothing")
	}
}

func TestBrokenOffBackupLeavesNothing(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		archive, place := openArchive(t)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		_, err := archive.Create(ctx, operate(t, 1, account.Kinds).backupOptions(func(req any) {
			if _, note := req.(*nodev1.NoteIndexRequest); note {
				cancel()
			}
		}))
		if left, _ := os.ReadDir(place); err == nil || len(left) > 0 {
			t.Errorf("%v, and %v is left", err, left)
		}
	})
}

// The log of a directory that was put back has the same indexes for other entries.
func TestArchivedLogAndItsGaps(t *testing.T) { virtual.Test(t, testArchivedLogAndItsGaps) }

func testArchivedLogAndItsGaps(t *testing.T) {
	dir, older := t.TempDir(), t.TempDir()
	c := operate(t, 1, account.Kinds, twoShards, namedShop, on(dir))
	c.Kill("n1")
	noError(t, os.CopyFS(older, os.DirFS(dir)))
	c.Restart("n1")

	archive, place := openArchive(t)
	var gaps, made atomic.Int32
	run := func() (stop func()) {
		o := c.backupOptions(func(any) {})
		o.Remark = func(text string) {
			if strings.Contains(text, "has a gap from") {
				gaps.Add(1)
			}
		}
		return runBackups(t, archive, o, func(*backup.Cut) { made.Add(1) })
	}
	rounds := map[time.Time]int{}
	for round := range 2 { // the second run continues where the first has stopped
		stop := run()
		rounds[nextPoint(t, archive)] = round
		c.depositRound()
		rounds[nextPoint(t, archive)] = round + 1
		stop()
	}
	if gaps.Load() != 0 || made.Load() != 1 {
		t.Errorf("%d gaps and %d backups, want one backup", gaps.Load(), made.Load())
	}

	<-time.After(2 * time.Minute) // the node stops keeping its log for the backup
	c.depositRound()
	c.writ("cluster", "compact", "--purge-log")
	stop := run()
	rounds[nextPoint(t, archive)] = 3
	stop()
	if gaps.Load() != 1 || made.Load() != 2 {
		t.Errorf("%d gaps and %d backups, want a gap and a second backup", gaps.Load(), made.Load())
	}

	c.Kill("n1")
	c = operate(t, 1, account.Kinds, twoShards, namedShop, on(older))
	for range 4 {
		c.depositRound()
	}
	call(t, "backup", "run", "--unencrypted", "--to", place, "--addr", c.Addresses("n1").GRPC).says(t, 1, "history contradicts")
	for at, n := range rounds {
		call(t, "backup", "verify", "--from", place, "--at", at.Format(backup.TimeLayout), "--json").says(t, 0, fmt.Sprintf(`"keys": %d,`, n*splitAccounts))
	}
}

// silentReplicas answers as if only n2 had the log, and did not answer.
type silentReplicas struct {
	nodev1.BackupServiceClient
	on atomic.Bool
}

func (s *silentReplicas) ReadLog(ctx context.Context, req *nodev1.ReadLogRequest, opts ...grpc.CallOption) (*nodev1.ReadLogResponse, error) {
	switch {
	case !s.on.Load():
		return s.BackupServiceClient.ReadLog(ctx, req, opts...)
	case req.GetNode() == "n2":
		return nil, status.Error(codes.Unavailable, "no answer")
	}
	return &nodev1.ReadLogResponse{Gone: true}, nil
}

func TestSilentNodeIsNoGapInTheArchivedLog(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		secure(t)
		c := operate(t, 3, account.Kinds, twoShards)
		cluster := &silentReplicas{BackupServiceClient: nodev1.NewBackupServiceClient(c.conn())}
		var named atomic.Bool
		archive, _ := archiveLog(t, backup.Options{Cluster: cluster, Share: 100, Remark: func(text string) {
			// The first such remark comes just before a new backup begins. Delay that backup.
			if strings.Contains(text, "there is no answer from n2") && !named.Swap(true) {
				cluster.on.Store(false)
				<-t.Context().Done()
			}
		}})
		cluster.on.Store(true)
		c.depositRound()
		testutil.WaitUntil(t, "the silent node is named", named.Load)
		nextPoint(t, archive)
	})
}

// shardDown is a cluster whose shard 1 has no leader until a given time.
type shardDown struct {
	nodev1.BackupServiceClient
	until time.Time
}

func (s shardDown) NoteIndex(ctx context.Context, req *nodev1.NoteIndexRequest, opts ...grpc.CallOption) (*nodev1.NoteIndexResponse, error) {
	if req.GetOf().GetShard() == 1 && time.Now().Before(s.until) {
		return nil, status.Error(codes.Unavailable, "no leader")
	}
	return s.BackupServiceClient.NoteIndex(ctx, req, opts...)
}

func TestBackupRunStartsWhileAShardIsDown(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const outage = 130 * time.Second // longer than the retries of one step
		c := operate(t, 1, account.Kinds, twoShards)
		archive, _ := openArchive(t)
		o := backup.Options{Cluster: nodev1.NewBackupServiceClient(c.conn()), Share: 100}
		_, err := archive.Create(t.Context(), o)
		noError(t, err)
		o.Cluster = shardDown{o.Cluster, time.Now().Add(outage)}
		daily, _ := backup.ParseSchedule("24h")
		ended := make(chan error, 1)
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		running.Go(func() {
			ended <- archive.Run(t.Context(), o, backup.Plan{Schedule: daily, LogEvery: time.Second, Made: func(*backup.Cut) {}})
		})
		select {
		case err := <-ended:
			t.Fatalf("it has ended with %v", err)
		case <-time.After(outage):
		}
		nextPoint(t, archive)
	})
}

// replaying is a cluster whose meta leader has just restarted, and answers with an old state until a given time.
type replaying struct {
	nodev1.BackupServiceClient
	old   *nodev1.ReadMetaResponse
	until time.Time
}

func (r replaying) ReadMeta(ctx context.Context, req *nodev1.ReadMetaRequest, opts ...grpc.CallOption) (*nodev1.ReadMetaResponse, error) {
	if time.Now().Before(r.until) {
		return &nodev1.ReadMetaResponse{Meta: r.old.GetMeta()}, nil
	}
	return r.BackupServiceClient.ReadMeta(ctx, req, opts...)
}

func TestMetaStateFromBeforeASplitContradictsNoBackup(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := operate(t, 1, account.Kinds, twoShards)
		archive, _ := openArchive(t)
		o := backup.Options{Cluster: nodev1.NewBackupServiceClient(c.conn()), Share: 100}
		old, err := o.Cluster.ReadMeta(t.Context(), &nodev1.ReadMetaRequest{})
		noError(t, err)
		c.writ("cluster", "split", "--to", "4")
		_, err = archive.Create(t.Context(), o)
		noError(t, err)
		o.Cluster = replaying{o.Cluster, old, time.Now().Add(time.Second)}
		_, err = archive.Create(t.Context(), o)
		noError(t, err)
	})
}

// swapped is a connection whose server can be replaced, and that can refuse calls.
type swapped struct {
	grpc.ClientConnInterface
	to      atomic.Pointer[grpc.ClientConn]
	refusal atomic.Int32 // the number of calls left to refuse
}

func (s *swapped) Invoke(ctx context.Context, method string, req, res any, opts ...grpc.CallOption) error {
	if s.refusal.Add(-1) >= 0 {
		return status.Error(codes.PermissionDenied, "no tunnel")
	}
	return s.to.Load().Invoke(ctx, method, req, res, opts...)
}

func (o operated) conn() *grpc.ClientConn {
	o.t.Helper()
	conn, err := credentialsOf(o.t).Dial(o.Addresses("n1").GRPC)
	noError(o.t, err)
	o.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func TestBackupRunEndsOnlyForAnotherCluster(t *testing.T) {
	virtual.Test(t, testBackupRunEndsOnlyForAnotherCluster)
}

func testBackupRunEndsOnlyForAnotherCluster(t *testing.T) {
	c := operate(t, 1, account.Kinds, twoShards)
	conn := &swapped{ClientConnInterface: c.conn()}
	conn.to.Store(c.conn())
	archive, ended := archiveLog(t, backup.Options{Cluster: nodev1.NewBackupServiceClient(conn), Share: 100})
	conn.refusal.Store(4)
	nextPoint(t, archive)

	conn.to.Store(operate(t, 1, account.Kinds, twoShards, namedShop).conn())
	testutil.WaitUntil(t, "the backup process ends", func() bool { return len(ended) > 0 })
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "a directory of its own") {
		t.Errorf("it has ended with %v", err)
	}
}

// splitsFirst splits shard 1 before the first compaction.
type splitsFirst struct {
	nodev1.AdminServiceClient
	split func()
}

func (s splitsFirst) CompactReplica(ctx context.Context, req *nodev1.CompactReplicaRequest, opts ...grpc.CallOption) (*nodev1.CompactReplicaResponse, error) {
	if req.GetShard() == 1 {
		s.split()
	}
	return s.AdminServiceClient.CompactReplica(ctx, req, opts...)
}

func TestCompactFollowsASplit(t *testing.T) { virtual.Test(t, testCompactFollowsASplit) }

func testCompactFollowsASplit(t *testing.T) {
	c := operate(t, 1, account.Kinds, twoShards)
	admin := splitsFirst{nodev1.NewAdminServiceClient(c.conn()), sync.OnceFunc(func() { c.writ("cluster", "split", "1") })}
	plan := &adminclient.Compaction{Admin: admin}
	noError(t, plan.Plan(t.Context()))
	noError(t, applyCompaction(t.Context(), streams{out: io.Discard, err: io.Discard}, plan))
	done := plan.Replicas
	for _, shard := range []uint32{0, 4, 5} {
		if !slices.ContainsFunc(done, func(r adminclient.CompactedReplica) bool { return r.Shard == shard }) {
			t.Errorf("shard %d is not among %v", shard, done)
		}
	}
}

func TestMoveEndsWhenItsShardSplits(t *testing.T) { virtual.Test(t, testMoveEndsWhenItsShardSplits) }

func testMoveEndsWhenItsShardSplits(t *testing.T) {
	c := operate(t, 1, account.Kinds, twoShards)
	c.writ("cluster", "split", "1")
	s, err := nodev1.NewAdminServiceClient(c.conn()).Status(t.Context(), &nodev1.StatusRequest{})
	noError(t, err)
	if _, err := (adminclient.Move{Shard: 1, To: "n1"}).Left(s); err == nil || !strings.Contains(err.Error(), "move its children") {
		t.Errorf("the move of a shard that has split ends with %v", err)
	}
	if left, err := (adminclient.Move{Shard: 0, To: "n1"}).Left(s); left != 0 || err != nil {
		t.Errorf("the move of another shard has %d steps left: %v", left, err)
	}
}

// Both lanes are closing after two events. One destination has applied only one, and the purge has
// removed the other's mark.
func TestClosingLaneWhoseDestinationLacksAnEvent(t *testing.T) {
	virtual.Test(t, testClosingLaneWhoseDestinationLacksAnEvent)
}

func testClosingLaneWhoseDestinationLacksAnEvent(t *testing.T) {
	old, archive := t.TempDir(), t.TempDir()
	operate(t, 1, account.Kinds, func(cfg *node.Config) { cfg.Shards = 1 }, on(old)).Kill("n1")
	open := func(dir string) persistence.Orphan {
		files, _ := filepath.Glob(filepath.Join(dir, "shards", "*.db"))
		store, err := persistence.OpenOrphan(files[0])
		noError(t, err)
		return store
	}
	ref := func(id string) model.Ref { return model.Ref{Tenant: "default", Kind: "account", ID: id} }
	lacks := persistence.LaneName{Source: ref("x"), Destination: ref("lacks")}
	wantLane := func(report restore.Report, first uint64) {
		t.Helper()
		if l := report.Lanes; len(l) != 1 || l[0].Destination != "account/lacks" || l[0].MissingAt != restore.AtDestination || l[0].First != first {
			t.Fatalf("the report has the lanes %v", l)
		}
	}
	store := open(old)
	for _, to := range []string{"lacks", "purged"} {
		noError(t, store.RaiseLane(persistence.LaneName{Source: ref("x"), Destination: ref(to)}, 2))
		meta, term := store.Meta(), uint64(100) // beyond the log, which a recovery would apply on top
		step := &recordv1.Purge{Step: recordv1.Purge_CLOSE_LANE, Entity: model.RecordRef(ref("x")), Other: model.RecordRef(ref(to)), Number: 2}
		entry, _ := proto.Marshal(&recordv1.Entry{Format: format.Oldest, Records: []*recordv1.Record{
			{Epoch: meta.GetEpoch(), Term: term, Body: &recordv1.Record_Purge{Purge: step}},
		}})
		results, err := store.Apply(meta.GetIndex()+100, term, entry)
		noError(t, err)
		noError(t, results[0])
	}
	noError(t, store.RaiseMark(lacks, 1))
	noError(t, store.Close())
	dir, report := t.TempDir(), restore.Report{}
	res := call(t, "cluster", "recover", old, "--id", "n1", "--dir", dir, "--yes", "--json")
	if err := json.Unmarshal([]byte(res.out), &report); err != nil {
		t.Fatal(res)
	}
	wantLane(report, 2)

	store = open(dir)
	noError(t, store.RaiseLane(lacks, 3))
	noError(t, store.Close())
	c := operate(t, 1, account.Kinds, on(dir))
	call(t, "audit", "--deep", "--addr", c.Addresses("n1").GRPC).says(t, 1, "confirmed up to 3, but applied only up to 2")
	c.backUp(archive)
	call(t, "backup", "verify", "--from", archive).says(t, 1, "confirmed up to 3, but applied only up to 2")
	dir, report = restoreBackup(t, archive, "--force", "--yes")
	wantLane(report, 3)
	r := resumed(t, dir)
	testutil.WaitFor(t, func(ctx context.Context) (bool, error) {
		shown, err := r.Client().Show(ctx, "account", "x")
		if err == nil && len(shown.GetOutgoing()) > 0 {
			err = fmt.Errorf("the lanes are not purged: %v", shown.GetOutgoing())
		}
		return true, err
	})
}

func TestRecoveryMarksAWrongReadModel(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		writeAgain bool
		idle       time.Duration
	}{
		"entries are lost":                      {true, 0},
		"entries are lost, and their lanes too": {true, 2 * time.Minute},
		"only lanes are removed":                {false, 2 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			virtual.Test(t, func(t *testing.T) { recoverReadModel(t, c.writeAgain, c.idle) })
		})
	}
}

// recoverReadModel takes the shard of a read model from a backup, and the other shard from a later moment.
func recoverReadModel(t *testing.T, writeAgain bool, idle time.Duration) {
	t.Helper()
	binary := func(revision uint32) func() []model.Definer {
		return func() []model.Definer { return readmodel.Kinds(revision) }
	}
	old, archive := t.TempDir(), t.TempDir()
	c := operate(t, 1, binary(1), twoShards, on(old), func(cfg *node.Config) { cfg.RetryHorizon = time.Second })
	c.writ("contract", "set", "--window", "1m")
	write := func() {
		for i := range 8 {
			entitytest.Call(t, c.Client(), readmodel.Write(), fmt.Sprint("j", i), &readmodel.Count{Value: 1})
		}
		c.Quiesce()
	}
	write()
	c.awaitReadModel("digest", writv1.Projection_CURRENT)
	<-time.After(10 * time.Second)
	c.Audit() // it writes to the logs, so that the shards are newer than their lanes
	c.backUp(archive)
	want, state := []restore.ReadModel{}, writv1.Projection_CURRENT
	if writeAgain {
		write()
		want, state = append(want, restore.ReadModel{Tenant: "default", Kind: "digest", Revision: 1}), writv1.Projection_INCOMPLETE
	}
	<-time.After(idle)
	c.Kill("n1")
	files, _ := filepath.Glob(filepath.Join(old, "shards", "*.db"))
	noError(t, os.Remove(files[sharding.Locate(2, model.Ref{Tenant: "default", Kind: "digest", ID: "d0"})]))

	dir, report := t.TempDir(), restore.Report{}
	res := call(t, "cluster", "recover", old, "--fill-from", archive, "--id", "n1", "--dir", dir, "--yes", "--json")
	if json.Unmarshal([]byte(res.out), &report) != nil || !slices.Equal(report.ReadModels, want) || !writeAgain && len(report.Lanes) > 0 {
		t.Fatalf("the report must name the read models %v, and only lanes that lack events: %v", want, res)
	}
	r := operate(t, 1, binary(1), twoShards, namedShop, on(dir))
	r.writ("cluster", "resume")
	r.awaitReadModel("digest", state)
	r.Audit()
	r.Kill("n1")
	operate(t, 1, binary(2), twoShards, namedShop, on(dir)).awaitReadModel("digest", writv1.Projection_CURRENT)
}
