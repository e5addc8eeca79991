package backup

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps/journal"
	journalv1 "writ/proto/writ/journal/v1"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

const worldShards = 4

// These are the stages of an event. The emitter's shard records the first and the last, and the destination's
// shard records the two in between.
const (
	numbered = iota
	called
	applied
	confirmed
	stages
)

type lanes [worldShards][worldShards][stages]uint64

// world simulates a cluster with one entity in each shard, and lanes between all of them.
type world struct {
	*rand.Rand
	refusals bool
	now      lanes
	log      [worldShards][]*recordv1.Entry // by index
	after    [worldShards][]lanes
}

func recordOf(stage, from, to int, n uint64) *recordv1.Record {
	source, destination := &recordv1.Ref{Tenant: "t", Kind: "k", Id: strconv.Itoa(from)}, &recordv1.Ref{Tenant: "t", Kind: "k", Id: strconv.Itoa(to)}
	commit := &recordv1.Commit{Entity: destination}
	switch stage {
	case numbered:
		commit.Entity, commit.Rows = source, []*recordv1.Row{{Source: source, Destination: destination, LaneSequence: n}}
	case called:
		ledger, _ := proto.Marshal(&sinkv1.Ledger{Pending: []*sinkv1.Call{{SourceKind: "k", SourceId: source.GetId(), LaneSequence: n}}})
		commit.Mutations = []*recordv1.Mutation{{Bucket: recordv1.Bucket_STATE, Value: &recordv1.Payload{Type: "writ.sink.v1.Ledger", Data: ledger}}}
	case applied:
		commit.Applied = []*recordv1.AppliedMark{{Source: source, LaneSequence: n}}
	case confirmed:
		update := &recordv1.LaneUpdate{Source: source, Destination: destination, Change: &recordv1.LaneUpdate_Confirm{Confirm: n}}
		if n%3 == 0 {
			update.Change = &recordv1.LaneUpdate_Skip{Skip: n}
		}
		return &recordv1.Record{Body: &recordv1.Record_Lane{Lane: update}}
	}
	return &recordv1.Record{Body: &recordv1.Record_Commit{Commit: commit}}
}

func (w *world) commit(shard int) {
	entry := &recordv1.Entry{}
	for range 8 {
		stage, from, to := w.IntN(stages), shard, w.IntN(worldShards)
		if stage == called || stage == applied {
			from, to = to, from
		}
		lane := &w.now[from][to]
		most := [stages]uint64{lane[confirmed] + 2, lane[numbered], lane[numbered], lane[applied]}[stage]
		switch {
		case w.refusals && w.IntN(20) == 0: // a refused record, which is in the log but has no effect
			entry.Records = append(entry.Records, recordOf(stage, from, to, lane[stage]+w.Uint64N(2)))
		case lane[stage] < most:
			lane[stage]++
			entry.Records = append(entry.Records, recordOf(stage, from, to, lane[stage]))
		}
	}
	w.log[shard], w.after[shard] = append(w.log[shard], entry), append(w.after[shard], w.now)
}

// A cut must be consistent however late each shard reports its index. If the logs have no refused records, a
// cut must always be found.
func TestCutLacksNoCause(t *testing.T) {
	t.Parallel()
	unproven := 0
	for seed := range uint64(400) {
		w := &world{Rand: rand.New(rand.NewPCG(seed, 0)), refusals: seed%2 == 0}
		for shard := range worldShards {
			w.commit(shard)
		}
		noted := make([][notes]uint64, worldShards)
		for n := range notes {
			for _, shard := range w.Perm(worldShards) {
				for range w.IntN(8) {
					w.commit(w.IntN(worldShards))
				}
				noted[shard][n] = uint64(len(w.log[shard]) - 1)
			}
		}
		c := newCauses()
		for shard, n := range noted {
			for index := n[noteSettled]; index <= n[noteLast]; index++ {
				data, err := proto.Marshal(w.log[shard][index])
				must(t, errors.Join(err, c.add(shard, &nodev1.LogEntry{Shard: uint32(shard), Index: index, Data: data})))
			}
		}
		cut, err := c.cut(noted)
		if errors.Is(err, errUnproven) && w.refusals {
			unproven++
			continue
		}
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		for from := range worldShards {
			for to := range worldShards {
				source, destination := w.after[from][cut[from]][from][to], w.after[to][cut[to]][from][to]
				if cut[from] < noted[from][noteStart] || destination[called] > source[numbered] || !slices.IsSorted([]uint64{source[confirmed], destination[applied], source[numbered]}) {
					t.Fatalf("seed %d, cut %v of %v: lane %d → %d is %v at its source and %v at its destination", seed, cut, noted, from, to, source, destination)
				}
			}
		}
	}
	if unproven == 0 {
		t.Error("no refused record has spoiled a cut: that case is not tested")
	}
}

