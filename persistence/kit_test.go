package persistence_test

import (
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/format"
	"writ/base/format/former"
	"writ/base/model"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
	"writ/test/helpers/virtual"
)

const (
	width  = time.Minute // of a key generation
	window = int64(10 * time.Minute)
)

// pageSize lets any machine run the tests with the 16 KiB pages of Apple silicon.
var pageSize = flag.Int("page-size", os.Getpagesize(), "page size of new shard files")

// scaled multiplies a number that suits pages of 4 KiB by the factor by which the actual ones are larger.
func scaled(n int) int { return n * *pageSize / (4 << 10) }

// config describes a store in a fresh directory, which is flushed only on request. The file of a test is in
// memory, which is faster, and that of a benchmark is on a disk.
func config(tb testing.TB) persistence.Config {
	tb.Helper()
	cfg := configOnDisk(tb)
	if t, isTest := tb.(*testing.T); isTest {
		cfg.Path = filepath.Join(virtual.TempDir(t), "shard")
		cfg = cfg.WithDisk((&volume{}).wrap)
	}
	return cfg
}

// merging is like config, for a store whose runs are so small that it merges all the time, and whose cache holds only a few
// filters and blocks.
func merging(tb testing.TB) persistence.Config {
	tb.Helper()
	cfg := config(tb)
	cfg.ExtentBytes = 2 << 10
	cfg.FilterBytes = func() int64 { return 4 << 10 }
	return cfg
}

func configOnDisk(tb testing.TB) persistence.Config {
	tb.Helper()
	return persistence.Config{
		Path:            filepath.Join(tb.TempDir(), "shard"),
		ClusterID:       "cluster",
		Shard:           3,
		Range:           sharding.Range{First: 0, Last: math.MaxUint64},
		Epoch:           1,
		Generation:      7,
		GenerationWidth: width,
		FlushInterval:   time.Hour,
		OnFailure:       func(err error) { tb.Errorf("store failed: %v", err) },
	}.WithPageSize(*pageSize)
}

// create makes a store that is audited and closed at the end of the test.
func create(tb testing.TB, cfg persistence.Config) *persistence.Store {
	tb.Helper()
	s, err := persistence.Create(cfg)
	noError(tb, err)
	maintain(tb, s)
	return s
}

// open opens a store like create.
func open(tb testing.TB, cfg persistence.Config) *persistence.Store {
	tb.Helper()
	s, err := persistence.Open(cfg)
	noError(tb, err)
	maintain(tb, s)
	return s
}

func maintain(tb testing.TB, s *persistence.Store) {
	tb.Helper()
	tb.Cleanup(func() {
		if a, err := s.Audit(context.WithoutCancel(tb.Context())); err == nil { // not closed yet
			for _, f := range a.Findings {
				tb.Errorf("audit: %s", f)
			}
		}
		_ = s.Close()
	})
}

func flush(tb testing.TB, s *persistence.Store) {
	tb.Helper()
	noError(tb, s.WaitFlushed(tb.Context(), math.MaxUint64))
}

func audit(tb testing.TB, s *persistence.Store) *persistence.Audit {
	tb.Helper()
	a, err := s.Audit(tb.Context())
	noError(tb, err)
	for _, f := range a.Findings {
		tb.Errorf("audit: %s", f)
	}
	return a
}

func ref(id string) model.Ref { return model.Ref{Tenant: "acme", Kind: "account", ID: id} }

func refOf(r model.Ref) *recordv1.Ref {
	return &recordv1.Ref{Tenant: r.Tenant, Kind: r.Kind, Id: r.ID}
}

// lanesOf are all lanes of a source by destination, read by pages.
func lanesOf(s *persistence.Store, source model.Ref) (map[model.Ref]*recordv1.Lane, error) {
	const page = 100
	lanes := map[model.Ref]*recordv1.Lane{}
	for at := (persistence.LaneName{Source: source}); ; {
		list, err := s.LanesFrom(at, false, page)
		for _, l := range list {
			at, lanes[l.Destination] = l.LaneName, l.Lane
		}
		if err != nil || len(list) < page {
			return lanes, err
		}
	}
}

func payload(text string) *recordv1.Payload {
	return &recordv1.Payload{Type: "test.Text", Schema: 1, Data: []byte(text)}
}

// newest is the format of every test that names none. Unlike format.Max, the build tag "next" does not raise it.
const newest = format.Note - 1

// formatOf returns the format in which a seed checks a law. Even seeds get the newest one. Odd seeds get the
// formats that have splits in turn, beginning with the previous one.
func formatOf(seed uint64) uint32 {
	if seed%2 == 0 {
		return newest
	}
	return newest - 1 - uint32(seed/2%uint64(newest-former.Splits))
}

func encode(tb testing.TB, logTime int64, records ...*recordv1.Record) []byte {
	tb.Helper()
	return encodeAs(tb, newest, logTime, records...)
}

func encodeAs(tb testing.TB, f uint32, logTime int64, records ...*recordv1.Record) []byte {
	tb.Helper()
	b, err := proto.Marshal(&recordv1.Entry{Format: f, LogTime: logTime, Records: records})
	noError(tb, err)
	return b
}

// leader makes records as the leader of the store would: it knows the versions
// and numbers of what it has made so far.
type leader struct {
	epoch, term uint64
	logTime     int64
	versions    map[model.Ref]uint64
	sequences   map[model.Ref]uint64
	lanes       map[[2]model.Ref]uint64
	applied     map[[2]model.Ref]uint64
}

func newLeader() *leader {
	return &leader{
		epoch: 1, term: 1,
		versions:  map[model.Ref]uint64{},
		sequences: map[model.Ref]uint64{},
		lanes:     map[[2]model.Ref]uint64{},
		applied:   map[[2]model.Ref]uint64{},
	}
}

