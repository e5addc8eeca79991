package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/format"
	"writ/base/model"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// The rows in this file run one shard's store without a node. Their figures belong to a single flush, or
// to an exact amount of unflushed data, which cannot be observed or arranged from outside a node.

// shard drives a store as its leader would.
type shard struct {
	*persistence.Store
	cfg      persistence.Config
	index    uint64
	logTime  time.Duration
	versions map[string]uint64
	random   *rand.ChaCha8
}

// withShard runs an experiment on a new store with the settings of a node, and then audits the store.
// The function tune may change those settings.
func withShard(ctx context.Context, o options, tune func(*persistence.Config), experiment func(*shard) error) (err error) {
	dir, err := os.MkdirTemp(o.dir, "writ-soak-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	s := &shard{versions: map[string]uint64{}, random: rand.NewChaCha8([32]byte{}), cfg: persistence.Config{
		Path: filepath.Join(dir, "shard.db"), ClusterID: "soak", Range: sharding.Range{Last: math.MaxUint64}, Epoch: 1, Generation: 1,
		GenerationWidth: time.Hour, QuickOpen: 8 << 20, FlushBytes: func() int64 { return 32 << 20 },
	}}
	tune(&s.cfg)
	if s.Store, err = persistence.Create(s.cfg); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	if err := experiment(s); err != nil {
		return err
	}
	audit, err := s.Audit(ctx)
	if err == nil && len(audit.Findings) > 0 {
		err = fmt.Errorf("the audit has found %v", audit.Findings)
	}
	return err
}

// neverByTime keeps a store from flushing until it is full, as on a busy shard.
func neverByTime(cfg *persistence.Config) { cfg.FlushInterval = time.Hour }

func docRef(id string) entity.Ref { return entity.Ref{Tenant: "default", Kind: "doc", ID: id} }

// value returns a payload that cannot be compressed.
func (s *shard) value(size int) *recordv1.Payload {
	p := &recordv1.Payload{Type: "soak.Value", Data: make([]byte, size)}
	_, _ = s.random.Read(p.Data) // never fails
	return p
}

// command returns the record of a command with a new key, which writes a small state and the given changes.
func (s *shard) command(id string, replyBytes int, changes ...*recordv1.Mutation) *recordv1.Record {
	s.versions[id]++
	return &recordv1.Record{Body: &recordv1.Record_Commit{Commit: &recordv1.Commit{
		Entity: model.RecordRef(docRef(id)), BaseVersion: s.versions[id] - 1,
		Mutations: append(changes, &recordv1.Mutation{Bucket: recordv1.Bucket_STATE, Value: s.value(20)}),
		Key: &recordv1.Key{
			CommandType: "soak.Command", Key: []byte(client.NewKey()), FingerprintAlgorithm: model.FingerprintAlgorithm,
			Fingerprint: s.value(16).GetData(), AcceptedAt: int64(s.logTime) + 1, ExpiresAt: int64(s.logTime + window + 1),
		},
		Outcome: &recordv1.Outcome{Decision: recordv1.Outcome_EXECUTED, Reply: s.value(replyBytes), Version: s.versions[id]},
	}}}
}

// tableChange writes a table entry, or deletes it if value is nil.
func tableChange(key string, value *recordv1.Payload) *recordv1.Mutation {
	return &recordv1.Mutation{Bucket: recordv1.Bucket_TABLES, Subkey: []byte(key), Value: value, Delete: value == nil}
}

// apply applies records as one log entry, and waits if the flushes fall behind.
func (s *shard) apply(ctx context.Context, records ...*recordv1.Record) error {
	for _, r := range records {
		r.Epoch, r.Term = 1, 1
	}
	data, err := proto.Marshal(&recordv1.Entry{Format: format.Max, LogTime: int64(s.logTime), Records: records})
	if err != nil {
		return err
	}
	s.index++
	results, err := s.Apply(s.index, 1, data)
	if err == nil && s.Backlogged() {
		err = s.WaitFlushed(ctx, s.index)
	}
	return errors.Join(append(results, err, ctx.Err())...)
}

