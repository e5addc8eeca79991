package entitytest_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/apps/schema"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

type (
	int64Message  = wrapperspb.Int64Value
	uint64Message = wrapperspb.UInt64Value
)

// release holds the choices that a version of the kind "box" makes. All of its messages hold a number in
// field 1.
type release struct {
	NewState, Upgrade, NewTable, NewEvent, AtLeastOnce bool
	RetainLast                                         int
	RetainFor, ExpireIdle, Window                      time.Duration
}

func (r release) changed(random *rand.Rand) release {
	duration := func() time.Duration { return []time.Duration{0, 10 * time.Minute, 5 * time.Hour}[random.IntN(3)] }
	for range 1 + random.IntN(2) {
		switch random.IntN(9) {
		case 0:
			r.NewState = !r.NewState
		case 1:
			r.Upgrade = !r.Upgrade
		case 2:
			r.NewTable = !r.NewTable
		case 3:
			r.NewEvent = !r.NewEvent
		case 4:
			r.AtLeastOnce = !r.AtLeastOnce
		case 5:
			r.RetainLast = []int{0, 1, 100}[random.IntN(3)]
		case 6:
			r.RetainFor = duration()
		case 7:
			r.ExpireIdle = duration()
		case 8:
			r.Window = duration()
		}
	}
	return r
}

// shortens reports whether next keeps entities, journal entries or keys for less time, or fewer of them.
func (r release) shortens(next release) bool {
	less := func(was, is int64) bool { return is != 0 && (was == 0 || is < was) } // 0 is no limit
	return less(int64(r.RetainLast), int64(next.RetainLast)) || less(int64(r.RetainFor), int64(next.RetainFor)) ||
		less(int64(r.ExpireIdle), int64(next.ExpireIdle)) || less(int64(r.Window), int64(next.Window))
}

func (r release) kinds() []entity.Definer {
	if r.NewState {
		return []entity.Definer{box[*uint64Message, *int64Message](r)}
	}
	return []entity.Definer{box[*int64Message, *uint64Message](r)}
}

func numberIn(m proto.Message) (n int64) {
	m.ProtoReflect().Range(func(_ protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		_, _ = fmt.Sscan(v.String(), &n)
		return false
	})
	return n
}

func numbered[M proto.Message](n int64) M {
	var zero M
	m := zero.ProtoReflect().New().Interface()
	data, _ := proto.Marshal(wrapperspb.Int64(n))
	_ = proto.Unmarshal(data, m)
	return m.(M)
}

// box defines a kind whose command counts its executions in the state, in a table and in a journal. Its query
// returns the count from the table.
func box[S, Other proto.Message](r release) entity.Definer {
	options := []entity.KindOption{entity.Window(r.Window)}
	if r.ExpireIdle > 0 {
		options = append(options, entity.ExpireIdle(r.ExpireIdle))
	}
	name := entity.Name[S]("box")
	k := name.Kind(options...)
	if r.Upgrade {
		entity.Upgrade(k, func(old Other) S { return numbered[S](numberIn(old)) })
	}
	table, log := boxTable[*int64Message], boxJournal[*int64Message, S]
	if r.NewTable {
		table = boxTable[*uint64Message]
	}
	if r.NewEvent {
		log = boxJournal[*uint64Message, S]
	}
	addToTable, addToJournal := table(k), log(r, name, k)
	var once []entity.HandleOption
	if r.AtLeastOnce {
		once = append(once, entity.AtLeastOnce())
	}
	entity.Handle(k, func(c *entity.Context, s S, _ *wrapperspb.BoolValue) (*int64Message, error) {
		n := numberIn(s) + 1
		proto.Merge(s, numbered[S](n))
		addToTable(c, n)
		addToJournal(c)
		return wrapperspb.Int64(n), nil
	}, once...)
	entity.NewQuery[*wrapperspb.BoolValue, *int64Message](name).Read(k, func(c *entity.Context, _ S, _ *wrapperspb.BoolValue) (*int64Message, error) {
		return wrapperspb.Int64(addToTable(c, 0)), nil
	})
	return k
}

// boxTable returns a function that stores n unless it is 0, and returns the stored number. That is -1 if the
// entry cannot be read.
func boxTable[V proto.Message](k entity.Definer) func(c *entity.Context, n int64) int64 {
	table := entity.Table[V]("count")
	table.Keep(k)
	return func(c *entity.Context, n int64) int64 {
		if n > 0 {
			table.Put(c, "", numbered[V](n))
		}
		var zero V
		if e, _ := (*model.Run)(c).FirstEntry("count\x00", "count\x01"); e != nil && e.Type != string(proto.MessageName(zero)) { // Get would fail the world
			return -1
		}
		stored, _ := table.Get(c, "")
		return numberIn(stored)
	}
}

