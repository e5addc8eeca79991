package jobs_test

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"time"

	"writ/actors/entity"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/internal/tools/exitcode"
	"writ/test/helpers/virtual"
	v1 "writ/test/proto/writ/testing/v1"
)

func TestRemovalShowsItsProgress(t *testing.T) { virtual.Test(t, testRemovalShowsItsProgress) }

func testRemovalShowsItsProgress(t *testing.T) {
	c := start(t, listInState, "n1")
	c.create(3, &v1.Told{})
	c.writ(0, "tenants remove default --yes")
	c.expect(0, "jobs show _remove", "progress 3 of 3")
}

// ticking customers always have an event on its way. Its handler fails if the customer has been deleted.
func ticking() entity.Definer {
	k := entity.NewKind[*v1.Order]("customer")
	entity.Handle(k, func(c *entity.Context, s *v1.Order, _ *v1.Touch) (*v1.Touch, error) {
		s.Notes = []string{"open"}
		c.SetTimer("tick", entity.Timer{After: 250 * time.Millisecond, Command: &v1.Touch{}})
		c.Emit(entity.Address{Kind: "customer", ID: c.ID()}, &v1.Sum{AmountMinor: c.Time().Add(time.Second).UnixNano()})
		return &v1.Touch{}, nil
	})
	entity.On(k, func(c *entity.Context, s *v1.Order, due *v1.Sum) error {
		if c.Time().UnixNano() < due.GetAmountMinor() {
			return c.NotYet(time.Second, "EARLY", "the order is %s", s.GetNotes()[0])
		}
		return nil
	})
	entity.Handle(k, func(c *entity.Context, s *v1.Order, note *v1.Told) (*v1.Touch, error) {
		s.Notes = []string{note.GetText()}
		for range 3 {
			c.Emit(entity.Address{Kind: "customer", ID: "archive"}, &v1.Sum{})
		}
		return &v1.Touch{}, nil
	})
	return k
}

func TestRemovalOfABusyTenant(t *testing.T) { virtual.Test(t, testRemovalOfABusyTenant) }

func testRemovalOfABusyTenant(t *testing.T) {
	c := start(t, ticking, "n1")
	c.create(5, &v1.Touch{})
	c.expect(0, "tenants remove default --yes", "deleted 5 entities")

	c.writ(0, "lanes pause --destination customer --yes")
	c.create(5, &v1.Touch{})
	c.create(5, &v1.Told{})
	c.expect(exitcode.Failed, "tenants remove default --yes", "--drop-events")
	c.expect(0, "tenants remove default --yes --drop-events", "deleted 5 entities")
	c.expect(0, "tenants remove default", "no entities")

	// Only the lane is stopped, so the events behind a skipped one could be delivered.
	c.create(1, &v1.Told{})
	c.writ(0, "lanes resume --all --yes")
	c.writ(0, "audit")
	c.writ(0, "lanes pause --entity customer/c0 --yes")
	c.create(1, &v1.Told{})
	c.expect(0, "tenants remove default --yes --drop-events", "dropped 3 events")
	c.writ(0, "audit")
}

func TestRemovalAtTheDiskCap(t *testing.T) { virtual.Test(t, testRemovalAtTheDiskCap) }

func testRemovalAtTheDiskCap(t *testing.T) {
	c := &cluster{t: t, nodes: []string{"n1"}, kind: ticking}
	c.Cluster = nodetest.Start(t, 1, func() []entity.Definer { return []entity.Definer{ticking()} }, func(cfg *node.Config) { cfg.Caps.Disk = 1 << 20 })
	c.writ(0, "lanes pause --destination customer --yes")
	var large strings.Builder
	for large.Len() < 3<<20 {
		large.WriteString(rand.Text())
	}
	for _, row := range [][2]string{{"small", "x"}, {"large", large.String()}} {
		c.writ(0, fmt.Sprintf(`submit --kind customer --id a --key k --command Told --tenant %s --data {"text":%q}`, row[0], row[1]))
	}
	c.awaitMetric(`writ_cap_reached{cap="disk"} 1`)
	c.writ(0, "lanes resume --destination customer --yes")

	c.expect(exitcode.Failed, "tenants remove small --yes", "stopped after 1 deletions")
	c.expect(0, "tenants remove small --yes --drop-events", "dropped 3 events")
	c.expect(0, "tenants remove large --yes", "deleted 2 entities") // the events have created the second
}
