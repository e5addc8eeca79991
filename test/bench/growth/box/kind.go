package main

import (
	"fmt"
	"strings"
	"time"

	"writ/actors/entity"
	v1 "writ/test/proto/writ/growth/v1"
)

const (
	boxes entity.Name[*v1.Box]   = "box"
	sums  entity.Name[*v1.Box]   = "sum"
	items entity.Table[*v1.Item] = "items"
)

var (
	do     = entity.NewCommand[*v1.Do, *v1.Item](boxes)
	tick   = entity.NewCommand[*v1.Tick, *v1.Item](boxes)
	gather = entity.NewCommand[*v1.Gather, *v1.Item](boxes)
	look   = entity.NewQuery[*v1.Look, *v1.Item](boxes)
	ping   = entity.NewEvent[*v1.Ping](boxes)
	notes  = entity.NewJournal[*v1.Item](boxes, "notes")
	vendor = entity.NewSink[*v1.Item, *v1.Item](boxes, "vendor", `{"worker": {"key_window": "24h"}}`)
)

// kind defines the kind "box", as box.py and box.mjs do. A compiled kind cannot have the sink.
func kind(withSink bool) entity.Definer {
	k := boxes.Kind()
	items.Keep(k)
	notes.Keep(k)
	entity.IndexField(k, "by_label", "label")
	do.Handle(k, func(c *entity.Context, s *v1.Box, cmd *v1.Do) (*v1.Item, error) {
		reply := &v1.Item{}
		for op := range strings.FieldsSeq(cmd.GetOp()) {
			reply.Count = operate(c, s, op, cmd.GetN())
		}
		return reply, nil
	})
	tick.Handle(k, func(c *entity.Context, s *v1.Box, _ *v1.Tick) (*v1.Item, error) {
		report(c, s)
		return &v1.Item{}, nil
	})
	ping.On(k, func(c *entity.Context, s *v1.Box, _ *v1.Ping) error {
		report(c, s)
		return nil
	})
	look.Read(k, func(c *entity.Context, _ *v1.Box, query *v1.Look) (*v1.Item, error) {
		return &v1.Item{Count: scan(c, query.GetN())}, nil
	})
	if withSink {
		vendor.OnAnswer(k, func(c *entity.Context, s *v1.Box, _ entity.Answer[*v1.Item, *v1.Item]) error {
			report(c, s)
			return nil
		})
	}

	saga := gather.Saga(k, time.Hour)
	gathered := entity.NewJoin[*v1.Item](saga, "gathered")
	saga.Start(func(c *entity.Context, _ *v1.Box, cmd *v1.Gather) (*entity.Next, error) {
		var requests []entity.Request[*v1.Item]
		for i := range cmd.GetN() {
			requests = append(requests, do.Request(fmt.Sprint(c.ID(), "/", i), &v1.Do{Op: "label", N: 1}).Harmless())
		}
		return entity.All(requests, gathered), nil
	})
	gathered.Handle(func(_ *entity.Context, _ *v1.Box, replies []*v1.Item) (*entity.Next, error) {
		return saga.Finish(&v1.Item{Count: int64(len(replies))}), nil
	})
	return k
}

// readModel counts the notes of the boxes whose id ends in "/sum", by the first part of their id.
func readModel() entity.Definer {
	route := func(e entity.JournalEntry[*v1.Item]) string {
		if root, _, _ := strings.Cut(e.ID, "/"); strings.HasSuffix(e.ID, "/sum") {
			return root
		}
		return ""
	}
	k := sums.Kind()
	entity.Project(k, 1, entity.Fold(notes, route, func(_ *entity.Context, s *v1.Box, _ *v1.Item) error {
		s.Done++
		return nil
	}))
	return k
}

// report counts a piece of work as done, in the box whose id precedes the slash.
func report(c *entity.Context, s *v1.Box) {
	if root, _, found := strings.Cut(c.ID(), "/"); found {
		ping.Emit(c, root, &v1.Ping{})
	} else {
		s.Done++
	}
}

func key(number int64) string { return fmt.Sprintf("%08d", number) }

func scan(c *entity.Context, most int64) (found int64) {
	for range items.Range(c, "", "") {
		found++
		if found == most {
			break
		}
	}
	return found
}

// operate repeats an operation n times, and returns how often it has succeeded.
func operate(c *entity.Context, s *v1.Box, op string, n int64) (count int64) {
	scattered := func(i int64) string { return key(i * 7919 % s.GetNext()) }
	switch op {
	case "scan":
		return scan(c, n)
	case "get_many":
		var keys []string
		for i := range n {
			keys = append(keys, scattered(i))
		}
		return int64(len(items.GetMany(c, keys...)))
	}
	for i := range n {
		item := &v1.Item{Name: "item", Count: i}
		switch op {
		case "put":
			items.Put(c, key(s.GetNext()), item)
			s.Next++
		case "put_down":
			items.Put(c, key(n-i), item)
		case "get":
			if _, found := items.Get(c, scattered(i)); !found {
				continue
			}
		case "pop":
			for first := range items.Range(c, "", "") {
				items.Delete(c, first)
				break
			}
		case "append":
			notes.Append(c, item)
		case "grow":
			s.Items = append(s.Items, item)
		case "label":
			s.Label = c.ID()
		case "soon", "later":
			after := map[string]time.Duration{"soon": time.Millisecond, "later": 1000 * time.Hour}[op]
			c.SetTimer(key(s.GetNext()), entity.Timer{After: after, Command: &v1.Tick{}})
			s.Next++
		case "spread":
			ping.Emit(c, fmt.Sprint(c.ID(), "/", i), &v1.Ping{})
		case "stream":
			ping.Emit(c, c.ID()+"/0", &v1.Ping{})
		case "report":
			report(c, s)
		case "sink":
			vendor.Emit(c, fmt.Sprint(c.ID(), "/", i), item)
		case "delete":
			c.Delete()
		}
		count++
	}
	return count
}
