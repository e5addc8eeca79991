package persistence

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/format"
	"writ/base/model"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/memtable"
	recordv1 "writ/proto/writ/record/v1"
)

// validStore has something of everything and no contradictions.
func validStore(tb testing.TB, f uint32) *Store {
	tb.Helper()
	s, err := Create(Config{
		Path: filepath.Join(tb.TempDir(), "shard"), ClusterID: "c", Epoch: 1, Generation: 1,
		Range:           struct{ First, Last uint64 }{0, ^uint64(0)},
		GenerationWidth: time.Minute, FlushInterval: time.Hour,
	})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = s.Close() })
	ref := func(id string) *recordv1.Ref { return &recordv1.Ref{Tenant: "t", Kind: "k", Id: id} }
	record := func(c *recordv1.Commit) *recordv1.Record {
		return &recordv1.Record{Epoch: 1, Term: 1, Body: &recordv1.Record_Commit{Commit: c}}
	}
	commit := func(id string) *recordv1.Record {
		c := &recordv1.Commit{Entity: ref(id), Key: &recordv1.Key{Key: []byte(id), ExpiresAt: 5}, Outcome: &recordv1.Outcome{Decision: 1}}
		for i := range uint64(3) {
			c.Rows = append(c.Rows, &recordv1.Row{Source: ref(id), Epoch: 1, Sequence: i + 1, Destination: ref("x"), LaneSequence: i + 1, Event: &recordv1.Payload{}})
		}
		c.Applied = []*recordv1.AppliedMark{{Source: ref("y"), Epoch: 1, LaneSequence: 1}}
		return record(c)
	}
	park := &recordv1.Record{Epoch: 1, Term: 1, Body: &recordv1.Record_Lane{Lane: &recordv1.LaneUpdate{
		Source: ref("a"), Destination: ref("x"), Change: &recordv1.LaneUpdate_Park{Park: &recordv1.Park{LaneSequence: 1, Reason: "r"}},
	}}}
	entry, err := proto.Marshal(&recordv1.Entry{Format: f, Records: []*recordv1.Record{commit("a"), commit("b"), park}})
	if err != nil {
		tb.Fatal(err)
	}
	results, err := s.Apply(1, 1, entry)
	if err != nil || fmt.Sprint(results) != "[<nil> <nil> <nil>]" {
		tb.Fatal(results, err)
	}
	return s
}