func boxJournal[E, S proto.Message](r release, name entity.Name[S], k *entity.Kind[S]) func(*entity.Context) {
	var options []entity.JournalOption
	if r.RetainLast > 0 {
		options = append(options, entity.RetainLast(r.RetainLast))
	}
	if r.RetainFor > 0 {
		options = append(options, entity.RetainFor(r.RetainFor))
	}
	journal := entity.NewJournal[E](name, "log")
	journal.Keep(k, options...)
	return func(c *entity.Context) { journal.Append(c, numbered[E](1)) }
}

// observed is what clients can read of one entity. A number is -1 if the data cannot be read.
type observed struct{ state, table, entries int64 }

// observe reads an entity as the clients of a release do.
func observe(ctx context.Context, w *entitytest.World, r release, id string) observed {
	if r.NewState {
		return observeAs[*uint64Message](ctx, w, r, id)
	}
	return observeAs[*int64Message](ctx, w, r, id)
}

func observeAs[S proto.Message](ctx context.Context, w *entitytest.World, r release, id string) observed {
	const name = "box"
	page, err := client.ListPage(ctx, w.Client(), entity.Name[S](name), client.ListOptions{Prefix: id, States: true})
	if err != nil {
		return observed{-1, -1, -1}
	}
	var o observed
	for _, e := range page.Entities {
		o.state = numberIn(e.State)
	}
	o.table, o.entries = -1, -1
	if reply, _, err := client.Ask(ctx, w.Client(), entity.NewQuery[*wrapperspb.BoolValue, *int64Message](entity.Name[S](name)), id, &wrapperspb.BoolValue{}); err == nil {
		o.table = reply.GetValue()
	}
	if r.NewEvent {
		if p, err := client.ReadJournalPage(ctx, w.Client(), entity.NewJournal[*uint64Message](entity.Name[S](name), "log"), id); err == nil {
			o.entries = int64(len(p.Entries))
		}
	} else if p, err := client.ReadJournalPage(ctx, w.Client(), entity.NewJournal[*int64Message](entity.Name[S](name), "log"), id); err == nil {
		o.entries = int64(len(p.Entries))
	}
	return o
}

func (o observed) unreadable() bool { return min(o.state, o.table, o.entries) < 0 }

// verdict runs the comparison of "writ check" for a deploy to a world.
func verdict(t *testing.T, w *entitytest.World, old, next []entity.Definer) (report *schema.Report) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	deployed, err := entity.NewRegistry(old...)
	must(err)
	registry, err := entity.NewRegistry(next...)
	must(err)
	stored, err := w.CountStored(t.Context())
	must(err)
	version, err := schema.Version(deployed, schema.Compiled)
	must(err)
	history, err := schema.Load(nil).With(schema.Compiled, version)
	must(err)
	report, err = (&schema.Cluster{History: history, Stored: stored.GetKinds(), Contract: &nodev1.Contract{Window: int64(24 * time.Hour)}}).Judge(schema.Compiled, registry)
	must(err)
	return report
}

// outcomeOfDeploy is what a deploy and its rollback have done to the data.
type outcomeOfDeploy struct {
	deployed, later, rolledBack observed
	retried, retriedLater       bool // whether a retry was executed again
}

// tryDeploy stores data with the releases in history, and then deploys next and rolls it back.
func tryDeploy(t *testing.T, history []release, next release) (report *schema.Report, got outcomeOfDeploy) {
	t.Helper()
	old := history[len(history)-1]
	entitytest.Run(t, history[0].kinds, func(t *testing.T, w *entitytest.World) {
		send := func(id, key string) (executed bool) {
			out, err := w.Client().Submit(t.Context(), "box", id, key, &wrapperspb.BoolValue{}, client.SubmitOptions{})
			return err == nil && !out.Replayed
		}
		send("idle", "1") // this entity keeps the first release's types
		send("idle", "2")
		w.Deploy(old.kinds)
		send("busy", "1")
		send("late", "1")
		report = verdict(t, w, old.kinds(), next.kinds())

		w.TolerateFault("convert the former one with entity.Upgrade") // observe finds such states
		w.Deploy(next.kinds)
		got.deployed = observe(t.Context(), w, next, "idle")
		if got.deployed.unreadable() || observe(t.Context(), w, next, "busy").unreadable() {
			got.deployed.state = -1
			return
		}
		got.retried = send("busy", "1")
		send("new", "1")
		w.Advance(time.Hour)
		got.later = observe(t.Context(), w, next, "idle")
		got.retriedLater = send("late", "1")
		w.Deploy(old.kinds)
		got.rolledBack = observe(t.Context(), w, old, "new")
	})
	return report, got
}

