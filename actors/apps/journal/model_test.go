package journal_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"writ/actors/apps/journal"
	"writ/actors/entity"
	"writ/base/model"
	journalv1 "writ/proto/writ/journal/v1"
	"writ/test/helpers/readmodel"
)

// digest simulates one entity of a read model, whose leader can run a different binary for each message. An
// entitytest.World cannot control the order of feeds and maintenance that precisely.
type digest struct {
	t       *testing.T
	state   *structpb.Struct
	tables  tables
	serving uint32
}

// tables are the stored tables of one entity.
type tables map[string]*model.Entry

func (all tables) First(from, to string) (*model.Entry, error) {
	for _, key := range slices.Sorted(maps.Keys(all)) {
		if from <= key && key < to {
			return all[key], nil
		}
	}
	return nil, nil
}

func (all tables) commit(c *model.Run) {
	for _, e := range c.Entries() {
		all[e.Key] = e
		if e.Type == "" {
			delete(all, e.Key)
		}
	}
}

func (d *digest) turn(binary uint32, do func(*journal.Turn) error) {
	d.t.Helper()
	registry, err := entity.NewRegistry(readmodel.Kinds(binary)...)
	if err != nil {
		d.t.Fatal(err)
	}
	keeper, c := journal.New(registry), model.NewRun(entity.Ref{Kind: "digest", ID: "d0"}, entity.Ref{Kind: "diary", ID: "j0"}, time.Now())
	keeper.Learn("", map[string]uint32{"digest": d.serving})
	c.SetTables(d.tables)
	if err := do(&journal.Turn{Keeper: keeper, Plan: keeper.Plan("digest"), Context: c, Limits: journal.Limits{Entries: 100, Bytes: 1 << 10, State: 1 << 20, Record: 1 << 22}}); err != nil {
		d.t.Fatal(err)
	}
	d.tables.commit(c)
}

func (d *digest) feed(binary, revision uint32, n int64) {
	d.t.Helper()
	event := &readmodel.Count{Value: n}
	data, _ := proto.Marshal(event)
	d.turn(binary, func(t *journal.Turn) error {
		return t.Take(d.state, &journalv1.Feed{Journal: "pages", Revision: revision, Entries: []*journalv1.Entry{{Type: string(proto.MessageName(event)), Data: data}}})
	})
}

func (d *digest) want(revision uint32, entries string, stored int) {
	d.t.Helper()
	read := readmodel.Folded("d0", d.state, time.Now())
	if !slices.Equal(read.Revisions, []uint32{revision}) || string(read.Entries["j0"]) != entries || len(d.tables) != 1+stored {
		d.t.Errorf("revisions %v show %q with the table entries %q; want revision %d with %q, and %d beside the header",
			read.Revisions, read.Entries["j0"], slices.Sorted(maps.Keys(d.tables)), revision, entries, stored)
	}
}

func TestFeedsUnderChangingLeaders(t *testing.T) {
	d := &digest{t: t, state: &structpb.Struct{}, tables: map[string]*model.Entry{}, serving: 1}
	d.feed(1, 1, 1)
	d.feed(2, 1, 2) // the new binary lacks revision 1
	d.want(1, "1", 1)
	d.feed(1, 1, 3) // this feed must not overtake the queued one
	d.want(1, "1-3", 0)

	d.feed(2, 2, 1)
	d.feed(2, 1, 4)
	d.want(1, "1-3", 2)
	d.serving = 2
	d.feed(2, 2, 2)
	d.want(2, "1-2", 0)

	d.serving = 1 // a leader that has not heard of the switch
	d.feed(1, 1, 5)
	d.want(2, "1-2", 0)
}