// Every contradiction is found: in what is in memory, and in what is in the file.
func TestAuditFinds(t *testing.T) {
	t.Parallel()
	a, b, x, y := model.Ref{Tenant: "t", Kind: "k", ID: "a"}, model.Ref{Tenant: "t", Kind: "k", ID: "b"}, model.Ref{Tenant: "t", Kind: "k", ID: "x"}, model.Ref{Tenant: "t", Kind: "k", ID: "y"}
	eventOf := func(from model.Ref, n uint64) string {
		return string(codec.AppendNumber([]byte(codec.LaneKey(from, x)), n))
	}
	set := func(b codec.Bucket, key string, value []byte) func(*Store) {
		return func(s *Store) { s.active.Set(b, key, &memtable.Item{Value: value, Hash: 1}) }
	}
	tests := []struct {
		name   string
		tamper func(*Store)
		want   string
	}{
		{"an event is missing", set(codec.OutboxBucket, eventOf(a, 2), nil), "found event 3 where event 2 should be"},
		{"the last event is missing", set(codec.OutboxBucket, eventOf(a, 3), nil), "2 events are in the outbox, should be 3"},
		{"an event too many", set(codec.OutboxBucket, eventOf(a, 4), []byte{}), "4 events are in the outbox"},
		{"an event of no lane", set(codec.OutboxBucket, eventOf(y, 1), []byte{}), "is in no lane"},
		{"an event before all lanes", set(codec.OutboxBucket, "\x00", []byte{}), "is in no lane"},
		{"an outbox that differs", set(codec.OutboxBucket, eventOf(a, 2), []byte{1}), "bucket outbox"},
		{"an entity that differs", set(codec.StateBucket, codec.StateKey(a), codec.Entity{Version: 1, Sequence: 3, Decided: 1, Deleted: true}.Encode(nil)), "bucket state"},
		{"an effect too many", set(codec.StateBucket, codec.StateKey(a), codec.Entity{Version: 1, Sequence: 3, Decided: 2}.Encode(nil)), "commands decided: counted 3, the counters say 2"},
		{"a version too many", set(codec.StateBucket, codec.StateKey(a), codec.Entity{Version: 2, Sequence: 3, Decided: 1}.Encode(nil)), "commits: counted 3"},
		{"an event too many", set(codec.StateBucket, codec.StateKey(b), codec.Entity{Version: 1, Sequence: 4, Decided: 1}.Encode(nil)), "has emitted 4 events, its lanes have numbered 3"},
		{"an entity that cannot be read", set(codec.StateBucket, codec.StateKey(a), []byte{0xff}), "state"},
		{"a state of no entity", set(codec.StateBucket, "\x09", []byte{}), "key is not a tuple"},
		{"a key is missing", func(s *Store) { s.machine.Generations[0].Keys++ }, "generation 1 holds 2 keys"},
		{"a key too many", set(codec.IdemBucket, codec.IdemKey(1, codec.AppendRef(nil, y)), []byte{}), "generation 1 holds 3 keys"},
		{"a lane confirmed too far", set(codec.LanesBucket, codec.LaneKey(a, x), codec.Lane{Numbered: 3, Acked: 1, Status: 1}.Encode(nil)), "events acknowledged: counted 1"},
		{"a lane skipped", set(codec.LanesBucket, codec.LaneKey(a, x), codec.Lane{Numbered: 3, Skipped: 1, Status: 1}.Encode(nil)), "events skipped: counted 1"},
		{"a lane numbered too far", set(codec.LanesBucket, codec.LaneKey(a, x), codec.Lane{Numbered: 4, Status: 1}.Encode(nil)), "events numbered: counted 7"},
		{"a parked lane that says it is active", set(codec.LanesBucket, codec.LaneKey(a, x), codec.Lane{Numbered: 3}.Encode(nil)), "is ACTIVE, listed as stopped: true"},
		{"a lane that cannot be read", set(codec.LanesBucket, codec.LaneKey(a, x), []byte{0xff}), "cannot be read"},
		{"a parked lane not listed", set(codec.ParkedBucket, codec.LaneKey(a, x), nil), "is PARKED, listed as stopped: false"},
		{"a lane listed that is not there", set(codec.ParkedBucket, codec.LaneKey(x, a), []byte{}), "is listed as stopped, but does not exist"},
		{"an event applied too often", set(codec.AppliedBucket, codec.LaneKey(a, y), codec.Mark{Epoch: 1, Sequence: 2}.Encode(nil)), "events applied: counted 3, the counters say 2"},
		{"a mark that cannot be read", set(codec.AppliedBucket, codec.LaneKey(a, y), []byte{0xff}), "cannot be read"},
		{"a timer from nowhere", set(codec.TimersBucket, "t", []byte{}), "bucket timers"},
		{"keys expired from nowhere", func(s *Store) { s.machine.Header.Counters.KeysExpired++ }, "effects beside keys live and expired: counted 2, the counters say 3"},
		{"events pending", func(s *Store) { s.machine.Header.Counters.RowsPending-- }, "events in the outbox: counted 6, the counters say 5"},
		{"lanes parked", func(s *Store) { s.machine.Header.Counters.LanesParked-- }, "lanes parked: counted 1, the counters say 0"},
		{"a hash", func(s *Store) { s.machine.Header.Hashes[0]++ }, "bucket state"},
	}
	for _, flushed := range []bool{false, true} {
		for _, tt := range tests {
			t.Run(fmt.Sprintf("%s/flushed=%t", tt.name, flushed), func(t *testing.T) {
				s := validStore(t, format.Max)
				if flushed {
					if err := s.WaitFlushed(t.Context(), 1); err != nil {
						t.Fatal(err)
					}
				}
				healthy, err := s.Audit(t.Context())
				if err != nil || len(healthy.Findings) > 0 {
					t.Fatal(healthy.Findings, err)
				}
				tt.tamper(s)
				found, err := s.Audit(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				if text := strings.Join(found.Findings, "\n"); !strings.Contains(text, tt.want) {
					t.Errorf("found %s\nwant %q", text, tt.want)
				}
			})
		}
	}
}

func TestAuditNamesAHundredFindings(t *testing.T) {
	t.Parallel()
	const maxFindings = 100
	s := validStore(t, format.Max)
	for i := range uint64(300) {
		s.active.Set(codec.OutboxBucket, string(codec.AppendNumber([]byte("\x00stray"), i)), &memtable.Item{Value: []byte{}})
	}
	a, err := s.Audit(t.Context())
	if err != nil || len(a.Findings) != maxFindings+1 || !strings.HasPrefix(a.Findings[maxFindings], "and ") {
		t.Errorf("%d findings, %v", len(a.Findings), err)
	}
}