// The verdict of "writ check" must match what a deploy really does. The reference is a deploy that changes
// nothing, because the deployed options may remove data too.
func TestCheckPredictsWhatADeployDoes(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("slow")
	}
	verdicts := map[string]int{}
	for seed := range uint64(60) {
		random := rand.New(rand.NewPCG(seed, 0))
		first := release{}.changed(random)
		old := first
		if random.IntN(3) == 0 {
			old.NewState, old.Upgrade = !first.NewState, true
		}
		next := old.changed(random)
		report, got := tryDeploy(t, []release{first, old}, next)
		unchanged, want := tryDeploy(t, []release{first, old}, old)
		breaks := slices.ContainsFunc(report.Changes, func(c schema.Change) bool { return c.Breaks })
		harmed := got.deployed.unreadable() || got.retried && !want.retried
		lost := func(got, want observed) bool {
			return got.state < want.state || got.table < want.table || got.entries < want.entries
		}
		lostLater := lost(got.later, want.later) || got.retriedLater && !want.retriedLater
		risky := lostLater || lost(got.rolledBack, want.rolledBack)
		missed := (harmed || lostLater) && !breaks || risky && len(report.Changes) == 0
		if len(unchanged.Changes) > 0 || missed || breaks && !harmed && !old.shortens(next) {
			t.Errorf("seed %d: from %+v\nvia %+v\nto %+v\ngot %+v\nwithout the change %+v\nreport %v", seed, first, old, next, got, want, report.Changes)
		}
		verdicts[fmt.Sprintf("harmed=%v risky=%v", harmed, risky || harmed)]++
	}
	if len(verdicts) != 3 {
		t.Errorf("the seeds do not cover all cases: %v", verdicts)
	}
}

// diaryKinds defines a kind whose command appends to a journal or deletes the entity, and a read model of that
// journal.
func diaryKinds(revision uint32) func() []entity.Definer {
	return func() []entity.Definer {
		k, log := gifts.Kind(), entity.NewJournal[*int64Message](gifts, "log")
		log.Keep(k, entity.RetainLast(2))
		entity.Handle(k, func(c *entity.Context, s, cmd *int64Message) (*int64Message, error) {
			if cmd.GetValue() == 0 {
				c.Delete()
			} else {
				log.Append(c, cmd)
			}
			return s, nil
		})
		const rows entity.Table[*int64Message] = "rows"
		total := entity.NewKind[*int64Message]("total")
		rows.Keep(total)
		entity.Project(total, revision, entity.Fold(log, func(entity.JournalEntry[*int64Message]) string { return "all" },
			func(c *entity.Context, _, e *int64Message) error {
				rows.Put(c, "last", e)
				return nil
			}))
		return []entity.Definer{k, total}
	}
}

func TestCheckFindsRevisionsThatCannotServe(t *testing.T) {
	t.Parallel()
	entitytest.Run(t, diaryKinds(2), func(t *testing.T, w *entitytest.World) {
		write := entity.NewCommand[*int64Message, *int64Message](gifts)
		for _, n := range []int64{1, 1, 1} {
			entitytest.Call(t, w.Client(), write, "trimmed", wrapperspb.Int64(n))
		}
		for _, n := range []int64{1, 1, 0} {
			entitytest.Call(t, w.Client(), write, "deleted", wrapperspb.Int64(n))
		}
		w.Quiesce()
		for revision, want := range map[uint32]string{1: "from 2, which serves, to 1", 2: "[]", 3: "have removed 3 entries"} {
			if got := fmt.Sprint(verdict(t, w, diaryKinds(2)(), diaryKinds(revision)()).Changes); !strings.Contains(got, want) {
				t.Errorf("revision %d: %s lacks %q", revision, got, want)
			}
		}
		stored, err := w.CountStored(t.Context())
		if n := stored.GetKinds()["total"].GetTables()["rows"].GetEntities()["google.protobuf.Int64Value"]; err != nil || n != 1 {
			t.Errorf("the read model's table is not counted: %v, %v", stored, err)
		}
	})
}
