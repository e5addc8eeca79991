package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/entitytest"
	"writ/base/model"
	"writ/base/testutil"
	"writ/cmd/node/node"
	"writ/internal/services/backup"
	"writ/internal/services/backup/restore"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
	"writ/test/helpers/virtual"
)

const splitAccounts = 24

func twoShards(cfg *node.Config) { cfg.Shards = 2 }

func namedShop(cfg *node.Config) { cfg.Cluster = "shop" }

// payRound adds 1 to every account: each gets 1, and passes it on to the next.
func (o operated) payRound() {
	o.t.Helper()
	for i := range splitAccounts {
		entitytest.Call(o.t, o.Client(), account.Deposit, fmt.Sprint(i), &accountv1.Deposit{AmountMinor: 1, Currency: "EUR"})
		entitytest.Call(o.t, o.Client(), account.Transfer, fmt.Sprint(i), &accountv1.Transfer{To: fmt.Sprint((i + 1) % splitAccounts), AmountMinor: 1, Currency: "EUR"})
	}
}

func (o operated) balances() map[string]int64 {
	o.t.Helper()
	found := map[string]int64{}
	for e, err := range client.List(o.t.Context(), o.Client(), account.Accounts, client.ListOptions{States: true}) {
		noError(o.t, err)
		found[e.ID] = e.State.GetAmountMinor()
	}
	return found
}

// expectRounds audits the cluster, and compares each account with the rounds that it must have.
func (o operated) expectRounds(rounds func(id string) int64) {
	o.t.Helper()
	o.Audit()
	got := o.balances()
	for i := range splitAccounts {
		if id := fmt.Sprint(i); got[id] != rounds(id) {
			o.t.Errorf("account %s has %d, want %d", id, got[id], rounds(id))
		}
	}
}

func everyAccount(rounds int64) func(string) int64 { return func(string) int64 { return rounds } }

func resumed(t *testing.T, dir string) operated {
	t.Helper()
	r := operate(t, 1, account.Kinds, on(dir))
	r.writ("cluster", "resume")
	return r
}

func shardsIn(r restore.Report) (shards []uint32) {
	for _, s := range r.Shards {
		shards = append(shards, s.Shard)
	}
	return shards
}

// backupOptions go through n1, and show each call to before.
func (o operated) backupOptions(before func(req any)) backup.Options {
	o.t.Helper()
	conn, err := credentialsOf(o.t).Dial(o.Addresses("n1").GRPC,
		grpc.WithUnaryInterceptor(func(ctx context.Context, method string, req, res any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			before(req)
			return invoke(ctx, method, req, res, conn, opts...)
		}))
	noError(o.t, err)
	o.t.Cleanup(func() { _ = conn.Close() })
	return backup.Options{Cluster: nodev1.NewBackupServiceClient(conn), Share: 100}
}

// pausedNotes keeps a backup process from learning of new log entries while it is locked. Lock waits for
// the calls that are under way, because their answers could include entries that the test writes next.
type pausedNotes struct {
	nodev1.BackupServiceClient
	calls *semaphore.Weighted // virtual time would stop while a call waits for a sync.RWMutex
}

func pauseNotes(o *backup.Options) sync.Locker {
	p := &pausedNotes{o.Cluster, semaphore.NewWeighted(math.MaxInt32)}
	o.Cluster = p
	return p
}

func (p *pausedNotes) Lock()   { _ = p.calls.Acquire(context.Background(), math.MaxInt32) } // it fails only with its context
func (p *pausedNotes) Unlock() { p.calls.Release(math.MaxInt32) }

func (p *pausedNotes) NoteIndex(ctx context.Context, req *nodev1.NoteIndexRequest, opts ...grpc.CallOption) (*nodev1.NoteIndexResponse, error) {
	if err := p.calls.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer p.calls.Release(1)
	return p.BackupServiceClient.NoteIndex(ctx, req, opts...)
}

func openArchive(t *testing.T) (archive *backup.Archive, place string) {
	t.Helper()
	place = t.TempDir()
	archive, err := backup.Open(t.Context(), backup.Place{URL: place})
	noError(t, err)
	return archive, place
}

