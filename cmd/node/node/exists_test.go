package node_test

import (
	"fmt"
	"testing"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/cmd/node/node"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

func TestReadsTellWhetherAnEntityExists(t *testing.T) {
	virtual.Test(t, testReadsTellWhetherAnEntityExists)
}

func testReadsTellWhetherAnEntityExists(t *testing.T) {
	const guests entity.Name[*testingv1.Told] = "guest"
	const notes entity.Table[*testingv1.Told] = "notes"
	k := guests.Kind()
	notes.Keep(k)
	entity.Handle(k, func(c *entity.Context, s *testingv1.Told, cmd *testingv1.Act) (*testingv1.Told, error) {
		switch cmd.GetWhat() {
		case "reject":
			return nil, c.Reject(entity.FailedPrecondition, "NO", "on purpose")
		case "delete":
			c.Delete()
		}
		return s, nil // the state stays empty, so only "exists" can tell
	})
	entity.NewQuery[*testingv1.Told, *testingv1.Told](guests).Read(k, func(c *entity.Context, s, _ *testingv1.Told) (*testingv1.Told, error) {
		notes.Get(c, "any") // this makes the query read from the store
		return s, nil
	})
	c := newCluster(t, 1, func(cfg *node.Config) { cfg.Web.API, cfg.Kinds = "on", []entity.Definer{k} })
	cl, err := client.New(client.Config{Addresses: c.addresses()})
	noError(t, err)
	t.Cleanup(func() { _ = cl.Close() })
	for i, step := range []struct {
		what   string
		exists bool
	}{{"", false}, {"reject", false}, {"accept", true}, {"reject", true}, {"delete", false}, {"reject", false}, {"accept", true}} {
		if step.what != "" {
			if _, err := cl.Submit(t.Context(), string(guests), "a", fmt.Sprint(i), &testingv1.Act{What: step.what}, clientOptions()); (err != nil) != (step.what == "reject") {
				t.Fatalf("step %d: %v", i, err)
			}
		}
		for _, opts := range []client.ReadOptions{{}, {Stale: true}, {MinVersion: uint64(i)}} {
			if _, found, err := client.Find(t.Context(), cl, guests, "a", opts); err != nil || found != step.exists {
				t.Errorf("step %d with %+v: found is %v (%v)", i, opts, found, err)
			}
		}
		want := fmt.Sprint(`"exists":`, step.exists)
		expectWeb(t, c.nodes["n1"].Addresses().HTTP, []webCall{{"GET /v1/guest/a", "", "", 200, want}, {"POST /v1/guest/a/Told/query", "", "{}", 200, want}})
	}
}
