package nodetest_test

import (
	"errors"
	"strings"
	"testing"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/cmd/node/nodetest"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// A table, the details of a rejection and a former state outlive all nodes and their program.
func TestKindOutlivesItsProgram(t *testing.T) {
	t.Parallel()
	const (
		former entity.Name[*testingv1.Sum]  = "notes"
		notes  entity.Name[*testingv1.Told] = "notes"
		acts   entity.Table[*testingv1.Act] = "acts"
	)
	act := entity.NewCommand[*testingv1.Act, *testingv1.Act](notes)
	all := entity.NewQuery[*testingv1.Touch, *testingv1.Told](notes)
	kind := func() entity.Definer {
		k := former.Kind()
		entity.Handle(k, func(c *entity.Context, s *testingv1.Sum, a *testingv1.Act) (*testingv1.Act, error) {
			if _, ok := acts.Get(c, a.GetText()); ok {
				return nil, c.RejectWith(entity.Details{"text": a.GetText()}, entity.AlreadyExists, "TWICE", "twice")
			}
			s.Orders++
			acts.Put(c, a.GetText(), a)
			return a, nil
		})
		return k
	}
	c := nodetest.Start(t, 3, func() []entity.Definer { return []entity.Definer{kind()} })
	rejected := func(cl *client.Client) {
		_, _, err := client.Call(t.Context(), cl, act, "x", "again", &testingv1.Act{Text: "b"})
		if r, ok := errors.AsType[*client.RejectedError](err); !ok || r.Details()["text"] != "b" {
			t.Error(err)
		}
	}
	entitytest.Call(t, c.Client(), act, "x", &testingv1.Act{Text: "b"})
	entitytest.Call(t, c.Client(), act, "x", &testingv1.Act{Text: "aa"})
	rejected(c.Client())

	kind = func() entity.Definer {
		k := notes.Kind()
		entity.Upgrade(k, func(s *testingv1.Sum) *testingv1.Told {
			return &testingv1.Told{Text: strings.Repeat("|", int(s.GetOrders()))}
		})
		act.Handle(k, func(c *entity.Context, _ *testingv1.Told, _ *testingv1.Act) (*testingv1.Act, error) {
			return nil, c.Invalid("text", "is too short today")
		})
		all.Read(k, func(c *entity.Context, s *testingv1.Told, _ *testingv1.Touch) (*testingv1.Told, error) {
			for key := range acts.Range(c, "", "") {
				s.Text += " " + key
			}
			return s, nil
		})
		return k
	}
	nodes := []string{"n1", "n2", "n3"}
	for _, name := range nodes {
		c.Kill(name)
	}
	c.Restart(nodes...)
	for _, name := range nodes { // two of them forward
		cl, err := client.New(client.Config{Addresses: []string{c.Addresses(name).GRPC}})
		if err != nil {
			t.Fatal(err)
		}
		rejected(cl)
		entitytest.Equal(t, entitytest.Ask(t, cl, all, "x", &testingv1.Touch{}), &testingv1.Told{Text: "|| aa b"})
		_ = cl.Close()
	}
	var shown *testingv1.Told
	for e, err := range client.List(t.Context(), c.Client(), notes, client.ListOptions{States: true}) {
		if err != nil {
			t.Fatal(err)
		}
		shown = e.State
	}
	entitytest.Equal(t, shown, &testingv1.Told{Text: "||"})
	c.Audit()
}