// Shard 0 has the ledger of read models, shard 1 an entity of the read model, and shard 2 the entity that
// keeps the journal. In each case, the cut initially includes the step of only one of these shards.
func TestCutKeepsTheOrderOfASwitch(t *testing.T) {
	t.Parallel()
	commit := func(kind, key string, m proto.Message) *recordv1.Record {
		data, err := proto.Marshal(m)
		must(t, err)
		return &recordv1.Record{Body: &recordv1.Record_Commit{Commit: &recordv1.Commit{
			Entity:    &recordv1.Ref{Tenant: "t", Kind: kind, Id: "x"},
			Mutations: []*recordv1.Mutation{{Subkey: []byte(key), Value: &recordv1.Payload{Type: string(proto.MessageName(m)), Data: data}}},
		}}}
	}
	serving := map[string]uint32{"total": 2}
	logs := [][]*recordv1.Record{
		{commit(journal.LedgerKind, "", &journalv1.Ledger{Serving: serving})},
		{commit("total", "~r\x00\x00\x00\x00\x00\x00\x00\x02s", &journalv1.Cursor{}), commit("total", "~h", &journalv1.Header{Shown: 2})},
		{commit("shop", "~h", &journalv1.Header{Serving: serving})},
	}
	for name, tt := range map[string]struct{ noted, want []uint64 }{
		"the ledger has switched":     {[]uint64{1, 0, 0}, []uint64{1, 1, 0}},
		"the read model has switched": {[]uint64{0, 2, 0}, []uint64{1, 2, 0}},
		"the owner has switched":      {[]uint64{0, 0, 1}, []uint64{1, 1, 1}},
	} {
		c, noted := newCauses(), make([][notes]uint64, len(logs))
		for shard, log := range logs {
			noted[shard] = [notes]uint64{0, tt.noted[shard], uint64(len(log)), uint64(len(log))}
			for i, record := range log {
				data, err := proto.Marshal(&recordv1.Entry{Records: []*recordv1.Record{record}})
				must(t, errors.Join(err, c.add(shard, &nodev1.LogEntry{Index: uint64(i + 1), Data: data})))
			}
		}
		if cut, err := c.cut(noted); err != nil || !slices.Equal(cut, tt.want) {
			t.Errorf("%s: the cut is %v (%v), want %v", name, cut, err, tt.want)
		}
	}
}

// If a cut includes the removal of an applied mark at a destination, it must also include the removal of the
// idle lane at the emitter, and therefore the acknowledgement of the lane's events.
func TestCutRemovesAnIdleLaneBeforeItsMark(t *testing.T) {
	t.Parallel()
	lanes := []*recordv1.IdleLane{{Source: &recordv1.Ref{Kind: "k", Id: "0"}, Destination: &recordv1.Ref{Kind: "k", Id: "1"}, Position: 3}}
	c := newCauses()
	for shard, step := range []recordv1.Purge_Step{recordv1.Purge_REMOVE_IDLE_LANES, recordv1.Purge_REMOVE_IDLE_MARKS} {
		record := &recordv1.Record{Body: &recordv1.Record_Purge{Purge: &recordv1.Purge{Step: step, Lanes: lanes}}}
		data, err := proto.Marshal(&recordv1.Entry{Records: []*recordv1.Record{record}})
		must(t, errors.Join(err, c.add(shard, &nodev1.LogEntry{Shard: uint32(shard), Index: 2, Data: data})))
	}
	if cut, err := c.cut([][notes]uint64{{1, 1, 2, 2}, {1, 2, 2, 2}}); !slices.Equal(cut, []uint64{2, 2}) || err != nil {
		t.Errorf("the cut is %v (%v), and lacks the removal of the lane", cut, err)
	}
}
