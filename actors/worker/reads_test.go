package worker

import (
	"maps"
	"slices"
	"testing"

	"writ/actors/entity"
	"writ/base/workerproto"
	v1 "writ/test/proto/writ/conformance/v1"
)

func TestGetManyAsksOnce(t *testing.T) {
	const items entity.Table[*v1.Item] = "items"
	var found []string
	k := entity.NewKind[*v1.Box]("box")
	entity.Handle(k, func(c *entity.Context, b *v1.Box, _ *v1.Add) (*v1.Box, error) {
		found = slices.Sorted(maps.Keys(items.GetMany(c, "x", "b", "m", "x", "c")))
		return b, nil
	})
	registry, err := entity.NewRegistry(k)
	if err != nil {
		t.Fatal(err)
	}
	in := &workerproto.Frame{}
	page := func(from, to, key string) workerproto.Page {
		entry := workerproto.Entry{Key: in.Add([]byte(key)), Value: new(in.AddMessage("writ.conformance.v1.Item", nil))}
		return workerproto.Page{Table: "items", From: in.Add([]byte(from)), To: new(in.Add([]byte(to))), Entries: []workerproto.Entry{entry}}
	}
	run := func(pages ...workerproto.Page) (missing []string) {
		step, out := workerproto.Step{Handler: workerproto.Command, Message: in.AddMessage("writ.conformance.v1.Add", nil)}, &workerproto.Frame{}
		result := runTask(registry, in, &workerproto.Task{Kind: "box", Pages: pages, Steps: []workerproto.Step{step}}, out, func() {})[0]
		if result.Need != nil {
			for _, span := range result.Need.Keys {
				key, _ := out.Bytes(span)
				missing = append(missing, string(key))
			}
		}
		return missing
	}
	// The pages of a node of 0.13.0 overlap.
	if missing := run(page("b", "c", "b"), page("a", "d", "b")); !slices.Equal(missing, []string{"m", "x"}) {
		t.Errorf("it asks for %q", missing)
	}
	if missing := run(page("m", "z", "x"), page("a", "d", "b")); missing != nil || !slices.Equal(found, []string{"b", "x"}) {
		t.Errorf("it asks for %q, and finds %q", missing, found)
	}
}