// load applies n commands to 10,000 entities, a hundred in each log entry.
func (s *shard) load(ctx context.Context, n, replyBytes int) (err error) {
	for ; n > 0 && err == nil; n -= 100 {
		records := make([]*recordv1.Record, min(n, 100))
		for i := range records {
			records[i] = s.command(fmt.Sprint(s.random.Uint64()%10_000), replyBytes)
		}
		err = s.apply(ctx, records...)
	}
	return err
}

// reopenCold opens the store again with none of its file in the page cache. It returns the bytes that the
// open has read from the disk.
func (s *shard) reopenCold() (float64, error) {
	if err := errors.Join(s.Close(), uncache(s.cfg.Path)); err != nil {
		return 0, err
	}
	before := ownUsage()
	store, err := persistence.Open(s.cfg)
	if err == nil {
		s.Store = store
	}
	return 512 * float64(ownUsage().Inblock-before.Inblock), err
}

func ownUsage() (usage syscall.Rusage) {
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // fails only for invalid arguments
	return usage
}

// cpuPerCall returns the CPU time of this process for each of n calls, in µs.
func cpuPerCall(n int, call func() error) (_ float64, err error) {
	runtime.GC() // the garbage of the preparation is not part of the cost
	before := ownUsage()
	for i := 0; i < n && err == nil; i++ {
		err = call()
	}
	after := ownUsage()
	return float64(after.Utime.Nano()+after.Stime.Nano()-before.Utime.Nano()-before.Stime.Nano()) / 1e3 / float64(n), err
}

// expiry checks that no flush waits for the pages of expired keys. It counts the major faults of the whole
// process during each flush, so the figure includes those of concurrent commands.
func expiry(ctx context.Context, o options) (results []result, _ error) {
	const replyBytes = 2000
	var worst, flushes atomic.Int64
	tune := func(cfg *persistence.Config) {
		cfg.CacheBytes = func() int64 { return 32 << 20 }
		cfg.Flushing = func() func() {
			before := ownUsage().Majflt
			return func() {
				flushes.Add(1)
				worst.Store(max(worst.Load(), int64(ownUsage().Majflt-before))) //nolint:unconvert // 32 bits on some systems
			}
		}
	}
	err := withShard(ctx, o, tune, func(s *shard) error {
		if err := s.load(ctx, o.expiring, replyBytes); err != nil {
			return err
		}
		s.logTime = window // a day later, commands add keys to another generation
		if err := errors.Join(s.WaitFlushed(ctx, s.index), s.load(ctx, 100, replyBytes)); err != nil {
			return err
		}
		read, err := s.reopenCold()
		if err != nil {
			return err
		}
		size, _ := s.FileBytes()
		log.Printf("the file has %.0f MB, and is not cached", float64(size)/1e6)
		worst.Store(0)
		flushes.Store(0)
		faults := ownUsage().Majflt
		if err := s.expireUnderLoad(ctx, o.expiring, replyBytes); err != nil {
			return err
		}
		results = []result{
			{"most major faults in one flush", float64(worst.Load()), "≤", 500, false},
			{name: "flushes until the keys were gone from the file", value: float64(flushes.Load())},
			{"major faults in that time, which show that the keys were cold", float64(ownUsage().Majflt - faults), "≥", float64(o.expiring / 100), false},
			{name: "size of the file, MB", value: float64(size) / 1e6},
			{name: "read from the disk to open it, MB", value: read / 1e6},
		}
		return nil
	})
	return results, err
}

