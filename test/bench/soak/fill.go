package main

import (
	"context"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/model"
	"writ/persistence"
	"writ/persistence/replica"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
	"writ/sharding/cluster"
)

const (
	oldAccounts  = 1000 // of each shard
	entryRecords = 1000
	window       = 24 * time.Hour
)

// oldKeys are deposits of the past day, written straight into the shard files.
type oldKeys struct {
	perShard int
	accounts [][]entity.Ref // by shard
	deposit  *accountv1.Deposit
	now      time.Time
}

// key looks like one of client.NewKey, and can be computed again.
func (*oldKeys) key(shard, i int) string {
	sum := sha256.Sum256(fmt.Append(nil, shard, i))
	return base32.StdEncoding.EncodeToString(sum[:20])[:26]
}

// age spreads a shard's keys evenly over the window, but for its last two hours: none expires during a run.
func (o *oldKeys) age(i int) time.Duration {
	return time.Duration(float64(window-2*time.Hour) * float64(o.perShard-i) / float64(o.perShard))
}

// fill gives the node so many remembered keys.
func (n *node) fill(ctx context.Context, keys int) (old *oldKeys, err error) {
	err = n.fillWith(ctx, func(shards int) shardWriter {
		old = newOldKeys(keys, shards)
		return old.write
	})
	return old, err
}

// shardWriter adds data to the closed file of a shard.
type shardWriter func(ctx context.Context, shard int, path string) error

// fillWith forms the cluster, stops it, has its shard files written, and seeds a new Raft log behind
// them, as a restore does.
func (n *node) fillWith(ctx context.Context, writer func(shards int) shardWriter) error {
	if _, err := n.start(ctx); err != nil {
		return err
	}
	meta, err := n.meta(ctx)
	if err != nil {
		return err
	}
	n.stop(ctx, syscall.SIGTERM)
	shards, aside := len(meta.GetShards()), filepath.Join(n.root, "filled")
	if err := errors.Join(os.Rename(filepath.Join(n.dataDir(), "shards"), aside),
		os.RemoveAll(filepath.Join(n.dataDir(), "log")), os.RemoveAll(filepath.Join(n.dataDir(), "meta"))); err != nil {
		return err
	}
	files, _ := filepath.Glob(filepath.Join(aside, "shard-*.db"))
	if len(files) != shards {
		return fmt.Errorf("%d files for %d shards", len(files), shards)
	}
	write, began := writer(shards), time.Now()
	work, workCtx := errgroup.WithContext(ctx)
	work.SetLimit(runtime.NumCPU())
	for shard, path := range files {
		work.Go(func() error { return write(workCtx, shard, path) })
	}
	if err := work.Wait(); err != nil {
		return err
	}
	for _, shard := range meta.GetShards() {
		shard.Epoch++ // a new log is a new epoch
	}
	self := meta.GetShards()[0].GetReplicas()[0]
	if err := replica.Seed(n.dataDir(), replica.Server{Node: self.GetNode(), Incarnation: self.GetIncarnation(), Generation: cluster.MetaGeneration}, meta, files); err != nil {
		return err
	}
	log.Printf("filled %.0f MB in %v", n.diskBytes()/1e6, time.Since(began).Round(time.Second))
	// Pages that this process has cached would not count against the container's limit.
	files, _ = filepath.Glob(filepath.Join(n.dataDir(), "shards", "*"))
	for _, path := range files {
		err = errors.Join(err, uncache(path))
	}
	return err
}