func (l *leader) record() *recordv1.Record { return &recordv1.Record{Epoch: l.epoch, Term: l.term} }

// commit is a decision without key, rows and marks; its state is the version.
func (l *leader) commit(on model.Ref) (*recordv1.Record, *recordv1.Commit) {
	c := &recordv1.Commit{
		Entity:      refOf(on),
		BaseVersion: l.versions[on],
		Mutations: []*recordv1.Mutation{{
			Bucket: recordv1.Bucket_STATE,
			Value:  payload(fmt.Sprintf("%s at %d", on.ID, l.versions[on]+1)),
		}},
	}
	l.versions[on]++
	r := l.record()
	r.Body = &recordv1.Record_Commit{Commit: c}
	return r, c
}

func (l *leader) key(c *recordv1.Commit, key string) {
	c.Key = &recordv1.Key{
		CommandType: "test.Do", Key: []byte(key),
		FingerprintAlgorithm: 1, Fingerprint: binary.BigEndian.AppendUint64(nil, uint64(len(key))),
		AcceptedAt: l.logTime + 5, ExpiresAt: l.logTime + window,
	}
	c.Outcome = &recordv1.Outcome{Decision: recordv1.Outcome_EXECUTED, Reply: payload("done " + key), Version: c.BaseVersion + 1}
}

func (l *leader) emit(c *recordv1.Commit, to model.Ref) {
	from := model.Ref{Tenant: c.Entity.Tenant, Kind: c.Entity.Kind, ID: c.Entity.Id}
	lane := [2]model.Ref{from, to}
	l.sequences[from]++
	l.lanes[lane]++
	c.Rows = append(c.Rows, &recordv1.Row{
		Source: refOf(from), Epoch: l.epoch, Sequence: l.sequences[from],
		Destination: refOf(to), LaneSequence: l.lanes[lane],
		Event: payload(fmt.Sprintf("event %d", l.sequences[from])), AcceptedAt: l.logTime + 5, Hops: 1,
	})
}

func (l *leader) mark(c *recordv1.Commit, source model.Ref) {
	on := model.Ref{Tenant: c.Entity.Tenant, Kind: c.Entity.Kind, ID: c.Entity.Id}
	lane := [2]model.Ref{on, source}
	l.applied[lane]++
	c.Applied = append(c.Applied, &recordv1.AppliedMark{Source: refOf(source), Epoch: l.epoch, LaneSequence: l.applied[lane], Skipped: l.applied[lane]%5 == 0})
}

func (l *leader) update(from, to model.Ref, change any) *recordv1.Record {
	u := &recordv1.LaneUpdate{Source: refOf(from), Destination: refOf(to)}
	switch c := change.(type) {
	case *recordv1.LaneUpdate_Confirm:
		u.Change = c
	case *recordv1.LaneUpdate_Attempt:
		u.Change = c
	case *recordv1.LaneUpdate_Park:
		u.Change = c
	case *recordv1.LaneUpdate_Resume:
		u.Change = c
	case *recordv1.LaneUpdate_Skip:
		u.Change = c
	case *recordv1.LaneUpdate_Pause:
		u.Change = c
	}
	r := l.record()
	r.Body = &recordv1.Record_Lane{Lane: u}
	return r
}

func (l *leader) confirm(from, to model.Ref, through uint64) *recordv1.Record {
	return l.update(from, to, &recordv1.LaneUpdate_Confirm{Confirm: through})
}

func (l *leader) expire(through uint64) *recordv1.Record {
	r := l.record()
	r.Body = &recordv1.Record_Expire{Expire: &recordv1.Expire{ThroughGeneration: through}}
	return r
}

func (l *leader) checkpoint(audit string) *recordv1.Record {
	r := l.record()
	r.Body = &recordv1.Record_Checkpoint{Checkpoint: &recordv1.Checkpoint{Audit: audit}}
	return r
}

func (l *leader) termStart(index uint64, hash []byte) *recordv1.Record {
	return &recordv1.Record{Epoch: l.epoch, Body: &recordv1.Record_TermStart{TermStart: &recordv1.TermStart{Node: "n1", HashIndex: index, Hash: hash}}}
}

// command is the usual decision: a state, a key, a row to each destination.
func (l *leader) command(on model.Ref, key string, to ...model.Ref) *recordv1.Record {
	r, c := l.commit(on)
	if key != "" {
		l.key(c, key)
	}
	for _, d := range to {
		l.emit(c, d)
	}
	return r
}

// shard is a store with its leader and the entry it is at.
type shard struct {
	*persistence.Store
	*leader
	tb     testing.TB
	index  uint64
	format uint32
}

func newShard(tb testing.TB, s *persistence.Store) *shard {
	tb.Helper()
	return &shard{Store: s, leader: newLeader(), tb: tb, index: s.Meta().Index, format: newest}
}

// must applies records that have to take effect, as one entry.
func (s *shard) must(records ...*recordv1.Record) {
	s.tb.Helper()
	for i, err := range s.try(records...) {
		if err != nil {
			s.tb.Fatalf("record %d: %v", i, err)
		}
	}
}

// try applies records as one entry and returns what became of each.
func (s *shard) try(records ...*recordv1.Record) []error {
	s.tb.Helper()
	s.index++
	results, err := s.Apply(s.index, s.term, encodeAs(s.tb, s.format, s.logTime, records...))
	noError(s.tb, err)
	if len(results) != len(records) {
		s.tb.Fatalf("%d results for %d records", len(results), len(records))
	}
	return results
}

func copyFile(tb testing.TB, from, to string) {
	tb.Helper()
	b, err := os.ReadFile(from)
	if err == nil {
		err = os.WriteFile(to, b, 0o600)
	}
	noError(tb, err)
}

func noError(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}