// runBackups archives the log until stop is called or the test ends. It calls made after each backup.
func runBackups(t *testing.T, archive *backup.Archive, o backup.Options, made func(*backup.Cut)) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	daily, _ := backup.ParseSchedule("24h")
	var running sync.WaitGroup
	running.Go(func() {
		if err := archive.Run(ctx, o, backup.Plan{Schedule: daily, LogEvery: 100 * time.Millisecond, Made: made}); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(running.Wait)
	return func() { cancel(); running.Wait() }
}

// nextPoint is the time of a recovery point that has begun after now.
func nextPoint(t *testing.T, archive *backup.Archive) time.Time {
	t.Helper()
	at := time.Now()
	for range 2 {
		at = testutil.WaitFor(t, func(ctx context.Context) (time.Time, error) {
			l, err := archive.List(ctx)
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

// The second time, no point is taken until children and grandchildren have come and gone.
func TestPointsBeforeBetweenAndAfterSplits(t *testing.T) {
	virtual.Test(t, testPointsBeforeBetweenAndAfterSplits)
}

func testPointsBeforeBetweenAndAfterSplits(t *testing.T) {
	secure(t)
	c := operate(t, 3, account.Kinds, twoShards)
	archive, place := openArchive(t)
	var made atomic.Int32
	o := c.backupOptions(func(any) {})
	held := pauseNotes(&o)
	o.Remark = func(text string) {
		if strings.Contains(text, "gap") {
			t.Error(text)
		}
	}
	stop := runBackups(t, archive, o, func(*backup.Cut) { made.Add(1) })

	var points []time.Time
	for _, split := range []func(){
		func() {},
		func() { c.writ("cluster", "split", "0") },
		func() {
			held.Lock()
			defer held.Unlock()
			for _, shard := range []string{"1", "5", "12"} {
				c.writ("cluster", "split", shard)
			}
		},
	} {
		c.payRound()
		split()
		c.payRound()
		points = append(points, nextPoint(t, archive))
	}
	stop()
	if made.Load() != 1 {
		t.Fatalf("%d backups were made, want one", made.Load())
	}
	for i, want := range [][]uint32{{0, 1}, {2, 3, 1}, {2, 3, 4, 26, 27, 13}} {
		at := points[i].Format(backup.TimeLayout)
		call(t, "backup", "verify", "--from", place, "--at", at).says(t, 0)
		restored, report := restoreBackup(t, place, "--at", at)
		if !slices.Equal(shardsIn(report), want) {
			t.Fatalf("point %d has the shards %v, want %v", i, shardsIn(report), want)
		}
		r := resumed(t, restored)
		if i == 1 { // a restored cluster splits like any other
			r.writ("cluster", "split", "3")
		}
		r.expectRounds(everyAccount(int64(2*i + 2)))
		r.Kill("n1")
	}
	next, err := archive.Create(t.Context(), o)
	noError(t, err)
	if len(next.Sealed) > 0 || next.Summary().Copied != 6 {
		t.Errorf("the next backup must give each child a file, and not need the parents: %+v", next)
	}
}

// Shard 0 splits after it was copied, in the middle of the cut, and shard 1 before its turn.
func TestBackupWhileShardsSplit(t *testing.T) { virtual.Test(t, testBackupWhileShardsSplit) }

func testBackupWhileShardsSplit(t *testing.T) {
	c := operate(t, 1, account.Kinds, twoShards)
	c.payRound()
	archive, place := openArchive(t)
	var notes atomic.Int32
	o := c.backupOptions(func(req any) {
		if _, note := req.(*nodev1.NoteIndexRequest); note && notes.Add(1) == 7 {
			c.payRound()
			c.writ("cluster", "split", "0")
			c.payRound()
		}
	})
	once := sync.OnceFunc(func() { c.writ("cluster", "split", "1") })
	o.Progress = func(backup.Progress) { once() }
	cut, err := archive.Create(t.Context(), o)
	noError(t, err)
	if len(cut.Shards) != 4 || len(cut.Sealed) != 1 || cut.Summary().Copied != 3 {
		t.Fatalf("want files of shards 0, 4 and 5, and shards 2 and 3 made from 0: %+v", cut)
	}
	dir, _ := restoreBackup(t, place)
	resumed(t, dir).expectRounds(everyAccount(3))
}

func shardOfAccount(shards sharding.Map, id string) uint32 {
	return shards.Locate(model.Ref{Tenant: "default", Kind: account.AccountKind, ID: id})
}

func (o operated) depositRound() {
	o.t.Helper()
	for i := range splitAccounts {
		entitytest.Call(o.t, o.Client(), account.Deposit, fmt.Sprint(i), &accountv1.Deposit{AmountMinor: 1, Currency: "EUR"})
	}
	o.Quiesce()
}

// One directory and one backup are from before shard 0 split into 2 and 3, and the others from after.
func TestRecoveryAcrossASplit(t *testing.T) { virtual.Test(t, testRecoveryAcrossASplit) }

func testRecoveryAcrossASplit(t *testing.T) {
	before, after, archive := t.TempDir(), t.TempDir(), t.TempDir()
	c := operate(t, 1, account.Kinds, twoShards, namedShop, on(after))
	c.depositRound()
	c.Kill("n1")
	noError(t, os.CopyFS(before, os.DirFS(after)))
	c.Restart("n1")
	c.writ("cluster", "split", "0")
	c.depositRound()
	testutil.WaitUntil(t, "the parent is dropped", func() bool {
		files, _ := filepath.Glob(filepath.Join(after, "shards", "*.db"))
		return len(files) == 3
	})
	c.Kill("n1")
	shards := sharding.Unsplit(2).Split(0)
	recoverFrom := func(args ...string) (string, restore.Report) {
		t.Helper()
		dir, report := t.TempDir(), restore.Report{}
		res := call(t, append([]string{"cluster", "recover", "--id", "n1", "--dir", dir, "--yes", "--json"}, args...)...)
		if json.Unmarshal([]byte(res.out), &report) != nil || !slices.Equal(shardsIn(report), shards.Shards()) {
			t.Fatalf("want the shards %v: %v", shards.Shards(), res)
		}
		return dir, report
	}
	dir, _ := recoverFrom(before, after)
	r := resumed(t, dir)
	r.expectRounds(everyAccount(2))
	r.Kill("n1")

	// Shard 3 is lost, and so is the meta state that knows of the split.
	files, _ := filepath.Glob(filepath.Join(after, "shards", "*.db"))
	noError(t, os.Remove(files[2]))
	call(t, "cluster", "recover", after, "--id", "n1", "--dir", t.TempDir(), "--yes").says(t, 1, "nothing is left of shard 3")
	oldCluster := operate(t, 1, account.Kinds, twoShards, namedShop, on(before))
	oldCluster.backUp(archive)
	oldCluster.Kill("n1")
	_, report := recoverFrom(after, "--fill-from", archive)
	if !strings.HasPrefix(report.Shards[1].From, "backup ") || report.Shards[0].From != after {
		t.Errorf("want shard 2 from the directory and shard 3 from the backup: %+v", report.Shards)
	}
	noError(t, os.RemoveAll(filepath.Join(after, "log")))
	noError(t, os.Mkdir(filepath.Join(after, "log"), 0o750))
	noError(t, os.RemoveAll(filepath.Join(after, "meta")))
	dir, report = recoverFrom(before, after)
	if report.Shards[0].From != after || report.Shards[1].From != before {
		t.Errorf("want shard 2 from the newer directory and shard 3 from its parent: %+v", report.Shards)
	}
	r = resumed(t, dir)
	r.Audit()
	if len(r.balances()) != splitAccounts {
		t.Errorf("the accounts: %v", r.balances())
	}
}

// A finished backup keeps no parent, and log archiving keeps one only until it has read the seal.
func TestBackupsReleaseParents(t *testing.T) { virtual.Test(t, testBackupsReleaseParents) }

func testBackupsReleaseParents(t *testing.T) {
	dir := t.TempDir()
	c := operate(t, 1, account.Kinds, twoShards, on(dir))
	split := func(shard string, files int) {
		t.Helper()
		c.writ("cluster", "split", shard)
		ctx, cancel := context.WithTimeout(t.Context(), 40*time.Second) // a hold expires after a minute
		defer cancel()
		noError(t, testutil.Poll(ctx, "the removal of shard "+shard, func(context.Context) error {
			if found, _ := filepath.Glob(filepath.Join(dir, "shards", "*.db")); len(found) != files {
				return fmt.Errorf("the files are %v", found)
			}
			return nil
		}))
	}
	c.depositRound()
	c.backUp(t.TempDir())
	split("0", 3)

	o := c.backupOptions(func(req any) {
		if keep, ok := req.(*nodev1.KeepLogRequest); ok && len(keep.GetFirst()) == 0 {
			t.Error("the logs were released between a backup and its points, or before a restart")
		}
	})
	archive, _ := openArchive(t)
	runBackups(t, archive, o, func(*backup.Cut) {})
	nextPoint(t, archive)
	split("2", 4)
	nextPoint(t, archive)
}

// A backup keeps the log, so the node still has the sealed parent when it is killed.
func TestSealedParentThatOutlivesItsNode(t *testing.T) {
	virtual.Test(t, testSealedParentThatOutlivesItsNode)
}

func testSealedParentThatOutlivesItsNode(t *testing.T) {
	dir, survivor := t.TempDir(), t.TempDir()
	c := operate(t, 1, account.Kinds, twoShards, on(dir))
	c.depositRound()
	archive, place := openArchive(t)
	c.backUp(place)
	_, err := c.backupOptions(func(any) {}).Cluster.KeepLog(t.Context(), &nodev1.KeepLogRequest{Holder: "another backup", First: []uint64{1, 1}})
	noError(t, err)
	c.writ("cluster", "split", "0")
	c.Kill("n1")
	noError(t, os.CopyFS(survivor, os.DirFS(dir)))
	files, _ := filepath.Glob(filepath.Join(survivor, "shards", "*.db"))
	if len(files) != 4 {
		t.Fatalf("want the parent beside its children: %v", files)
	}
	noError(t, errors.Join(os.Remove(files[2]), os.Remove(files[3])))
	recovered := t.TempDir()
	call(t, "cluster", "recover", survivor, "--id", "n1", "--dir", recovered, "--yes").says(t, 0)
	resumed(t, recovered).expectRounds(everyAccount(1))

	// Once the other backup has released it, the parent's log is gone. Archiving must then report a gap and
	// make a new backup.
	c.Restart("n1")
	testutil.WaitUntil(t, "the parent to be deleted", func() bool {
		_, err := c.backupOptions(func(any) {}).Cluster.KeepLog(t.Context(), &nodev1.KeepLogRequest{Holder: "another backup"})
		files, _ := filepath.Glob(filepath.Join(dir, "shards", "*.db"))
		return err == nil && len(files) == 3
	})
	ctx, cancel := context.WithTimeout(t.Context(), testutil.WaitTimeout)
	defer cancel()
	var gap atomic.Bool
	var made *backup.Cut
	o := c.backupOptions(func(any) {})
	o.Remark = func(text string) { gap.CompareAndSwap(false, strings.Contains(text, "has a gap from")) }
	daily, _ := backup.ParseSchedule("24h")
	noError(t, archive.Run(ctx, o, backup.Plan{Schedule: daily, LogEvery: 100 * time.Millisecond, Made: func(cut *backup.Cut) { made = cut; cancel() }}))
	if !gap.Load() || made == nil || len(made.Shards) != 3 {
		t.Fatalf("gap reported: %v; new backup: %+v", gap.Load(), made)
	}
	call(t, "backup", "verify", "--from", place).says(t, 0)
}

func TestDamagedChildComesFromItsParentsBackup(t *testing.T) {
	virtual.Test(t, testDamagedChildComesFromItsParentsBackup)
}

func testDamagedChildComesFromItsParentsBackup(t *testing.T) {
	c, archive := operate(t, 1, account.Kinds, twoShards), t.TempDir()
	c.depositRound()
	older := c.backUp(archive)
	c.writ("cluster", "split", "0")
	c.depositRound()
	newer := c.backUp(archive)
	files, _ := filepath.Glob(filepath.Join(archive, newer, "shard-0003-*"))
	noError(t, os.Truncate(files[0], 10))
	dir, report := restoreBackup(t, archive, "--force", "--yes")
	if len(report.Shards) != 3 || report.Shards[0].From != "backup "+newer || report.Shards[1].From != "backup "+older {
		t.Fatalf("report: %+v", report)
	}
	resumed(t, dir).expectRounds(func(id string) int64 {
		if shardOfAccount(sharding.Unsplit(2).Split(0), id) == 3 {
			return 1
		}
		return 2
	})
}

func TestChangeStreamWhileShardsSplit(t *testing.T) {
	virtual.Test(t, testChangeStreamWhileShardsSplit)
}

func testChangeStreamWhileShardsSplit(t *testing.T) {
	secure(t)
	c := operate(t, 3, account.Kinds, twoShards)
	c.payRound()
	c.Quiesce()
	ctx, cancel := context.WithCancel(t.Context())
	var readers sync.WaitGroup
	stop := func() { cancel(); readers.Wait() }
	defer stop()
	var mu sync.Mutex
	streamed, firstCursor := map[string]int64{}, make(chan string, 1)
	readers.Go(func() {
		for batch, err := range client.Watch(ctx, c.Client(), account.Accounts) {
			if err != nil && ctx.Err() == nil {
				t.Errorf("the stream: %v", err)
			}
			select {
			case firstCursor <- batch.Cursor:
			default:
			}
			mu.Lock()
			for _, e := range batch.Entities {
				streamed[e.ID] = e.State.GetAmountMinor()
			}
			mu.Unlock()
		}
	})
	cursor := <-firstCursor
	for _, total := range []string{"4", "8"} {
		c.writ("cluster", "split", "--to", total, "--wait", "0")
		c.payRound()
		c.writ("cluster", "split", "--to", total)
	}
	c.expectRounds(everyAccount(3))
	want := c.balances()
	testutil.WaitUntil(t, "the stream has the last balances", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return maps.Equal(streamed, want)
	})
	stop()
	clear(streamed)
	for batch, err := range client.Watch(t.Context(), c.Client(), account.Accounts, client.WatchOptions{Cursor: cursor}) {
		noError(t, err)
		for _, e := range batch.Entities {
			streamed[e.ID] = e.State.GetAmountMinor()
		}
		if batch.CaughtUp {
			break
		}
	}
	if !maps.Equal(streamed, want) {
		t.Errorf("from a cursor of two shards: %v, want %v", streamed, want)
	}
}
