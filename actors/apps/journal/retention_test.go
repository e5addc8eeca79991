package journal_test

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps/journal"
	"writ/actors/entity"
	"writ/base/model"
	journalv1 "writ/proto/writ/journal/v1"
)

// This test drives journal.Turn directly, because in an entitytest.World the wall clock cannot differ from
// the log time.
func TestRetentionIgnoresTheWallClock(t *testing.T) {
	const day = 24 * time.Hour
	registry, err := entity.NewRegistry(program{retention: []entity.JournalOption{entity.RetainFor(30 * day)}}.kinds()...)
	if err != nil {
		t.Fatal(err)
	}
	keeper, start := journal.New(registry), time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, stored := range []bool{true, false} {
		for _, wrong := range []time.Duration{365 * day, -365 * day} {
			t.Run(fmt.Sprint("log times stored: ", stored, ", clock off by ", wrong), func(t *testing.T) {
				shop := tables{}
				// step appends an entry or runs maintenance, and then checks the sequence number of the
				// oldest remaining entry.
				step := func(elapsed, offset time.Duration, appends bool, first uint64) {
					t.Helper()
					c := model.NewRun(entity.Ref{Kind: "shop", ID: "a"}, entity.Ref{}, start.Add(elapsed+offset))
					c.SetTables(shop)
					turn := &journal.Turn{
						Keeper: keeper, Plan: keeper.Plan("shop"), Context: c, Limits: journal.Limits{Entries: 100},
						LogTime: int64(elapsed),
					}
					if appends {
						sales.Append((*entity.Context)(c), &order{})
						_, _, err = turn.Finish(nil)
					} else {
						err = turn.Maintain(&sum{}, &journalv1.Maintenance{})
					}
					shop.commit(c)
					if appends && !stored {
						shop.dropLogTimes(t)
					}
					page, unread := journal.Reader(shop.First).Page(journal.Selection{Journal: "sales"})
					if err != nil || unread != nil || page.First != first {
						t.Fatalf("after %v the journal is %+v (%v, %v), want it to begin at %d", elapsed, page, err, unread, first)
					}
				}
				step(0, wrong, true, 1)
				step(time.Second, 0, true, 1)
				step(2*time.Second, wrong, true, 1)
				step(20*day, 0, true, 1)
				step(29*day, wrong, false, 1)
				if stored {
					step(32*day, wrong, false, 4)
				} else {
					step(32*day, wrong, false, 2) // the age of the remaining entries is measured from now
					step(61*day, 0, false, 2)
				}
				step(64*day, wrong, false, 5)
			})
		}
	}
}

// dropLogTimes leaves the entries of journals as format 4 has stored them.
func (all tables) dropLogTimes(t *testing.T) {
	t.Helper()
	for _, stored := range all {
		rewrite := func(m proto.Message, change func()) {
			if stored.Type != string(proto.MessageName(m)) {
				return
			}
			if err := proto.Unmarshal(stored.Data, m); err != nil {
				t.Fatal(err)
			}
			change()
			stored.Data, _ = proto.Marshal(m) // it has just been decoded
		}
		entry, header := &journalv1.Entry{}, &journalv1.Header{}
		rewrite(entry, func() { entry.LogTime = 0 })
		rewrite(header, func() {
			if j := header.GetJournals()[0]; j.GetLast() == 1 {
				j.SeenThrough, j.SeenAt = 1, 1 // the first commit has noted when it saw the entry
			}
		})
	}
}
