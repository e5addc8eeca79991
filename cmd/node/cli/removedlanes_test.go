package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/persistence"
	"writ/sharding"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// chain returns kinds that pass an order's event to an invoice, a payment and a bank. The invoice has a short
// window, so its lane is the first to be removed.
func chain() []entity.Definer {
	order := entity.NewKind[*testingv1.Sum]("order")
	entity.Handle(order, func(c *entity.Context, s *testingv1.Sum, _ *testingv1.Order) (*testingv1.Sum, error) {
		c.Emit(entity.To("invoice", c.ID()), &testingv1.Told{})
		return s, nil
	})
	link := func(name, next string, window time.Duration) entity.Definer {
		k := entity.NewKind[*wrapperspb.BytesValue](name, entity.Window(window))
		entity.On(k, func(c *entity.Context, s *wrapperspb.BytesValue, m *testingv1.Told) error {
			s.Value = make([]byte, 4<<10) // the removal of a lane does not rewrite so large a record
			if next != "" {
				c.Emit(entity.To(next, c.ID()), m)
			}
			return nil
		})
		return k
	}
	return []entity.Definer{order, link("invoice", "payment", 10*time.Minute), link("payment", "bank", time.Hour), link("bank", "", time.Hour)}
}

func TestReportsAfterALaneIsRemoved(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		c := operate(t, 1, chain, twoShards, on(dir))
		order := func(key string) {
			_, err := c.Client().Submit(t.Context(), "order", "1", key, &testingv1.Order{}, client.SubmitOptions{})
			noError(t, err)
		}
		c.writ("lanes", "pause", "--destination", "bank", "--yes")
		order("first")
		<-time.After(15 * time.Minute)
		c.writ("explain", "--entity", "order/1", "--key", "first").says(t, 0, "Step 2: an event from invoice/1 to payment/1: applied once", "waits at position 1 in its lane to bank/1")
		c.writ("lanes", "resume", "--destination", "bank", "--yes")
		order("second")
		c.writ("audit", "--json").says(t, 0, `"acknowledged": 6`, `"applied": 6`, `"emitted": 6`)
		c.writ("explain", "--entity", "order/1", "--key", "second").says(t, 0, "everything that it caused has been applied")

		// Let the payment count the invoice's events once more, as if they had arrived again after their mark was
		// removed. No comparison of a lane's ends can show that.
		<-time.After(15 * time.Minute)
		c.Kill("n1")
		lane := persistence.LaneName{
			Source: entity.Ref{Tenant: "default", Kind: "invoice", ID: "1"}, Destination: entity.Ref{Tenant: "default", Kind: "payment", ID: "1"},
		}
		files, _ := filepath.Glob(filepath.Join(dir, "shards", "*.db"))
		store, err := persistence.OpenOrphan(files[sharding.Locate(2, lane.Destination)])
		noError(t, err)
		noError(t, store.RaiseMark(lane, 2))
		noError(t, store.Close())
		c.Restart("n1")
		const finding = "the cluster has applied more events than it has emitted, by at least 2"
		call(t, "audit", "--addr", c.Addresses("n1").GRPC).says(t, 1, "NOT OK", "phantom 2", finding)
		<-time.After(time.Minute)
		call(t, "contract", "show", "--addr", c.Addresses("n1").GRPC).says(t, 1, finding)
	})
}

// One audit passes whenever it is run, without help from its caller.
func TestAuditDuringSplitsAndElections(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		secure(t)
		c := operate(t, 3, chain, twoShards)
		splits := 1
		if os.Getenv("WRIT_LONG") != "" {
			splits = 6
		}
		for i := range splits {
			_, err := c.Client().Submit(t.Context(), "order", fmt.Sprint(i), "k", &testingv1.Order{}, client.SubmitOptions{})
			noError(t, err)
			var work sync.WaitGroup
			work.Go(func() { call(t, "cluster", "split", fmt.Sprint(i), "--addr", c.Addresses("n1").GRPC).says(t, 0) })
			for range 10 {
				c.writ("audit", "--deep").says(t, 0, fmt.Sprintf("events applied %d, pending 0", 3*i+3))
				<-time.After(100 * time.Millisecond)
			}
			work.Wait()
		}
		c.Kill("n2")
		call(t, "audit", "--deep", "--addr", c.Addresses("n1").GRPC).says(t, 1, "INCOMPLETE", "n2 could not be reached")
		c.Restart("n2")
		c.writ("audit", "--deep")
	})
}
