package entitytest

import (
	"cmp"
	"fmt"
	"math"
	"testing"
	"time"

	"writ/actors/apps/saga"
	"writ/actors/apps/schema"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/base/format"
	"writ/base/model"
	"writ/base/record"
	"writ/internal/api/gateway"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// Driver runs worlds for the class Runtime of the Python and TypeScript libraries. Only Writ uses it, and it may change
// in any version.
type Driver struct {
	// Start is the time at which each world begins, if that is after 1 January 2000.
	Start time.Time
	// Progress gets the number of combinations of failures that are known to remain. It may be nil.
	Progress func(left int)
}

// Run runs a test once. A seed above 0 injects crashes and delays.
func (d Driver) Run(t *testing.T, seed uint32, kinds func() []entity.Definer, test func(*testing.T, *World)) {
	t.Helper()
	if seed == 0 {
		d.run(t, 0, kinds, test)
		return
	}
	d.run(t, firstShuffled+uint64(seed)-1, kinds, func(t *testing.T, w *World) {
		t.Helper()
		w.runLog.epilogue = fmt.Sprintf("repeat this run: give the Runtime seed=%d", seed)
		test(t, w)
	})
}

// Deploy is like [World.Deploy], and replaces sink functions at the same moment.
func (Driver) Deploy(w *World, kinds func() []entity.Definer, functions []worker.SinkFunction) {
	w.t.Helper()
	w.deploy(kinds, functions)
}

// Services returns what an HTTP API needs to serve a world until its next deploy.
func (Driver) Services(w *World) (*gateway.EntityService, *gateway.CatalogService, *model.Registry) {
	return w.network.entities, w.network.catalog, w.node.Load().registry
}

// Stored describes a world's data for the check of a deploy. The caller adds the history.
func (Driver) Stored(w *World) schema.Cluster {
	w.t.Helper()
	c := schema.Cluster{Format: format.Max}
	count := func(req *nodev1.CountStoredRequest) *nodev1.CountStoredResponse {
		res, err := w.newCatalog(w.node.Load()).CountStored(w.t.Context(), req)
		w.must(err)
		return res
	}
	c.Stored = count(&nodev1.CountStoredRequest{}).GetKinds()
	c.CheckValues = func(descriptors []byte, kinds []string) (*nodev1.BadValues, string, error) {
		all := &nodev1.BadValues{}
		for _, kind := range kinds {
			schema.AddBadValues(all, count(&nodev1.CountStoredRequest{Kind: kind, Descriptors: descriptors}).GetBadValues())
		}
		return all, "", nil
	}
	w.do(func() error { return cmp.Or(addTimers(&c, w.store), addEvents(&c, w)) })
	return c
}

func addTimers(c *schema.Cluster, store *persistence.Store) error {
	return store.TimersAfter(entity.Ref{}, "", math.MaxInt, func(_ string, ref entity.Ref, name string, timer *recordv1.Timer) {
		c.AddWaiting([]*nodev1.TimerInfo{{Entity: model.RecordRef(ref), Name: name, Timer: timer}}, nil)
		if record.RoleOf(name, timer) == record.OpenSaga {
			steps, requests := saga.Needs(timer.GetSaga())
			c.Sagas = append(c.Sagas, &nodev1.SagaCount{Kind: ref.Kind, Command: timer.GetSaga().GetCommand(), NeededSteps: steps, NeededRequests: requests, Count: 1})
		}
	})
}

func addEvents(c *schema.Cluster, w *World) error {
	lanes, err := w.openLanes()
	for _, l := range lanes {
		rows, unread := w.store.Rows(l.Source, l.Destination, l.Lane.GetConfirmed()+1, math.MaxInt32, math.MaxInt32)
		for _, row := range rows {
			c.AddWaiting(nil, []*nodev1.OutboxRow{{Row: row}})
		}
		err = cmp.Or(err, unread)
	}
	return err
}