func (n *node) meta(ctx context.Context) (*nodev1.MetaState, error) {
	conn, err := grpc.NewClient(n.address(grpcPort), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	if err != nil {
		return nil, err
	}
	status, err := nodev1.NewAdminServiceClient(conn).Status(ctx, &nodev1.StatusRequest{})
	return status.GetMeta(), errors.Join(err, conn.Close())
}

func newOldKeys(keys, shards int) *oldKeys {
	o := &oldKeys{
		perShard: (keys + shards - 1) / shards, accounts: make([][]entity.Ref, shards),
		deposit: &accountv1.Deposit{AmountMinor: 1, Currency: "EUR"}, now: time.Now(),
	}
	for i := range oldAccounts * shards {
		ref := entity.Ref{Tenant: "default", Kind: account.AccountKind, ID: "old-account-" + strconv.Itoa(i)}
		shard := sharding.Locate(uint32(shards), ref)
		o.accounts[shard] = append(o.accounts[shard], ref)
	}
	return o
}

// owner is the account of a shard's i-th key, and the version that its command led to.
func (o *oldKeys) owner(shard, i int) (entity.Ref, uint64) {
	accounts := o.accounts[shard]
	return accounts[i%len(accounts)], uint64(i/len(accounts) + 1)
}

func (o *oldKeys) write(ctx context.Context, shard int, path string) error {
	fingerprint := model.Fingerprints(o.deposit)
	return applyCommits(ctx, path, o.perShard, func(i int, logTime int64) (*recordv1.Commit, error) {
		return o.commit(shard, i, logTime, fingerprint)
	})
}

// applyCommits applies so many records to a closed shard file.
func applyCommits(ctx context.Context, path string, records int, record func(i int, logTime int64) (*recordv1.Commit, error)) (err error) {
	head, err := persistence.Peek(path)
	if err != nil {
		return err
	}
	const flushBytes = 16 << 20
	store, err := persistence.Open(persistence.Config{
		Path: path, ClusterID: head.GetClusterId(), Shard: head.GetShard(), Epoch: head.GetEpoch(), Generation: head.GetReplicaGeneration(),
		Range: sharding.Range{First: head.GetRangeFirst(), Last: head.GetRangeLast()}, FlushBytes: func() int64 { return flushBytes },
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	index := head.GetIndex()
	for from := 0; from < records && ctx.Err() == nil; from += entryRecords {
		entry := &recordv1.Entry{Format: head.GetFormat(), LogTime: head.GetLogTime()}
		for i := from; i < min(from+entryRecords, records); i++ {
			commit, err := record(i, head.GetLogTime())
			if err != nil {
				return err
			}
			entry.Records = append(entry.Records, &recordv1.Record{Epoch: head.GetEpoch(), Term: head.GetTerm(), Body: &recordv1.Record_Commit{Commit: commit}})
		}
		data, err := proto.Marshal(entry)
		if err != nil {
			return err
		}
		index++
		results, err := store.Apply(index, head.GetTerm(), data)
		if err == nil && store.UnflushedBytes() > 4*flushBytes {
			err = store.WaitFlushed(ctx, index)
		}
		if err := errors.Join(append(results, err)...); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// commit is the record of a deposit, without its event.
func (o *oldKeys) commit(shard, i int, logTime int64, fingerprint []byte) (*recordv1.Commit, error) {
	ref, version := o.owner(shard, i)
	balance := &accountv1.Balance{AmountMinor: int64(version), Currency: "EUR"}
	data, err := proto.Marshal(balance)
	state := &recordv1.Payload{Type: string(proto.MessageName(balance)), Data: data}
	return &recordv1.Commit{
		Entity: model.RecordRef(ref), BaseVersion: version - 1,
		Mutations: []*recordv1.Mutation{{Bucket: recordv1.Bucket_STATE, Value: state}},
		Key: &recordv1.Key{
			CommandType: string(proto.MessageName(o.deposit)), Key: []byte(o.key(shard, i)),
			FingerprintAlgorithm: model.FingerprintAlgorithm, Fingerprint: fingerprint,
			AcceptedAt: o.now.Add(-o.age(i)).UnixNano(), ExpiresAt: logTime + int64((window - o.age(i)).Truncate(time.Hour)),
		},
		Outcome: &recordv1.Outcome{Decision: recordv1.Outcome_EXECUTED, Reply: state, Version: version},
	}, err
}

// retry sends a hundred of each shard's old commands again. Each must get its first answer.
func (o *oldKeys) retry(ctx context.Context, n *node) (err error) {
	cl, err := n.client()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cl.Close()) }()
	for shard := range o.accounts {
		for i := 0; i < o.perShard; i += o.perShard/100 + 1 {
			ref, version := o.owner(shard, i)
			out, err := cl.Submit(ctx, ref.Kind, ref.ID, o.key(shard, i), o.deposit, client.SubmitOptions{})
			if err != nil {
				return fmt.Errorf("retry an old key: %w", err)
			}
			if balance, _ := out.Reply.(*accountv1.Balance); !out.Replayed || out.Version != version || balance.GetAmountMinor() != int64(version) {
				return fmt.Errorf("key %d of shard %d was not replayed with version %d: %+v", i, shard, version, out)
			}
		}
	}
	log.Print("retries of old keys were replayed")
	return nil
}

func (n *node) client() (*client.Client, error) {
	return client.New(client.Config{Addresses: []string{n.address(grpcPort)}})
}