// expireUnderLoad expires the oldest generation, which has the given number of keys. It applies up to 1,000
// commands per second until the space of those keys is free.
func (s *shard) expireUnderLoad(ctx context.Context, keys, replyBytes int) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	s.logTime += time.Hour
	through, _ := s.Expirable(int64(s.logTime))
	err := s.apply(ctx, &recordv1.Record{Body: &recordv1.Record_Expire{Expire: &recordv1.Expire{ThroughGeneration: through}}})
	if expired := s.Meta().GetCounters().GetKeysExpired(); err != nil || expired != uint64(keys) {
		return errors.Join(err, fmt.Errorf("%d of %d keys have expired", expired, keys))
	}
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for ; err == nil; <-tick.C {
		const otherContent = 4 << 20
		if _, live := s.FileBytes(); live < int64(s.Meta().GetCounters().GetKeysLive())*int64(replyBytes)*5/4+otherContent {
			return s.WaitFlushed(ctx, s.index)
		}
		err = s.load(ctx, 100, replyBytes)
	}
	return err
}

// costRatio runs an experiment that measures two costs on nine new stores, and compares their medians.
func costRatio(ctx context.Context, o options, names [2]string, target float64, experiment func(*shard) (a, b float64, _ error)) ([]result, error) {
	var first, second []float64
	for range 9 {
		if err := withShard(ctx, o, neverByTime, func(s *shard) error {
			a, b, err := experiment(s)
			first, second = append(first, a), append(second, b)
			if flushed, _ := s.FlushedIndex(); err == nil && flushed != 1 {
				err = errors.New("the store has flushed during the measurement")
			}
			return err
		}); err != nil {
			return nil, err
		}
	}
	median := func(all []float64) float64 { return slices.Sorted(slices.Values(all))[len(all)/2] }
	a, b := median(first), median(second)
	return []result{{name: names[0], value: a}, {name: names[1], value: b}, {"the second ÷ the first", b / a, "≤", target, false}}, nil
}

// flushedTable makes the store's first log entry a table with n entries, and flushes it.
func (s *shard) flushedTable(ctx context.Context, n int) error {
	changes := make([]*recordv1.Mutation, n)
	for i := range changes {
		changes[i] = tableChange(fmt.Sprintf("q%09d", i), s.value(50))
	}
	return errors.Join(s.apply(ctx, s.command("table", 8, changes...)), s.WaitFlushed(ctx, s.index))
}

// tableQuery checks that a query of a table does not pay for the unflushed writes of other entities.
func tableQuery(ctx context.Context, o options) ([]result, error) {
	const queries, unflushed = 20_000, 20_000
	names := [2]string{"CPU per query with no unflushed command, µs", "CPU per query with 20,000 unflushed commands, µs"}
	return costRatio(ctx, o, names, 3, func(s *shard) (idle, busy float64, err error) {
		query := func() error {
			pinned, release := context.WithCancel(ctx)
			defer release()
			_, entries, err := s.PinEntity(pinned, docRef("table"))
			if err != nil {
				return err
			}
			if e, err := entries.First("q", "r"); e == nil {
				return errors.Join(err, errors.New("the table is empty"))
			}
			return nil
		}
		if err = s.flushedTable(ctx, 100); err == nil {
			idle, err = cpuPerCall(queries, query)
		}
		for i := 0; i < unflushed && err == nil; i++ {
			err = s.apply(ctx, s.command(client.NewKey(), 8, tableChange("k", s.value(10))))
		}
		if err == nil {
			busy, err = cpuPerCall(queries, query)
		}
		return idle, busy, err
	})
}

// queuePop checks that reading a table's first entry does not step through the entries deleted before it.
func queuePop(ctx context.Context, o options) ([]result, error) {
	names := [2]string{"CPU per pop in the first thousand, µs", "CPU per pop in the eighth thousand, µs"}
	return costRatio(ctx, o, names, 1.5, func(s *shard) (first, eighth float64, err error) {
		var costs [8]float64
		err = s.flushedTable(ctx, 10_000)
		for i := 0; i < len(costs) && err == nil; i++ {
			costs[i], err = cpuPerCall(1000, func() error {
				e, err := s.FirstEntry(docRef("table"), "q", "r")
				if e == nil {
					return errors.Join(err, errors.New("the queue is empty"))
				}
				return s.apply(ctx, s.command("table", 8, tableChange(e.Key, nil)))
			})
		}
		return costs[0], costs[7], err
	})
}
